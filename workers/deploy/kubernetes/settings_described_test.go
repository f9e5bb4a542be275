package kubernetes

import (
	"testing"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/settingstest"
)

func TestSettings_MatchDescription(t *testing.T) {
	parse := func(r deploy.Request) error {
		_, err := parseConfig(r)
		return err
	}
	settingstest.Run[config](t, "kubernetes", parse, map[string]any{})
}
