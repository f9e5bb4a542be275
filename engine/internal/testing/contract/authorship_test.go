package contract_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/events"
)

// singleAccountConfig is the obvious but insecure setup: one account with JetStream,
// which relies on the subject to prove who published a message.
const singleAccountConfig = `accounts { A {
	jetstream: enabled
	users: [
		{ user: engine, password: p }
		{ user: bob, password: p, permissions: { publish: ["in.approve.bob.>", "in2.approve.bob.>"] } }
		{ user: mallory, password: p, permissions: { publish: ["in.evt.mallory.>", "in2.evt.mallory.>", "$JS.API.DIRECT.GET.IN", "$JS.API.CONSUMER.MSG.NEXT.IN.c1"] } }
	]
} }`

func startSingleAccountServer(t *testing.T, cfg jetstream.StreamConfig) (s *server.Server, in jetstream.Stream) {
	t.Helper()
	s = startServer(t, optionsFromConfig(t, singleAccountConfig))
	return s, createStream(t, newJetStream(t, connectAs(t, s, "engine")), cfg)
}

// waitForLastMessage waits for a message on a subject and returns it, as read from
// the leader.
func waitForLastMessage(t *testing.T, s *server.Server, stream, subject string) (m struct{ Data, Header []byte }) {
	t.Helper()
	engine := connectAs(t, s, "engine")
	eventually(t, "a message on "+subject, func() error {
		var got struct {
			Message struct{ Data, Hdrs []byte }
			Error   *struct{ Description string }
		}
		getLast(t, engine, stream, subject, &got)
		if got.Error != nil {
			return errors.New(got.Error.Description)
		}
		m.Data, m.Header = got.Message.Data, got.Message.Hdrs
		return nil
	})
	return m
}

// T1. The server does not check publish permissions on a reply subject, and
// JetStream responds with full privileges.
func TestDirectGet_ForgesMessageOnOtherUsersSubject(t *testing.T) {
	s, in := startSingleAccountServer(t, jetstream.StreamConfig{Name: "IN", Subjects: []string{"in.>"}, AllowDirect: true})
	mallory := connectAs(t, s, "mallory")
	forged := `{"decision":"approve","by":"bob"}`
	mustPublish(t, newJetStream(t, mallory), "in.evt.mallory.1", forged)
	requireNoError(t, mallory.PublishRequest("$JS.API.DIRECT.GET.IN", "in.approve.bob.run1", []byte(`{"last_by_subj":"in.evt.mallory.1","no_hdr":true}`)))
	if m := waitForLastMessage(t, s, "IN", "in.approve.bob.run1"); string(m.Data) != forged || len(m.Header) > 0 {
		t.Errorf("on bob's subject: %q with the header %q", m.Data, m.Header)
	}
	// As a control, check that mallory cannot publish on bob's subject directly.
	requireNoError(t, mallory.Publish("in.approve.bob.control", []byte(forged)))
	requireNoError(t, mallory.Flush())
	if n := countMessages(t, in, "in.approve.bob.control"); n != 0 {
		t.Error("mallory may publish on bob's subject")
	}
}

// T1b. A client can use its reply subject to make the server store a publish
// acknowledgment on another user's subject.
func TestPubAck_IsStoredOnOtherUsersSubject(t *testing.T) {
	s, _ := startSingleAccountServer(t, jetstream.StreamConfig{Name: "IN", Subjects: []string{"in.>"}})
	requireNoError(t, connectAs(t, s, "mallory").PublishRequest("in.evt.mallory.1", "in.approve.bob.run2", []byte("x")))
	if m := waitForLastMessage(t, s, "IN", "in.approve.bob.run2"); !strings.Contains(string(m.Data), `"stream":"IN"`) {
		t.Errorf("on bob's subject: %q", m.Data)
	}
}

// T1c. A delivered message keeps its subject, so it can be fed back into its stream,
// but not onto another user's subject.
func TestConsumer_ReinjectsOnlyOnOriginalSubject(t *testing.T) {
	s, in := startSingleAccountServer(t, jetstream.StreamConfig{Name: "IN", Subjects: []string{"in.>"}})
	_, err := in.CreateConsumer(t.Context(), jetstream.ConsumerConfig{Durable: "c1", FilterSubject: "in.evt.mallory.>", AckPolicy: jetstream.AckExplicitPolicy})
	requireNoError(t, err)
	mallory := connectAs(t, s, "mallory")
	mustPublish(t, newJetStream(t, mallory), "in.evt.mallory.1", "hers")
	requireNoError(t, mallory.PublishRequest("$JS.API.CONSUMER.MSG.NEXT.IN.c1", "in.approve.bob.run3", []byte(`{"batch":1}`)))
	eventually(t, "her message is stored again", func() error {
		if n := countMessages(t, in, "in.evt.mallory.>"); n != 2 {
			return fmt.Errorf("%d messages", n)
		}
		return nil
	})
	if n := countMessages(t, in, "in.approve.bob.>"); n != 0 {
		t.Errorf("%d messages on bob's subject", n)
	}
}

