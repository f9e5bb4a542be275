package engine

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/engine/internal/testing/slacktest"
	"github.com/penstock-cd/penstock/events"
)

const slackRollbackYAML = `apiVersion: penstock/v1
kind: Workflow
metadata: {name: release}
spec:
  inputs: {version: {type: string}}
  initial: approve
  states:
    approve: {approval: {quorum: [{role: lead, count: 1}], exclude: [starter], binds: [inputs.version], expires: 1h}, next: ship, onFail: stopped}
    ship: {deploy: {environment: production, strategy: recreate, artifact: '${{ inputs.version }}'}, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
  notify: [{when: state == "approve", channel: releases}]
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: production}
spec: {target: {own: {}}, customTarget: true}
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
  users: {ana: {identities: ['slack:T1/UANA']}, li: {identities: ['slack:T1/ULI']}}
  roles: {lead: {users: [ana, li]}}
  permissions: [{roles: [lead], allow: [run.start, run.approve, run.retry, environment.hold]}]
`

func TestSlack_RollbackIsStartedAndApproved(t *testing.T) {
	m, s := startStandalone(t), slacktest.New(t)
	var applied events.Applied
	m.mustRequest(t, events.VerbApply, events.Apply{ID: "a", Files: []events.SourceFile{{Name: "d.yaml", Content: slackRollbackYAML}}}, &applied)
	if len(applied.Problems) > 0 {
		t.Fatal(applied.Text)
	}
	secrets := map[string]string{connect.SecretToken: slacktest.BotToken, connect.SecretApp: slacktest.AppToken}
	if err := m.connections.Put(t.Context(), connect.Connection{Name: "slack", Kind: connect.Slack, URL: s.URL, At: time.Now(), Secrets: secrets}); err != nil {
		t.Fatal(err)
	}
	s.Until("a socket", func() bool { return s.Sockets() == 1 })
	eventually(t, "the mirror has started", func() bool {
		_, err := m.mirrorState.Get(t.Context(), events.Token("slack")+".cursor")
		return err == nil
	})

	click := func(user string, message slacktest.Message, button, want string) {
		t.Helper()
		n := len(s.Private(user))
		s.Click(user, message, button)
		if answer := s.Answer(user, n); !strings.Contains(answer.Text, want) {
			t.Fatalf("%s clicked %s and got %q, want %q", user, button, answer.Text, want)
		}
	}
	// approveAndDeploy clicks Approve as the user li on the nth Slack message in the
	// channel, and then completes the deploy task in place of a worker.
	approveAndDeploy := func(n int, version, shows string) {
		t.Helper()
		s.Until(shows, func() bool {
			all := s.Messages("C1")
			return len(all) == n && all[n-1].Has("approve") && strings.Contains(all[n-1].Shown(), shows)
		})
		click("ULI", s.Messages("C1")[n-1], "approve", "You approved")
		var run events.RunView
		eventually(t, "the deploy task is queued", func() bool {
			var list events.Environments
			if m.mustRequest(t, events.VerbEnvironments, nil, &list); list.Environments[0].Holder == "" {
				return false
			}
			m.mustRequest(t, events.VerbGet, events.GetRun{Run: list.Environments[0].Holder}, &run)
			return len(run.Tasks) > 0 && run.Tasks[0].Status == "queued"
		})
		worker := service.Principal{Kind: "worker", Name: "w", Pool: events.DefaultPool}
		attempt := fmt.Sprintf(`{"run":%q,"task":%q,"worker":"1"`, run.ID, run.Tasks[0].ID)
		result := fmt.Sprintf(`,"result":{"outcome":"succeeded","outputs":{"url":"","artifact":%q,"previous":"","instances":1,"durationMs":1}}}`, version)
		for _, request := range [][2]string{{events.VerbAttemptStart, attempt + "}"}, {events.VerbAttemptFinish, attempt + result}} {
			if a := m.svc.Handle(t.Context(), worker, request[0], []byte(request[1])); a.Status != events.StatusApplied {
				t.Fatalf("%s: %+v", request[0], a)
			}
		}
		eventually(t, version+" is live", func() bool {
			var h events.History
			m.mustRequest(t, events.VerbEnvHistory, events.ReadHistory{Environment: "production"}, &h)
			return len(h.Deployments) == n && h.Deployments[0].Artifact == version
		})
	}
	for i, version := range []string{"v1", "v2"} {
		m.requestAs(t, "ana", events.VerbStart, events.StartRun{ID: version, Workflow: "release", Inputs: map[string]any{"version": version}})
		approveAndDeploy(i+1, version, "inputs.version: "+version)
	}

	summary := s.Command("UANA", "rollback production")
	for _, want := range []string{"*Current version:* v2", "*Roll back to:* v1", "needs 1 approval from lead", "li can approve"} {
		if !strings.Contains(summary.Shown(), want) {
			t.Errorf("the summary lacks %q:\n%s", want, summary.Shown())
		}
	}
	click("UANA", summary, "rollback-hold", "It needs approval")
	approveAndDeploy(3, "v1", "ana requested a rollback")
	click("UANA", summary, "rollback", "Request failed")
}
