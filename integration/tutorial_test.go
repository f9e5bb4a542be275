package integration_test

import (
	"path/filepath"
	"strings"
	"testing"
)

func TestTutorial_ReleasesAndRollsBack(t *testing.T) {
	t.Parallel()
	w := newWalkthrough(t, "tutorial.md")
	w.runScript(w.snippet("sh create"))
	w.dir = filepath.Join(w.home, "hello")
	w.writeFile("main.go", w.snippet("go"))
	w.runStep("init")
	w.startServerAndWorker(w.snippet("sh server"), w.snippet("sh worker"), "hello-data")

	staging := w.deployedURL(w.runStep("run"), "hello-staging")
	w.wantBody(staging, "Hello from version 1")
	w.runStep("why")
	production := w.deployedURL(w.runStep("approve"), "hello-production")
	w.wantBody(production, "Hello from version 1")

	w.writeFile("main.go", strings.Replace(w.snippet("go"), "version 1", "version 2", 1))
	w.runLines(w.snippet("sh second"))
	w.wantBody(production, "Hello from version 2")

	w.runStep("rollback")
	w.wantBody(production, "Hello from version 2") // the rollback is waiting for approval
	w.runStep("restore")
	w.wantBody(production, "Hello from version 1")
	w.wantBody(staging, "Hello from version 2")

	for remove := range strings.Lines(w.snippet("sh clean")) {
		w.runLines(remove + "penstock watch RUN")
	}
	if out := w.runScript("penstock environments"); strings.Contains(out, "http://") {
		t.Errorf("an application is still deployed:\n%s", out)
	}
}
