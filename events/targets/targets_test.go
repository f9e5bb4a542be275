package targets_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events/targets"
)

type settings = map[string]any

var (
	oneService  = settings{"compose": "/srv/compose.yaml", "service": "shop"}
	twoServices = settings{"compose": "/srv/compose.yaml", "services": settings{"web": "shop", "worker": "jobs"}}
	twoPlaces   = settings{"artifacts": settings{"web": nil, "worker": settings{"at": "worker.image"}}}
)

func TestRollbackStrategy(t *testing.T) {
	for _, c := range []struct {
		kind     string
		settings settings
		want     string // expected results for recreate, rolling, blue-green and canary, in that order
	}{
		{"local", nil, "recreate blue-green blue-green blue-green"},
		{"docker", nil, "recreate blue-green blue-green blue-green"},
		{"docker", oneService, "recreate recreate recreate recreate"},
		{"git", nil, "recreate recreate recreate recreate"},
		{"kubernetes", nil, "recreate rolling blue-green canary"},
		{"command", settings{"shift": []any{"./shift"}}, "recreate rolling blue-green canary"},
		{"command", nil, "recreate rolling blue-green blue-green"},
		{"custom", nil, "recreate rolling blue-green canary"},
	} {
		var got []string
		for _, original := range []string{"recreate", "rolling", "blue-green", "canary"} {
			strategy := targets.RollbackStrategy(c.kind, c.settings, original)
			if why, _ := targets.Strategy(c.kind, c.settings, strategy); why != "" {
				t.Errorf("%s after %s: %s", c.kind, original, why)
			}
			got = append(got, strategy)
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s %v: got %v, want %s", c.kind, c.settings, got, c.want)
		}
	}
}

func TestNamedArtifacts(t *testing.T) {
	for _, c := range []struct {
		kind     string
		settings settings
		names    string
		want     string
		single   bool
	}{
		{"local", nil, "web", "", true},
		{"local", nil, "worker web", "runs one artifact, but there are 2 (web, worker)", true},
		{"docker", nil, "web worker", "runs one artifact", true},
		{"kubernetes", nil, "web worker", "", false},
		{"kubernetes", settings{"images": map[string]any{"web": "shop"}}, "web worker", "", false},
		{"kubernetes", settings{"image": "shop"}, "web", "", true},
		{"kubernetes", settings{"image": "shop"}, "web worker", "replaces one image", true},
		{"docker", oneService, "web", "", true},
		{"docker", oneService, "web worker", "one Compose service", true},
		{"docker", twoServices, "web worker", "", false},
		{"docker", twoServices, "cron", "no Compose service for artifact cron", false},
		{"git", nil, "web", "", false},
		{"git", settings{"at": "image"}, "web worker", "sets one value", true},
		{"git", twoPlaces, "web worker", "", false},
		{"git", twoPlaces, "web cron", "no location for artifact cron", false},
		{"command", nil, "web worker web", "", false},
		{"command", nil, "a-b a_b", "PENSTOCK_ARTIFACT_A_B", false},
		{"custom", nil, "web worker", "", false},
	} {
		why, hint := targets.NamedArtifacts(c.kind, c.settings, strings.Fields(c.names))
		if !strings.Contains(why, c.want) || (why == "") != (c.want == "") || (why == "") != (hint == "") {
			t.Errorf("%s %v with %s: %q, %q", c.kind, c.settings, c.names, why, hint)
		}
		if got := targets.SingleArtifact(c.kind, c.settings); got != c.single {
			t.Errorf("SingleArtifact(%s, %v) = %v", c.kind, c.settings, got)
		}
	}
}

func TestArtifact(t *testing.T) {
	for _, kind := range []string{"local", "docker", "kubernetes", "git", "command", "custom"} {
		if why := targets.Artifact(kind, "sha256:1"); why != "" {
			t.Errorf("%s rejects a file: %s", kind, why)
		}
		if why := targets.Artifact(kind, "shop@sha256:1"); (why != "") != (kind == "local") {
			t.Errorf("%s with an image: %q", kind, why)
		}
	}
}

func TestOutputWithSettings(t *testing.T) {
	for _, stack := range []settings{oneService, {"compose": []any{"/srv/compose.yaml"}}} {
		if why, hint := targets.OutputWithSettings("docker", stack); why == "" || !strings.Contains(hint, "docker logs") {
			t.Errorf("%v: %q, %q", stack, why, hint)
		}
	}
	if why, _ := targets.OutputWithSettings("docker", nil); why != "" {
		t.Error(why)
	}
}
