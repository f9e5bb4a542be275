package scenario

import (
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/library"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func loadCatalog(t *testing.T, files []parse.File) *workflows.Catalog {
	t.Helper()
	set, problems := parse.Files(files)
	if parse.Failed(problems) {
		t.Fatal(parse.Text(problems))
	}
	return set.Catalog()
}

func liveVersionsCatalog(t *testing.T) *workflows.Catalog {
	t.Helper()
	ar, err := txtar.ParseFile("testdata/named-artifacts-and-live-versions.txtar")
	if err != nil {
		t.Fatal(err)
	}
	return loadCatalog(t, []parse.File{{Name: ar.Files[0].Name, Content: ar.Files[0].Data}})
}

func TestEvaluate_UnreadEnvironment(t *testing.T) {
	c := liveVersionsCatalog(t)
	r := Play(c, &workflows.Scenario{Spec: workflows.ScenarioSpec{Workflow: "promote-web",
		Environments: map[string]*workflows.Situation{"staging": {Artifacts: map[string]string{"web": "web-2"}}}}})
	p, problems := parse.Expression(c, c.Workflows["promote-web"], `deployed("production").artifacts.web`)
	if p == nil {
		t.Fatal(parse.Text(problems))
	}
	if got, err := r.Evaluate(p, ""); got.Value != "web-2" || err != nil {
		t.Errorf("got %+v, %v; want web-2", got, err)
	}
	if _, recorded := r.sim.mainRun().runState().Reads["production"]; recorded {
		t.Error("the evaluation changed the run")
	}
}

func TestGenerate_FillsEnvironments(t *testing.T) {
	c := liveVersionsCatalog(t)
	for _, name := range []string{"promote-web", "both", "first-read"} {
		if !slices.ContainsFunc(Generate(c, name, nil, nil), func(g Generated) bool { return g.Scenario.Spec.Expect.Outcome == events.Succeeded }) {
			t.Errorf("no generated scenario lets %s succeed", name)
		}
	}
}

// loadStarter returns the definitions of a built-in workflow and its first scenario
// that succeeds.
func loadStarter(t *testing.T, name string) (*workflows.Catalog, *workflows.Scenario) {
	t.Helper()
	found, _ := library.Named(name)
	shipped, err := found.Files()
	if err != nil {
		t.Fatal(err)
	}
	var files []parse.File
	for _, f := range shipped {
		files = append(files, parse.File{Name: f.Name, Content: f.Content})
	}
	c := loadCatalog(t, files)
	i := slices.IndexFunc(c.Scenarios, func(s *workflows.Scenario) bool {
		return s.Spec.Workflow == name && Play(c, s).Outcome == events.Succeeded
	})
	if i < 0 {
		t.Fatalf("no scenario of %s succeeds", name)
	}
	return c, c.Scenarios[i]
}

// Each starter workflow is triggered by a late event while a newer commit is already
// live in every environment. The run must end as superseded.
func TestStarters_OutdatedCommit(t *testing.T) {
	for _, name := range []string{"service-canary", "nightly-train", "multi-region", "hotfix", "database-migration", "mobile-rollout"} {
		t.Run(name, func(t *testing.T) {
			c, s := loadStarter(t, name)
			built := Play(c, s).sim.mainRun().runState().Source
			s = modifiedCopy(s, func(spec *workflows.ScenarioSpec) {
				spec.Facts.RequestedBy, spec.Facts.Branch, spec.Environments = "", "main", nil
			})
			newer := record.Source{Repository: built.Repository, Commit: strings.Repeat("f", 40), Branch: "main", Located: true}
			w := newSimulation(c, s)
			w.until = -1
			for _, environment := range run.Enters(c.Workflows[name], c) {
				w.deployEarlier(w.getOrCreateAggregate(record.Environment, environment), 1, []record.Artifact{{Ref: "newer", Source: newer}},
					map[string]events.CommitAncestry{newer.Commit: {Ancestors: run.AncestorPrefix(built.Commit)}})
			}
			if w.startRun() {
				w.runToCompletion()
			}
			r := w.buildResult()
			if r.Outcome != events.Superseded {
				t.Errorf("outcome %q after %v, want superseded", r.Outcome, r.Path)
			}
			for _, e := range r.Effects {
				if e.Kind == "deploy" || slices.Contains([]string{"backup", "migrate", "submit"}, e.Task) {
					t.Errorf("task %s ran", e.Task)
				}
			}
		})
	}
}

func TestStarters_FailedCheckIsNotPromoted(t *testing.T) {
	for _, row := range []struct {
		name, task, environment string
		answer                  workflows.TaskAnswer
	}{
		{"service-canary", "endToEnd.test", "staging", workflows.TaskAnswer{Outputs: map[string]any{"failed": 1}}},
		{"nightly-train", "load", "staging", workflows.TaskAnswer{Fails: &workflows.TaskFailure{Code: "failed"}}},
		{"database-migration", "prove", "production", workflows.TaskAnswer{Outputs: map[string]any{"failed": 1}}},
	} {
		c, s := loadStarter(t, row.name)
		succeeded := func(s *workflows.Scenario) (artifacts []string) {
			for _, success := range Play(c, s).sim.environment(row.environment).Succeeded {
				if success.Run == mainRunID && success.Revoked == "" {
					artifacts = append(artifacts, success.Artifact)
				}
			}
			return artifacts
		}
		if got := succeeded(s); len(got) != 1 {
			t.Errorf("%s: %v succeeded in %s, want one artifact", row.name, got, row.environment)
		}
		failing := modifiedCopy(s, func(spec *workflows.ScenarioSpec) { spec.Tasks[row.task] = []*workflows.TaskAnswer{&row.answer} })
		if got := succeeded(failing); len(got) > 0 {
			t.Errorf("%s: %v counts as succeeded in %s although %s failed", row.name, got, row.environment, row.task)
		}
	}
}
