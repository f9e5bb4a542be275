package service

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// A difference between a worker's report and the recorded deployment is reported as
// drift only after the grace period.
func TestDrift_ReportedAfterGracePeriod(t *testing.T) {
	const v1, v2 = "sha256:1111111111111111", "sha256:2222222222222222"
	good := events.TargetInfo{Artifact: v1, Run: "r1", Instances: 2, Healthy: 2}
	twoNames := func(v *events.EnvironmentView) {
		v.Live = []events.ArtifactView{{Name: "web", Artifact: v1}, {Name: "worker", Artifact: v2}}
	}
	const shop, cart = "registry.acme.example/shop", "registry.acme.example/cart"
	twoImages := func(v *events.EnvironmentView) {
		v.Live = []events.ArtifactView{{Artifact: shop + ":1.0@" + v1}, {Artifact: cart + "@" + v2}}
	}
	named := func(run string, artifacts map[string]string) events.TargetInfo {
		return events.TargetInfo{Artifact: v2, Artifacts: events.JoinArtifacts(artifacts), Run: run, Instances: 2, Healthy: 2}
	}
	with := func(change func(*events.TargetInfo)) events.TargetInfo { t := good; change(&t); return t }
	for name, c := range map[string]struct {
		sees   events.TargetInfo
		record func(*events.EnvironmentView)
		want   string
	}{
		"as deployed":                 {sees: good},
		"as an image":                 {sees: with(func(t *events.TargetInfo) { t.Artifact = "registry.acme.example/shop@" + v1 })},
		"after an undo":               {sees: with(func(t *events.TargetInfo) { t.Run = "r2" })},
		"another artifact":            {sees: with(func(t *events.TargetInfo) { t.Artifact = v2 }), want: "sha256:222222222222 is running instead"},
		"an image by its tag":         {sees: with(func(t *events.TargetInfo) { t.Artifact = "registry.acme.example/shop:hotfix" }), want: "registry.acme.example/shop:hotfix is running instead"},
		"changed by hand":             {sees: with(func(t *events.TargetInfo) { t.Changed = "Deployment shop was changed with kubectl-edit" }), want: "Deployment shop was changed with kubectl-edit"},
		"nothing":                     {sees: with(func(t *events.TargetInfo) { t.Instances, t.Healthy = 0, 0 }), want: "nothing is running"},
		"fewer instances":             {sees: with(func(t *events.TargetInfo) { t.Healthy = 1 }), want: "1 of 2 instances healthy"},
		"stopped, and runs":           {sees: good, record: func(v *events.EnvironmentView) { v.Artifact = "" }, want: "sha256:111111111111 is running instead"},
		"all names match":             {sees: named("r1", map[string]string{"web": v1, "worker": v2}), record: twoNames},
		"one name differs":            {sees: named("r1", map[string]string{"web": v1, "worker": v1}), record: twoNames, want: "worker is running sha256:111111111111 instead"},
		"one name is missing":         {sees: named("r1", map[string]string{"worker": v2}), record: twoNames, want: "web is not running"},
		"a name from a later run":     {sees: named("r0", map[string]string{"worker": v2}), record: twoNames},
		"all images match":            {sees: named("r1", map[string]string{shop: shop + "@" + v1, cart: cart + "@" + v2}), record: twoImages},
		"one image differs":           {sees: named("r1", map[string]string{shop: shop + ":old", cart: cart + "@" + v2}), record: twoImages, want: shop + " is running " + shop + ":old instead"},
		"one image is missing":        {sees: named("r1", map[string]string{cart: cart + "@" + v2}), record: twoImages, want: shop + " is not running"},
		"an older worker":             {sees: with(func(t *events.TargetInfo) { t.Artifact = "" })},
		"an older worker, other run":  {sees: with(func(t *events.TargetInfo) { t.Artifact, t.Run = "", "r2" })},
		"a deployment under way":      {sees: with(func(t *events.TargetInfo) { t.Artifact = v2 }), record: func(v *events.EnvironmentView) { v.Holder = "r3" }},
		"never deployed by this one":  {sees: good, record: func(v *events.EnvironmentView) { v.Artifact, v.At = "", nil }},
		"deployed just now":           {sees: with(func(t *events.TargetInfo) { t.Artifact = v2 }), record: func(v *events.EnvironmentView) { v.At = new(time.Now().Add(80 * time.Second)) }},
		"of another environment only": {sees: with(func(t *events.TargetInfo) { t.Environment = "staging"; t.Artifact = v2 })},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				l := newWorkerRegistry()
				v := events.EnvironmentView{Name: "live", Artifact: v1, Run: "r1", At: new(time.Now().Add(-time.Hour))}
				if c.record != nil {
					c.record(&v)
				}
				if c.sees.Environment == "" {
					c.sees.Environment = "production"
				}
				hello := func(sees events.TargetInfo) {
					l.recordHello("default", events.Hello{Worker: "w/1", Kinds: []string{"deploy"}, Targets: []events.TargetInfo{sees}})
				}
				for i := range 10 { // simulate 90 seconds of reports
					hello(c.sees)
					if got := l.describeDrift("production", &v); i < 6 && got != "" {
						t.Fatalf("told after %d s: %s", 10*i, got)
					}
					time.Sleep(10 * time.Second)
				}
				if got := l.describeDrift("production", &v); got != c.want {
					t.Errorf("got %q, want %q", got, c.want)
				}
				c.sees.Instances++ // a change restarts the grace period
				hello(c.sees)
				if got := l.describeDrift("production", &v); got != "" {
					t.Errorf("after a change: %q", got)
				}
				time.Sleep(time.Hour) // the worker times out
				if got := l.describeDrift("production", &v); got != "" {
					t.Errorf("without a worker: %q", got)
				}
			})
		})
	}
}

func TestDrift_NoneIfAnyWorkerMatches(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newWorkerRegistry()
		v := events.EnvironmentView{Artifact: "sha256:1", At: new(time.Now().Add(-time.Hour))}
		for range 10 {
			l.recordHello("default", events.Hello{Worker: "old/1", Targets: []events.TargetInfo{{Environment: "production", Artifact: "sha256:0", Instances: 1, Healthy: 1}}})
			l.recordHello("default", events.Hello{Worker: "present/1", Targets: []events.TargetInfo{{Environment: "production", Artifact: "sha256:1", Instances: 1, Healthy: 1}}})
			time.Sleep(10 * time.Second)
		}
		if got := l.describeDrift("production", &v); got != "" {
			t.Errorf("got %q", got)
		}
	})
}