// T2. The server does not check permissions on the target of a message schedule.
func TestSchedule_StoresOnOtherUsersSubject(t *testing.T) {
	t.Parallel()
	s, _ := startSingleAccountServer(t, jetstream.StreamConfig{Name: "IN2", Subjects: []string{"in2.>"}, AllowMsgSchedules: true})
	a := requestAck(t, connectAs(t, s, "mallory"), newMessage("in2.evt.mallory.1", "forged",
		"Nats-Schedule", "@at "+time.Now().Add(-time.Hour).UTC().Format(time.RFC3339), "Nats-Schedule-Target", "in2.approve.bob.run1"))
	if a.code() != 0 {
		t.Fatalf("the schedule was refused: %+v", a.Error)
	}
	if m := waitForLastMessage(t, s, "IN2", "in2.approve.bob.run1"); string(m.Data) != "forged" {
		t.Errorf("on bob's subject: %q", m.Data)
	}
}

// T3. Message schedules enable rollups, which let any publisher wipe the stream.
func TestSchedule_LetsAnyPublisherWipeStream(t *testing.T) {
	s, in := startSingleAccountServer(t, jetstream.StreamConfig{Name: "IN2", Subjects: []string{"in2.>"}, AllowMsgSchedules: true, DenyPurge: false})
	mustPublish(t, newJetStream(t, connectAs(t, s, "engine")), "in2.approve.bob.run9", "precious")
	if a := requestAck(t, connectAs(t, s, "mallory"), newMessage("in2.evt.mallory.1", "x", "Nats-Rollup", "all")); a.code() != 0 {
		t.Fatalf("the roll-up was refused: %+v", a.Error)
	}
	info, err := in.Info(t.Context())
	requireNoError(t, err)
	if info.State.Msgs != 1 || !info.Config.AllowRollup || info.Config.DenyPurge {
		t.Errorf("%d messages are left, roll-up allowed %t, purge denied %t", info.State.Msgs, info.Config.AllowRollup, info.Config.DenyPurge)
	}
}

// T4. Duplicates are detected by message ID alone, regardless of who used the ID
// first.
func TestDuplicateID_SuppressesOtherUsersMessage(t *testing.T) {
	s, in := startSingleAccountServer(t, jetstream.StreamConfig{Name: "IN", Subjects: []string{"in.>"}})
	mustPublish(t, newJetStream(t, connectAs(t, s, "mallory")), "in.evt.mallory.1", "x", jetstream.WithMsgID("approve-run7"))
	ack := mustPublish(t, newJetStream(t, connectAs(t, s, "bob")), "in.approve.bob.run7", "yes", jetstream.WithMsgID("approve-run7"))
	if n := countMessages(t, in, "in.approve.bob.>"); !ack.Duplicate || n != 0 {
		t.Errorf("bob was told %+v, and %d messages are on his subject", ack, n)
	}
}

// The shipped configuration is immune to T2 and T3, because no stream accepts
// schedules or rollups from its publishers.
func TestShippedStreams_RejectSchedulesAndRollups(t *testing.T) {
	t.Parallel()
	b, err := broker.Start(t.Context(), broker.Options{Dir: t.TempDir(), Listen: broker.ListenNot})
	requireNoError(t, err)
	t.Cleanup(func() { requireNoError(t, b.Close(context.Background())) })
	requireNoError(t, b.EnsureStreams(t.Context()))
	for subject, nc := range map[string]*nats.Conn{
		"penstock.ev.default.ci.k.t":               b.Ext,
		"penstock.output.r.build.1":                b.Work,
		"penstock.task.default.build.7":            b.Work,
		"$O." + events.BucketBlobs + ".C.evil":     b.Work,
		"penstock.out.default.harbour.shop.staged": b.Notify,
		"penstock.audit.202611":                    b.Engine,
	} {
		for _, m := range []*nats.Msg{
			newMessage(subject, "x", "Nats-Rollup", "all"),
			newMessage(subject, "x", "Nats-Rollup", "sub"),
			newMessage(subject, "x", "Nats-Schedule", "@at 2026-01-01T00:00:00Z", "Nats-Schedule-Target", subject+"x"),
			newMessage(subject, "x", "Nats-TTL", "1s"),
		} {
			if a := requestAck(t, nc, m); a.code() == 0 {
				t.Errorf("%s takes %v", subject, m.Header)
			}
		}
	}
}

// multiAccountConfig mirrors Penstock's accounts: users have no JetStream and reach
// the engine through a service import.
const multiAccountConfig = `accounts {
	ENGINE {
		users: [ { user: engine, password: p } ]
		exports: [ { service: "penstock.api.>" } ]
	}
	USERS {
		imports: [ { service: { account: ENGINE, subject: "penstock.api.>" }%s } ]
		users: [
			{ user: alice, password: p, permissions: { publish: ["penstock.api.alice.>"] } }
			{ user: bob, password: p, permissions: { publish: ["penstock.api.bob.>"] } }
			{ user: carol, password: p }
		]
	}
}`

