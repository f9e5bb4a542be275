package workflows_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// environmentsFile returns a file with one Environment for each metadata value.
func environmentsFile(metadata ...string) parse.File {
	var docs []string
	for _, m := range metadata {
		docs = append(docs, "apiVersion: penstock/v1\nkind: Environment\nmetadata: "+m+"\n")
	}
	return parse.File{Name: "e.yaml", Content: []byte(strings.Join(docs, "---\n"))}
}

func TestEnvironment_FoundByFormerNames(t *testing.T) {
	set, problems := parse.Files([]parse.File{environmentsFile("{name: live, labels: {tier: last}, formerly: [prod, production]}", "{name: staging}"),
		{Name: "w.yaml", Content: []byte(`apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec: {initial: a, states: {a: {task: command, with: {run: [make]}, environment: production, next: z, onFail: z}, z: {final: succeeded}}}
---
apiVersion: penstock/v1
kind: Policy
metadata: {name: careful}
spec: {environments: [prod], require: [{name: r, expression: 'run.workflow != ""'}]}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: r}
spec:
  roles: {dev: {users: [ana]}}
  permissions: [{roles: [dev], allow: [environment.hold], environments: [prod]}]
`)}})
	if len(problems) > 0 {
		t.Fatal(parse.Text(problems))
	}
	c := set.Catalog()
	for _, name := range []string{"live", "prod", "production"} {
		if c.Known(name) != "prod" || c.Called(name) != "live" || c.Environments[name] != c.Environments["live"] {
			t.Errorf("%s is known as %s and called %s", name, c.Known(name), c.Called(name))
		}
		if !c.Permits([]string{"dev"}, workflows.ActEnvHold, workflows.EnvironmentOf(name)) {
			t.Errorf("who could hold prod may not hold %s", name)
		}
	}
	if got := c.Selected(&workflows.Selector{Labels: map[string]string{"tier": "last"}}); len(got) != 1 || got[0] != "live" {
		t.Errorf("its labels select %v", got)
	}
	if !c.Policies["careful"].Matches(c.Environments["live"], "w") {
		t.Error("the policy for prod does not hold in live")
	}
	if c.Known("staging") != "staging" || c.Called("nowhere") != "nowhere" {
		t.Error("others have other names")
	}
}

func TestCheck_FormerNameConflicts(t *testing.T) {
	for name, tt := range map[string]struct {
		file parse.File
		want string
	}{
		"renamed back":        {environmentsFile("{name: prod, formerly: [prod, live]}"), ""},
		"its own":             {environmentsFile("{name: live, formerly: [live]}"), `"live" is the environment's current name`},
		"another one's":       {environmentsFile("{name: live, formerly: [prod]}", "{name: prod}"), `environment "prod" already exists`},
		"claimed twice":       {environmentsFile("{name: live, formerly: [prod]}", "{name: main, formerly: [prod]}"), `environment "live" also lists "prod" as a former name`},
		"of another document": {parse.File{Name: "c.yaml", Content: []byte("apiVersion: penstock/v1\nkind: Channel\nmetadata: {name: c, formerly: [d]}\nspec: {}\n")}, "formerly is valid only for an Environment"},
	} {
		_, problems := parse.Files([]parse.File{tt.file})
		if text := parse.Text(problems); tt.want == "" && text != "" || !strings.Contains(text, tt.want) {
			t.Errorf("%s: %s", name, text)
		}
	}
}

func TestSourceBrings_MustCoverFormerNames(t *testing.T) {
	set, problems := parse.Files([]parse.File{environmentsFile("{name: shop-live, formerly: [shop-old]}", "{name: shop-new, formerly: [pay]}"), {Name: "r.yaml", Content: []byte(`apiVersion: penstock/v1
kind: Roles
metadata: {name: r}
spec: {permissions: [{sources: [shop], definitions: ['Environment/shop-*']}]}
`)}})
	if len(problems) > 0 {
		t.Fatal(parse.Text(problems))
	}
	c := set.Catalog()
	for name, want := range map[string]bool{"shop-live": true, "shop-new": false} {
		if got := c.SourceBrings("shop", workflows.DocumentOf(c.Environments[name])); got != want {
			t.Errorf("shop brings %s: %v", name, got)
		}
	}
}
