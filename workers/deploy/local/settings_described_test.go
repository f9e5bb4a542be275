package local

import (
	"testing"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/settingstest"
)

func TestSettings_MatchDescription(t *testing.T) {
	parse := func(r deploy.Request) error {
		_, _, err := parseRequest(r)
		return err
	}
	settingstest.Run[config](t, "local", parse, map[string]any{})
}
