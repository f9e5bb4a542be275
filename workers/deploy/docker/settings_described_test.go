package docker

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
	settingstest.Run[config](t, "docker", parse, map[string]any{},
		map[string]any{"compose": "/srv/compose.yaml", "service": "web"},
		map[string]any{"compose": []any{"compose.yaml"}, "services": map[string]any{"api": "web"}, "repository": "/srv/shop", "commit": "$name", "directory": "/srv/stack"})
}
