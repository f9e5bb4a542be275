package engine

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/api"
	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/testing/slacktest"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

const slackApprovalYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {version: {type: string}}
  initial: approve
  states:
    approve: {approval: {quorum: [{role: lead, count: 2}], exclude: [starter], binds: [inputs.version], expires: 1h}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
  notify: [{when: state == "approve", channel: releases}]
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: releases}
spec: {chat: {to: C1}}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  users: {ana: {identities: ['slack:T1/UANA']}, li: {identities: ['slack:T1/ULI']}, marta: {identities: ['slack:T1/UMARTA']}, kim: {identities: ['slack:T1/UKIM']}}
  roles: {lead: {users: [ana, li, marta]}}
  permissions: [{roles: [lead], allow: [run.start, run.approve]}]
`

// Users approve a run from Slack. They need no Penstock credential, because Slack
// authenticates them.
func TestSlack_ApprovesRun(t *testing.T) {
	m, s := startStandalone(t), slacktest.New(t)
	var done events.Applied
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "a", Files: []events.SourceFile{{Name: "d.yaml", Content: slackApprovalYAML}}}, &done)
	if len(done.Problems) > 0 {
		t.Fatal(done.Text)
	}
	if why := m.degradations()["connections"]; !strings.Contains(why, "channel releases cannot deliver messages: Slack is not connected") {
		t.Errorf("without a connection the status says %q", why)
	}
	if a := m.requestAs(t, "ana", events.VerbChannelTest, events.TestChannel{ID: "t", Channel: "releases"}); !strings.Contains(a.Reason, "penstock connect slack") {
		t.Errorf("a test message to nobody: %+v", a)
	}
	put := func(secret, value string) {
		t.Helper()
		c := connect.Connection{Name: "slack", Kind: connect.Slack, URL: s.URL, At: time.Now(), Secrets: map[string]string{connect.SecretToken: slacktest.BotToken, secret: value}}
		if err := m.connections.Put(t.Context(), c); err != nil {
			t.Fatal(err)
		}
	}
	put(connect.SecretApp, slacktest.AppToken)
	s.Until("a socket", func() bool { return s.Sockets() == 1 })
	eventually(t, "the mirror has begun", func() bool {
		_, err := m.mirrorState.Get(t.Context(), events.Token("slack")+".cursor")
		return err == nil
	})
	m.requestAs(t, "ana", events.VerbStart, events.StartRun{ID: "s", Workflow: "release", Inputs: map[string]any{"version": "v1"}})
	var shown slacktest.Message
	shows := func(text string) {
		t.Helper()
		s.Until(text, func() bool {
			all := s.Messages("C1")
			if len(all) == 1 {
				shown = all[0]
			}
			return len(all) == 1 && strings.Contains(shown.Shown(), text)
		})
	}
	shows("needs 2 approvals from lead")
	for _, text := range []string{"inputs.version: v1", "Approvers: li and marta", "requested by ana"} {
		if !strings.Contains(shown.Shown(), text) {
			t.Errorf("%q is not shown in\n%s", text, shown.Shown())
		}
	}
	told := func(user, want string) {
		t.Helper()
		n := len(s.Private(user))
		s.Click(user, shown, "approve")
		if a := s.Answer(user, n); !strings.Contains(a.Text, want) {
			t.Errorf("%s is told %q, want %q", user, a.Text, want)
		}
	}
	told("UANA", "ana started this run")
	told("UKIM", "kim")
	told("ULI", "You approved")
	shows("needs 1 more approval from lead")
	told("ULI", "each user counts only once")
	if _, err := m.broker.AddPrincipal(bus.KindUser, "marta", ""); err != nil {
		t.Fatal(err)
	}
	if err := m.broker.RevokePrincipal(bus.KindUser, "marta"); err != nil {
		t.Fatal(err)
	}
	told("UMARTA", "the credential of marta was revoked")
	if _, err := m.broker.AddPrincipal(bus.KindUser, "marta", ""); err != nil {
		t.Fatal(err)
	}
	told("UMARTA", "You approved")
	shows("Succeeded")

	m.mustRequest(t, events.VerbChannelTest, events.TestChannel{ID: "t", Channel: "releases"}, nil)
	s.Until("a message about no run", func() bool {
		all := s.Messages("C1")
		return len(all) == 2 && strings.HasPrefix(all[1].Shown(), "Test of channel releases: admin sent this message")
	})

	s.Channel("C1", "not_in_channel")
	if a := m.requestAs(t, "ana", events.VerbChannelTest, events.TestChannel{ID: "u", Channel: "releases"}); a.Code != events.CodeConflict || !strings.Contains(a.Reason, "/invite") {
		t.Errorf("a test message that Slack refuses: %+v", a)
	}
	s.Channel("C1", "")

	// Without Socket Mode, Slack sends HTTP requests to the server.
	put(connect.SecretWebhook, slacktest.Secret)
	s.Until("no socket", func() bool { return s.Sockets() == 0 })
	hooks := newWebhookReceiver(m.Engine)
	s.Deliver = func(header http.Header, body []byte) int {
		if answer, err := hooks.Take(t.Context(), "slack", api.Webhook{Header: header, Body: body}); err != nil || answer != nil {
			t.Errorf("it is answered %v, %v", answer, err)
		}
		return http.StatusOK
	}
	if a := s.Command("ULI", "runs"); !strings.Contains(a.Shown(), "Succeeded") {
		t.Errorf("the runs are %s", a.Shown())
	}
	if a := s.Command("UKIM", "runs"); strings.Contains(a.Shown(), "release") {
		t.Errorf("who may read no run is told of %s", a.Shown())
	}
	header, body := slacktest.Signed("guess", time.Now(), nil)
	if _, err := hooks.Take(t.Context(), "slack", api.Webhook{Header: header, Body: body}); err == nil || !strings.Contains(err.Error(), "Slack signature") {
		t.Errorf("a forged request is answered %v", err)
	}
}
