package engine

import (
	"bytes"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/engine/internal/cluster"
	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/index/flags"
	"github.com/penstock-cd/penstock/events"
)

const restoredYAML = `apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: banner}
spec: {shares: {production: 100}}
---
apiVersion: penstock/v1
kind: Flag
metadata: {name: checkout}
spec: {shares: {production: 100}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: nap}
spec: {initial: nap, states: {nap: {wait: {for: 1h}, next: done}, done: {final: succeeded}}}
`

func TestRestore_ServesNoStaleFlagAndSendsNothingUnsigned(t *testing.T) {
	t.Parallel()
	var signed, unsigned atomic.Int64
	receiver := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Webhook-Signature") == "" {
			unsigned.Add(1)
		} else {
			signed.Add(1)
		}
	}))
	t.Cleanup(receiver.Close)
	secret := map[string]string{connect.SecretWebhook: "a secret of the receiver"}
	secretFile := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secretFile, []byte("a secret in a file on the server"), 0o600); err != nil {
		t.Fatal(err)
	}
	a := startEngineAndWait(t, startExternalNATS(t), "a")
	a.mustRequest(t, events.VerbApply, events.Apply{ID: "1", Files: []events.SourceFile{{Name: "d.yaml", Content: restoredYAML}}}, nil)
	a.mustRequest(t, events.VerbConnectionSet, events.SetConnection{Name: "tools", Kind: connect.CDEvents, URL: receiver.URL, Secrets: secret}, nil)
	if err := a.connections.Put(t.Context(), connect.Connection{Name: "billing", Kind: connect.Standard, Secrets: map[string]string{connect.SecretWebhook: "file:" + secretFile}}); err != nil {
		t.Fatal(err)
	}
	var file bytes.Buffer
	if err := a.streamBackup(t.Context(), &file); err != nil {
		t.Fatal(err)
	}
	a.stop()

	to := startExternalNATS(t)
	_, checklist, err := RestoreWithChecklist(t.Context(), Options{Dir: t.TempDir(), External: to}, bytes.NewReader(file.Bytes()))
	if err != nil {
		t.Fatal(err)
	}
	const repair = "penstock connect cdevents --name tools --secret FILE"
	want := &RestoreChecklist{Excluded: checklist.Excluded, Flags: []string{"banner", "checkout"}, Owner: "apply", Connections: []RestoredConnection{{"tools", []string{"webhook"}, repair}}}
	if diff := cmp.Diff(want, checklist); diff != "" {
		t.Errorf("checklist (-want +got):\n%s", diff)
	}
	b := startEngineAndWait(t, to, "b")
	variant := func(flag string) string {
		if v := b.flags.In("production").Evaluate(t.Context(), flag, flags.User{}).Variant; v != nil {
			return v.Name
		}
		return "none"
	}
	if got := variant("checkout"); got != "none" {
		t.Errorf("before runs resume, users get %s", got)
	}
	if got := b.degradations()["connections"]; !strings.Contains(got, repair) || strings.Contains(got, "billing") {
		t.Errorf("status: %q", got)
	}

	b.mustRequest(t, events.VerbFlagOff, events.SwitchFlag{ID: "1", Flag: "checkout", Environment: "production", Reason: "payments fail"}, nil)
	for id := range events.Partitions {
		b.mustRequest(t, events.VerbNewEpoch, events.NewEpoch{Partition: &id, Reason: "checked", Confirm: true}, nil)
		if variant("checkout") == "on" {
			t.Fatal("users got the flag that was turned off")
		}
	}
	eventually(t, "the flags are served and the switch is recorded", func() bool {
		return variant("banner") == "on" && variant("checkout") == "off" && len(b.flagSwitches.Places()) == 0
	})
	b.mustRequest(t, events.VerbFlagOn, events.SwitchFlag{ID: "2", Flag: "checkout", Environment: "production"}, nil)
	eventually(t, "the flag can be turned on again", func() bool { return variant("checkout") == "on" })

	memory := connect.NewMemory(b.mirrorState, "tools")
	eventually(t, "the connection follows events", func() bool { cursor, _, _ := memory.Load(t.Context()); return cursor > 0 })
	b.mustRequest(t, events.VerbStart, events.StartRun{ID: "1", Workflow: "nap"}, nil)
	eventually(t, "the event is held", func() bool { s, _ := memory.Status(t.Context()); return s.Owes })
	if why := b.mustReject(t, events.VerbConnectionSet, events.SetConnection{Name: "tools", Kind: connect.CDEvents, URL: receiver.URL}); !strings.Contains(why, repair) {
		t.Errorf("connecting again without the secret: %s", why)
	}
	b.mustRequest(t, events.VerbConnectionSet, events.SetConnection{Name: "tools", Kind: connect.CDEvents, Secrets: secret}, nil)
	eventually(t, "the held event is sent", func() bool { return signed.Load() > 0 })
	if n, problem := unsigned.Load(), b.lostSecretsProblem(); n > 0 || problem != "" {
		t.Errorf("%d unsigned events; problem %q", n, problem)
	}
}

func TestStoppedPartitions_StayStoppedUntilReportedRunning(t *testing.T) {
	var s stoppedPartitions
	for _, step := range []struct {
		name   string
		member cluster.Member
		want   []bool // partitions 0 to 2
	}{
		{"truncated list", cluster.Member{Holds: cluster.Partitions(0, 1, 2), Health: cluster.Health{Halted: 2, Stopped: []cluster.Stopped{{Partition: 0}}, Running: new(cluster.Partitions(2).Partitions)}}, []bool{true, true, false}},
		{"claimed by another engine", cluster.Member{Holds: cluster.Partitions(0, 1), Health: cluster.Health{Running: &cluster.Bits{}}}, []bool{true, true, false}},
		{"resumed", cluster.Member{Holds: cluster.Partitions(0, 1), Health: cluster.Health{Running: new(cluster.Partitions(0).Partitions)}}, []bool{false, true, false}},
		{"earlier version", cluster.Member{Holds: cluster.Partitions(1, 2), Health: cluster.Health{Halted: 1, Stopped: []cluster.Stopped{{Partition: 2}}}}, []bool{false, false, true}},
	} {
		if s.applyReport(step.member); !slices.Equal(s.stopped[:3], step.want) {
			t.Errorf("%s: stopped = %v, want %v", step.name, s.stopped[:3], step.want)
		}
	}
}