type requestInfo struct {
	Account string `json:"acc"`
	User    string `json:"user"`
	Kind    string `json:"kind"`
}

// startMultiAccountServer starts a server with multiAccountConfig and subscribes to
// the requests that reach the engine.
func startMultiAccountServer(t *testing.T, share string) (*server.Server, *nats.Conn, *nats.Subscription) {
	t.Helper()
	s := startServer(t, optionsFromConfig(t, fmt.Sprintf(multiAccountConfig, share)))
	engine := connectAs(t, s, "engine")
	sub, err := engine.SubscribeSync("penstock.api.>")
	requireNoError(t, err)
	requireNoError(t, engine.Flush())
	return s, engine, sub
}

func nextRequest(t *testing.T, sub *nats.Subscription) (*nats.Msg, *requestInfo) {
	t.Helper()
	m, err := sub.NextMsg(testTimeout)
	requireNoError(t, err)
	text := m.Header.Get("Nats-Request-Info")
	if text == "" {
		return m, nil
	}
	var i requestInfo
	requireNoError(t, json.Unmarshal([]byte(text), &i))
	return m, &i
}

// P1. The server identifies the requester when a request crosses accounts.
func TestRequestInfo_IdentifiesRequester(t *testing.T) {
	s, _, sub := startMultiAccountServer(t, ", share: true")
	requireNoError(t, connectAs(t, s, "alice").Publish("penstock.api.alice.echo", nil))
	if _, i := nextRequest(t, sub); i == nil || *i != (requestInfo{"USERS", "alice", "Client"}) {
		t.Errorf("the server says %+v", i)
	}
}

// P2. The server overwrites a client-supplied identity header. Without share, the
// replacement contains only the account.
func TestRequestInfo_OverwritesClientHeader(t *testing.T) {
	for share, want := range map[string]requestInfo{
		", share: true": {"USERS", "alice", "Client"},
		"":              {Account: "USERS"},
	} {
		s, _, sub := startMultiAccountServer(t, share)
		requireNoError(t, connectAs(t, s, "alice").PublishMsg(newMessage("penstock.api.alice.echo", "", "Nats-Request-Info", `{"acc":"USERS","user":"bob","kind":"Client"}`)))
		if _, i := nextRequest(t, sub); i == nil || *i != want {
			t.Errorf("import%s: the engine sees %+v, want %+v", share, i, want)
		}
	}
}

// The user in Nats-Request-Info cannot be trusted, because a client that logs in
// with a password can claim any nkey. The account and kind are set by the server.
func TestRequestInfo_UserCanBeForged(t *testing.T) {
	s, _, sub := startMultiAccountServer(t, ", share: true")
	conn, err := net.Dial("tcp", s.Addr().String())
	requireNoError(t, err)
	defer conn.Close()
	_, err = conn.Write([]byte(`CONNECT {"user":"alice","pass":"p","nkey":"bob","verbose":false,"headers":true}` + "\r\nPUB penstock.api.alice.echo 0\r\n\r\nPING\r\n"))
	requireNoError(t, err)
	if _, i := nextRequest(t, sub); i == nil || *i != (requestInfo{"USERS", "bob", "Client"}) {
		t.Errorf("the server says %+v", i)
	}
}

// P3, P4. A user cannot reach the API on another user's subject, either directly or
// by making the engine reply there.
func TestAPI_UnreachableOnOtherUsersSubject(t *testing.T) {
	s, engine, sub := startMultiAccountServer(t, ", share: true")
	alice := connectAs(t, s, "alice")
	requireNoError(t, alice.Publish("penstock.api.bob.approve", []byte("direct")))
	requireNoError(t, alice.PublishRequest("penstock.api.alice.echo", "penstock.api.bob.approve", []byte("by reply")))
	m, _ := nextRequest(t, sub)
	if m.Subject != "penstock.api.alice.echo" {
		t.Fatalf("a request arrives on %s", m.Subject)
	}
	requireNoError(t, m.Respond(m.Data))
	// Send a marker request after the engine's response. If the marker is the next
	// request to arrive, the response did not reach the API.
	requireNoError(t, engine.Flush())
	requireNoError(t, alice.Publish("penstock.api.alice.marker", nil))
	if m, _ := nextRequest(t, sub); m.Subject != "penstock.api.alice.marker" {
		t.Errorf("a request arrives on %s: %q", m.Subject, m.Data)
	}
}

// An account without JetStream has no privileged responder that a client could trick
// into publishing on another user's subject.
func TestAccountWithoutJetStream_HasNoConfusedDeputy(t *testing.T) {
	s, _, _ := startMultiAccountServer(t, ", share: true")
	reply, err := connectAs(t, s, "carol").Request("$JS.API.INFO", nil, testTimeout)
	if err != nil {
		if !errors.Is(err, nats.ErrNoResponders) {
			t.Error(err)
		}
		return
	}
	if a := parsePubAck(t, reply.Data); a.code() != 10039 {
		t.Errorf("JetStream answers %s", reply.Data)
	}
}
