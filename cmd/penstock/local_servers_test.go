package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

func TestFindLocalServer_PrefersProjectThenReachable(t *testing.T) {
	shop, other := newFakeEngine(t), newFakeEngine(t) // both servers share the state directory that the second call sets
	project := t.TempDir()
	if err := os.MkdirAll(filepath.Join(project, "src", "penstock"), 0o700); err != nil {
		t.Fatal(err)
	}
	remember := func(name, url string, folders ...string) string {
		cred := bus.Credential{URL: url, Kind: bus.KindAdmin, Name: "admin"}
		path := filepath.Join(t.TempDir(), name, adminFile)
		if err := os.Mkdir(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := cred.Write(path); err != nil {
			t.Fatal(err)
		}
		if err := rememberServer(path, folders...); err != nil {
			t.Fatal(err)
		}
		return path
	}
	t.Setenv("PENSTOCK_CREDENTIAL", "")
	shops := remember("shop", shop.url, filepath.Join(project, "penstock"))
	others := remember("other one", other.url)
	remember("killed", "nats://127.0.0.1:1")
	shop.stubResults(events.VerbList, events.RunList{Runs: []events.RunView{waitingRun()}})
	other.stubResults(events.VerbList, events.RunList{})

	t.Chdir(filepath.Join(project, "src"))
	if got := runCLI(t, "runs"); got.code != 0 || !strings.Contains(got.out, runID) || !strings.Contains(got.stderr, "server: "+filepath.Dir(shops)+" (2 are running") {
		t.Errorf("in the project: exit %d\n%s%s", got.code, got.out, got.stderr)
	}
	t.Chdir(t.TempDir())
	if got := runCLI(t, "runs"); got.code != 0 || strings.Contains(got.out, runID) || !strings.Contains(got.stderr, "server: "+filepath.Dir(others)) {
		t.Errorf("elsewhere: exit %d\n%s%s", got.code, got.out, got.stderr)
	}
	if err := markServerStopped(others); err != nil {
		t.Fatal(err)
	}
	if got := runCLI(t, "runs"); got.code != 0 || !strings.Contains(got.out, runID) || got.stderr != "" {
		t.Errorf("the other one has ended: exit %d\n%s%s", got.code, got.out, got.stderr)
	}
}

func TestStoppedServer_HintHasStartCommand(t *testing.T) {
	f := newFakeEngine(t)
	f.url = "nats://127.0.0.1:1"
	f.useCredential(bus.KindUser, "marta")
	t.Setenv("PENSTOCK_CREDENTIAL", "")
	t.Chdir(t.TempDir())
	if err := rememberServer(filepath.Join(f.dir, "marta.json"), "/srv/my shop/penstock"); err != nil {
		t.Fatal(err)
	}
	got := runCLI(t, "runs")
	if want := "hint: to start it: penstock server --data " + f.dir + " --workflows '/srv/my shop/penstock'\n"; got.code != exitFailed || !strings.Contains(got.stderr, want) {
		t.Errorf("exit %d\n%s\nwant %s", got.code, got.stderr, want)
	}
}
