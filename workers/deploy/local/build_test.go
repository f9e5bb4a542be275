package local

import (
	"testing"

	"github.com/penstock-cd/penstock/workers/deploy"
)

func TestBuildOrder(t *testing.T) {
	oldestFirst := []buildID{
		{},
		{Commit: "a", Committed: 10, Modified: 90}, // installed late, as in a downgrade
		{Committed: 20, Modified: 21},
		{Committed: 20, Modified: 22},
		{Modified: 25},
		{Commit: "b", Committed: 30, Modified: 1},
	}
	for i, a := range oldestFirst {
		for j, b := range oldestFirst {
			if got := a.isNewerThan(b); got != (i > j) {
				t.Errorf("%+v is newer than %+v: %v", a, b, got)
			}
		}
	}
	if (buildID{Commit: "a", Committed: 10, Modified: 99}).isNewerThan(oldestFirst[1]) {
		t.Error("a reinstalled build is newer than itself")
	}
}

func TestEarlierReleaseSupports(t *testing.T) {
	secrets := map[string]string{"db": "env:DB"}
	for name, c := range map[string]struct {
		request       deploy.Request
		first, second bool
	}{
		"plain":             {deploy.Request{Strategy: "recreate", Target: map[string]any{"port": 1}}, true, true},
		"rolling":           {deploy.Request{Strategy: "rolling"}, false, true},
		"secrets":           {deploy.Request{Strategy: "recreate", Secrets: secrets}, false, true},
		"undo with secrets": {deploy.Request{Strategy: "recreate", Secrets: secrets, Undo: "x"}, true, true},
		"bake":              {deploy.Request{Strategy: "recreate", Target: map[string]any{"bake": "1s"}}, false, true},
		"trustedProxies":    {deploy.Request{Strategy: "recreate", Target: map[string]any{"trustedProxies": nil}}, false, false},
	} {
		if first, second := earlierReleaseSupports(c.request, true), earlierReleaseSupports(c.request, false); first != c.first || second != c.second {
			t.Errorf("%s: got %v and %v", name, first, second)
		}
	}
}
