package parse_test

import (
	"testing"

	"github.com/penstock-cd/penstock/workflows/parse"
)

// A user-defined task kind named image must keep working, because users declared it
// before the built-in kind existed.
func TestTaskKind_CustomImageKindOverridesBuiltin(t *testing.T) {
	set, problems := parse.Files([]parse.File{{Name: "k.yaml", Content: []byte(`
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: image}
spec: {runs: once, inputs: {flavour: string}, outputs: {layers: int}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: make
  states:
    make: {task: image, with: {flavour: fips}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`)}})
	for _, p := range problems {
		if !p.Warning {
			t.Error(p)
		}
	}
	if set == nil || set.Catalog().Kinds["image"].Spec.Inputs["flavour"] == "" {
		t.Error("the shipped kind has taken its place")
	}
}

func TestBuild_ImageOutputSetWithImageInput(t *testing.T) {
	for with, sure := range map[string]bool{", image: registry.acme.example/shop": true, "": false} {
		_, problems := parse.Files([]parse.File{{Name: "w.yaml", Content: []byte(`
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: build
  states:
    build: {task: build, with: {repository: /srv/shop, commit: main` + with + `}, next: try, onFail: stopped}
    try: {task: command, with: {run: [docker, run, '${{ build.image }}']}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
`)}})
		if (len(problems) == 0) != sure {
			t.Errorf("with %q the problems are %v", with, problems)
		}
	}
}
