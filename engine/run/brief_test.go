package run

import (
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func TestProgress_UsesShortestPathToSuccess(t *testing.T) {
	w := &workflows.Workflow{}
	w.Spec.Initial = "build"
	w.Spec.States = map[string]*workflows.State{
		"build":    {Next: "test", OnFail: "stopped"},
		"test":     {Next: "release", OnFail: "build"},
		"release":  {Next: "released", OnFail: "undo"},
		"undo":     {Next: "stopped"},
		"released": {Final: events.Succeeded},
		"stopped":  {Final: events.Failed},
	}
	for _, c := range []struct {
		at          string
		path        []string
		step, steps int
	}{
		{"build", []string{"build"}, 1, 4},
		{"test", []string{"build", "test", "build", "test"}, 2, 4},
		{"released", []string{"build", "test", "release", "released"}, 4, 4},
		{"undo", []string{"build", "test", "release", "undo"}, 3, 4},
		{"stopped", []string{"build", "stopped"}, 1, 4},
		{"gone", nil, 0, 0},
	} {
		s := &State{At: c.at}
		for _, name := range c.path {
			s.Path = append(s.Path, Visited{State: name})
		}
		if step, steps := Progress(w, s); step != c.step || steps != c.steps {
			t.Errorf("in %s after %v it is in %d of %d, want %d of %d", c.at, c.path, step, steps, c.step, c.steps)
		}
	}
}
