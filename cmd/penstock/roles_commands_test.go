package main

import (
	"bytes"
	"strings"
	"testing"
)

// cliPermissionCases are CLI commands, in the order that each caller runs them. All
// refer to shop-release or its last environment.
var cliPermissionCases = []struct {
	command, state string
	may            func(*testCaller, resource) bool
}{
	{"get RUN", "waiting", canReadRun},
	{"why RUN", "waiting", canReadRun},
	{"approve RUN --yes", "waiting", canApprove},
	{"pause RUN", "waiting", requiresAction("run.pause")},
	{"resume RUN", "waiting", requiresAction("run.pause")},
	{"cancel RUN", "waiting", requiresAction("run.cancel")},
	{"retry RUN", "ended", requiresAction("run.retry")},
	{"run shop-release", "", requiresAction("run.start")},
	{"environments hold shop-production --reason drill", "", canHoldShopProduction},
	{"environments unhold shop-production", "", canHoldShopProduction},
	{"audit log", "", canReadAllRuns},
	{"auth list", "", isAdmin},
}

// cliCallers are the principals that run cliPermissionCases.
var cliCallers = []string{"admin", "auditor", "builder", "canceller", "gone", "pager", "platform", "releaser", "shop-owner", "starter", "stranger"}

func canHoldShopProduction(p *testCaller, _ resource) bool {
	return requiresAction("environment.hold")(p, resource{environment: "shop-production"})
}

func canReadAllRuns(p *testCaller, _ resource) bool { return requiresAction("run.read")(p, resource{}) }

// checkCLIPermissions runs every command and expects exit code 0 if the caller is
// allowed, and 4 otherwise.
func (p *testCaller) checkCLIPermissions(t *testing.T) {
	about := resource{workflow: "shop-release", enters: testWorkflows["shop-release"]}
	clear(p.runs)
	for _, c := range cliPermissionCases {
		want := 4
		if c.may(p, about) {
			want = 0
		}
		var out, stderr bytes.Buffer
		a := newApp(strings.NewReader(""), &out, &stderr)
		args := append(strings.Fields(p.expandPlaceholders(c.command, apiRequest{runState: c.state}, about)), "--credential", p.credentialFile)
		if code := a.execute(t.Context(), args); code != want {
			t.Errorf("%s: penstock %s: exit code %d, the pages say %d\n%s", p.name, c.command, code, want, &stderr)
		}
	}
}
