package webhook

import (
	"testing"

	"github.com/penstock-cd/penstock/workflows/parse"
)

func TestTriggersRead_PlainKeys(t *testing.T) {
	for trigger, want := range map[string][2]bool{
		"on: push":                            {true, false},
		"on: push, branch: main":              {false, false},
		"on: push, branch: main, paths: cart": {false, true},
	} {
		set, problems := parse.Files([]parse.File{{Name: "shop.yaml", Content: []byte("apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: shop}\n" +
			"spec: {repository: /srv/shop, steps: {build: {task: build}}, triggers: [{" + trigger + "}]}")}})
		if len(problems) > 0 {
			t.Fatal(parse.Text(problems))
		}
		reads := func(field string) bool { return triggersRead(set.Catalog(), BranchPushed, field) }
		if got := [2]bool{reads("defaultBranch"), reads("paths")}; got != want {
			t.Errorf("%s reads defaultBranch and paths: got %v, want %v", trigger, got, want)
		}
	}
}
