package engine

import (
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/webhook"
)

// A brief outage or one rejected run does not count as a failing connection.
func TestFailingConnection_ReportedAfterGracePeriod(t *testing.T) {
	e := startStandalone(t)
	put := func(of string, s connect.Status) string {
		t.Helper()
		if err := connect.NewMemory(e.mirrorState, of).SaveStatus(t.Context(), s); err != nil {
			t.Fatal(err)
		}
		return e.failingConnectionProblem(t.Context())
	}
	if err := e.connections.Put(t.Context(), connect.Connection{Name: "github", Kind: connect.GitHub, At: time.Now()}); err != nil {
		t.Fatal(err)
	}
	hour := time.Now().Add(-time.Hour)
	if why := put("github", connect.Status{Error: "no such repository", Since: hour}); why != "" {
		t.Errorf("a run that was refused: %s", why)
	}
	if why := put("github", connect.Status{Error: "away", Since: time.Now(), Owes: true}); why != "" {
		t.Errorf("a service that is away for a moment: %s", why)
	}
	if why := put(webhook.MissedBy("github"), connect.Status{Error: "Bad credentials", Since: hour, Owes: true}); !strings.Contains(why, "github has been failing since") || !strings.Contains(why, "Bad credentials") {
		t.Errorf("a token that does not count any more: %q", why)
	}
}
