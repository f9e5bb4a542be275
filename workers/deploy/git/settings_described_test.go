package git

import (
	"testing"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/settingstest"
)

func TestSettings_MatchDescription(t *testing.T) {
	parse := func(r deploy.Request) error {
		_, err := parseConfig(r, true)
		return err
	}
	settingstest.Run[config](t, "git", parse, map[string]any{"repository": "/srv/clusters", "file": "shop.yaml"})
}
