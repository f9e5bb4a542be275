package broker

import (
	"testing"

	"github.com/penstock-cd/penstock/events/bus"
)

func TestTaskSource_ReportsADeniedKind(t *testing.T) {
	t.Parallel()
	in := withStreams(t, newEmbeddedInstallation(t))
	conn, err := bus.Connect(t.Context(), new(mustAddPrincipal(t, in.Broker, bus.KindWorker, "deployer", "", "deploy")))
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for kind, want := range map[string]bool{"deploy": false, "plan": true} {
		if got := conn.Tasks("default", kind).Denied(t.Context()); got != want {
			t.Errorf("kind %s: got denied=%v, want %v", kind, got, want)
		}
	}
}
