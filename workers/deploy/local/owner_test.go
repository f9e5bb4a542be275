//go:build unix

package local_test

import (
	"context"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// use makes the next deployments go through another driver.
func (b *fixture) use(d *local.Driver) *local.Driver {
	b.driver, b.handler = d, deploy.New(map[string]deploy.Driver{"local": d})
	return d
}

func TestUpgradeAdoptsEnvironmentsInPlace(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	before := b.root
	url := b.mustDeploy("blue-green", "v1", "ok")
	running := pids(b.status())

	d := b.use(local.New(local.Options{Dir: filepath.Join(t.TempDir(), "targets"), Before: before, Greeted: true}))
	want := []events.TargetInfo{{Environment: "shop", Run: "run-v1", Artifact: b.digest("v1"), Instances: 1, Healthy: 1}}
	if diff := cmp.Diff(d.Targets(), want); diff != "" {
		t.Errorf("the engine is told (-got +want):\n%s", diff)
	}
	if err := d.Greet(events.ServerInfo{Installation: "ours", Deployed: []string{"shop"}}); err != nil {
		t.Fatal(err)
	}
	if got := pids(b.status()); !slices.Equal(got, running) || get(t, url) != "v1" {
		t.Errorf("processes %v run, %v did; live: %s", got, running, get(t, url))
	}
	if again := b.mustDeploy("blue-green", "v2", "ok"); again != url || get(t, url) != "v2" || len(d.Targets()) != 1 {
		t.Errorf("the next deployment is at %s, not at %s, and answers %s; %v", again, url, get(t, url), d.Targets())
	}

	// Another installation that finds the same directory starts its own environment.
	other := b.use(local.New(local.Options{Dir: filepath.Join(t.TempDir(), "targets"), Before: before, Greeted: true}))
	t.Cleanup(func() { local.Down(context.Background(), other.Dir("shop")) })
	if err := other.Greet(events.ServerInfo{Installation: "theirs"}); err != nil {
		t.Fatal(err)
	}
	b.grant = 0 // its fences are independent of ours
	if theirs := b.mustDeploy("blue-green", "w1", "ok"); theirs == url || get(t, theirs) != "w1" || get(t, url) != "v2" {
		t.Errorf("theirs is at %s, ours at %s, which answers %s", theirs, url, get(t, url))
	}

	// In our directory it is rejected, regardless of its fence.
	b.use(local.New(local.Options{Dir: before, Greeted: true})).Greet(events.ServerInfo{Installation: "theirs"})
	b.grant = 1000
	r := b.deploy("blue-green", "w2", "ok")
	if r.Outcome != events.Failed || r.Error.Code != "other_installation" || !isUndone(r) || !strings.Contains(r.Error.Message, "--targets DIR") || get(t, url) != "v2" {
		t.Errorf("got %s; ours answers %s", failure(r), get(t, url))
	}
}

func TestUnclaimedForeignApplicationIsLeftAlone(t *testing.T) {
	t.Parallel()
	b := newFixture(t)
	url := b.mustDeploy("blue-green", "v1", "ok")
	b.use(local.New(local.Options{Dir: b.root, Greeted: true})).Greet(events.ServerInfo{Installation: "theirs"})
	if r := b.deploy("blue-green", "w1", "ok"); r.Error == nil || r.Error.Code != "other_installation" || get(t, url) != "v1" {
		t.Errorf("got %s; live: %s", failure(r), get(t, url))
	}
}
