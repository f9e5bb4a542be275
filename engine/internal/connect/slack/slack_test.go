package slack_test

import (
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/slack"
	"github.com/penstock-cd/penstock/engine/internal/testing/slacktest"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func TestApproveButton(t *testing.T) {
	for name, sockets := range map[string]int{"socket": 1, "http": 0} {
		t.Run(name, func(t *testing.T) {
			o := newFixture(t, sockets)
			m := o.postApprovalRequest()
			for _, text := range []string{"<https://penstock.example/runs/k3f9|release v1 &lt;!channel&gt;>", "deploys to production: sha256:ab12", "2 more lead", "li and marta", "<!date^1764003600^",
				"&lt;https://evil.example|see here&gt;"} {
				if !strings.Contains(m.Shown(), text) {
					t.Errorf("%q is not shown in\n%s", text, m.Shown())
				}
			}
			again := o.Click("ULI", m, "approve")
			m = o.waitForMessage("1 more lead")
			again() // Slack delivers the same click again
			o.Until("two answers", func() bool { return len(o.Private("ULI")) == 2 })
			if answers := o.Private("ULI"); !strings.Contains(answers[1].Text, "You approved") || answers[1].Text != answers[0].Text {
				t.Errorf("the answers are %+v", answers)
			}
			o.Click("UMARTA", m, "approve")
			if m = o.waitForMessage("succeeded"); m.Has("approve") {
				t.Errorf("there still are buttons in %+v", m)
			}
			if len(o.decisions) != 2 || o.decisions[0].Content != "sha256:one" || o.decisions[0].State != "approve" {
				t.Errorf("decided was %+v", o.decisions)
			}
		})
	}
}

func TestApproveButton_ErrorsAreEphemeral(t *testing.T) {
	o := newFixture(t, 1)
	m := o.postApprovalRequest()
	refused := func(user, action, reason string) {
		t.Helper()
		n := len(o.Private(user))
		o.Click(user, m, action)
		if a := o.Answer(user, n); !strings.Contains(a.Text, reason) {
			t.Errorf("%s is told %q, want %q", user, a.Text, reason)
		}
	}
	refused("USTRANGER", "approve", "YOUR-NAME: {identities: ['slack:T1/USTRANGER']}")
	refused("UANA", "approve", "ana is an author of this change")
	o.changeContent("sha256:two")
	refused("ULI", "approve", "the content has changed")
	o.Until("the message shows the new content", func() bool { return o.Messages("C1")[0].Edits == 1 })
	m = o.waitForMessage("Waiting")
	refused("ULI", "approve", "You approved")
	refused("ULI", "approve", "li has already approved")
	if len(o.decisions) != 1 {
		t.Errorf("decided was %+v", o.decisions)
	}
}

func TestRejectButton_PostsReasonInThread(t *testing.T) {
	o := newFixture(t, 1)
	m := o.postApprovalRequest()
	o.Click("ULI", m, "reject")
	o.Submit("ULI", "why", "comment", "the migration\nis missing <!here>")
	o.waitForMessage("rejected in state stopped")
	o.Until("a reply", func() bool { return len(o.Replies(m.TS)) == 1 })
	if r := o.Replies(m.TS)[0]; r.Text != "li rejected:\n>the migration\n>is missing &lt;!here&gt;" || r.Broadcast {
		t.Errorf("the thread has %+v", r)
	}
}

func TestReminder_MentionsApprovers(t *testing.T) {
	o := newFixture(t, 1)
	m := o.postApprovalRequest()
	for i, c := range []struct {
		reason      string
		escalatedTo []string
		calls       string
	}{{events.Reminder, nil, "<@ULI>"}, {"overdue", []string{"head"}, "<@UJONAS>"}, {"overdue", []string{"nobody"}, ""}} {
		o.notify(c.reason, c.escalatedTo...)
		o.Until("a reply", func() bool { return len(o.Replies(m.TS)) == i+1 })
		r := o.Replies(m.TS)[i]
		if status, called, _ := strings.Cut(r.Text, "\n"); status != ":raised_hand: Waiting for approval of production ("+c.reason+")" || called != c.calls || r.Broadcast != (c.calls == "") {
			t.Errorf("%s: %+v", c.reason, r)
		}
	}
	if m = o.waitForMessage("Waiting"); m.Edits != 0 {
		t.Errorf("the message was changed %d times", m.Edits)
	}
}

func TestMessage_BlockedApprovalHasNoButtons(t *testing.T) {
	o := newFixture(t, 0)
	o.run.Waiting[0].Code = events.WaitCodeBlocked
	if m := o.postApprovalRequest(); m.Has("approve") || strings.Contains(m.Shown(), "the standard text") {
		t.Errorf("got %s", m.Shown())
	}
}

func TestMessage_ShowsRemainingCondition(t *testing.T) {
	o := newFixture(t, 0)
	o.run.Waiting[0].Rules = []events.RuleReason{
		{Name: "rule", Source: "inputs.safe || size(approvals) == 2", Value: false, Residual: "size(approvals) == 2"},
		{Name: "whole", Source: "size(approvals) == 1", Value: false, Residual: "size(approvals) == 1"},
	}
	if shown := o.postApprovalRequest().Shown(); !strings.Contains(shown, "Remaining condition: size(approvals) == 2") || strings.Contains(shown, "== 1") {
		t.Errorf("got %s", shown)
	}
}

// Markup in a template is preserved, but interpolated values are escaped.
func TestTemplate_KeepsMentionsAndEscapesValues(t *testing.T) {
	o := newFixture(t, 0)
	template := &workflows.Data{Value: "<!here> broken by "}
	o.catalog.Channels["releases"].Spec.Templates = map[string]*workflows.Data{"broken": template}
	o.emitEvent(events.Notification, events.Happening{Channel: "releases", Text: "<!here> broken by <!channel>"})
	shown, err := o.app.Update(t.Context(), connect.Change{Run: &o.run, News: o.eventLog})
	if m := o.waitForMessage("Waiting"); err != nil || !strings.Contains(m.Shown(), "\n<!here> broken by &lt;!channel&gt;\n") {
		t.Errorf("%v; it shows %s", err, m.Shown())
	}
	o.emitEvent(events.Notification, events.Happening{Channel: "releases", Text: "<!here> broken by ana"})
	if _, err := o.app.Update(t.Context(), connect.Change{Run: &o.run, News: o.eventLog[len(o.eventLog)-1:], Before: shown.Memory}); err != nil {
		t.Fatal(err)
	}
	if r := o.Replies(o.waitForMessage("Waiting").TS); len(r) != 1 || r[0].Text != "<!here> broken by ana\n<@ULI>" {
		t.Errorf("the thread has %+v", r)
	}
}

// A digest covers many runs, so its message shows only the digest text and not the
// run that delivers it.
func TestCarrierRun_ShowsOnlyItsText(t *testing.T) {
	o := newFixture(t, 0)
	o.run.Workflow = "carrier"
	text := "Runs since Monday: 2 failed\n" + strings.Repeat("checkout: failed <!here> https://penstock.example/runs/1?a=1&b=2\n", 100)
	o.emitEvent(events.Notification, events.Happening{Channel: "releases", Text: text})
	if _, err := o.app.Update(t.Context(), connect.Change{Run: &o.run, News: o.eventLog}); err != nil {
		t.Fatal(err)
	}
	m := o.waitForMessage("2 failed\ncheckout: failed &lt;!here&gt; <https://penstock.example/runs/1?a=1&amp;b=2>\n")
	if strings.Contains(m.Shown(), "Waiting") || len(m.Blocks) < 3 {
		t.Errorf("%d blocks show %s", len(m.Blocks), m.Shown())
	}
}

// Updates for a running task are throttled, so that approval requests stay within
// Slack's rate limit.
func TestUpdate_ThrottlesRunningTasks(t *testing.T) {
	o := newFixture(t, 0)
	o.options.Every = time.Minute
	app := slack.New(o.options)
	o.notify("")
	shown, err := app.Update(t.Context(), connect.Change{Run: &o.run, News: o.eventLog})
	if err != nil {
		t.Fatal(err)
	}
	o.run.Doing, o.run.State, o.run.Waiting = events.DoingWorking, "build", nil
	if shown, err = app.Update(t.Context(), connect.Change{Run: &o.run, Before: shown.Memory}); err != nil || time.Until(shown.Again) < 10*time.Minute || o.waitForMessage("Waiting").Edits != 0 {
		t.Errorf("%v; it is shown again at %v", err, shown.Again)
	}
}

// Long values are truncated to Slack's length limits, which the fake server
// enforces.
func TestUpdate_TruncatesLongValues(t *testing.T) {
	o := newFixture(t, 0)
	o.run.Title = strings.Repeat("<long> ", 100)
	w := &o.run.Waiting[0]
	for i := range 60 {
		w.Bound[fmt.Sprint("inputs.", i)] = strings.Repeat("&😀", 100)
		w.Missing = append(w.Missing, strings.Repeat("somebody ", 100))
		w.Can = append(w.Can, fmt.Sprint("user", i))
	}
	o.notify("")
	if _, err := o.app.Update(t.Context(), connect.Change{Run: &o.run, News: o.eventLog}); err != nil {
		t.Fatal(err)
	}
	m := o.waitForMessage("more lines")
	for _, block := range m.Blocks {
		if text := fmt.Sprint(block["text"]); strings.Contains(text, "&…") || strings.Contains(text, "<long>") {
			t.Errorf("a block has %s", text)
		}
	}
	if m = o.Command("ULI", "approve k3f9 "+strings.Repeat("x", 2000)); !strings.Contains(m.Text, "too long") {
		t.Errorf("a long comment is answered %+v", m)
	}
}

// No message is lost or duplicated if Slack is down while a run requests approval,
// receives one approval and sends a reminder.
func TestOutage_NoLostOrDuplicateMessages(t *testing.T) {
	o := newFixture(t, 0)
	away := slacktest.Failure{Status: 503}
	o.Fail("chat.postMessage", append([]slacktest.Failure{{Status: 429, After: "0"}}, slices.Repeat([]slacktest.Failure{away}, 1000)...)...)
	stop := o.startMirror()
	o.notify("")
	o.Until("four tries", func() bool { return o.Calls("chat.postMessage") >= 4 })
	stop()
	if s, err := o.memory.Status(t.Context()); err != nil || !strings.Contains(s.Error, "cannot reach Slack") {
		t.Errorf("the status is %+v, %v", s, err)
	}
	o.notify(events.Reminder)
	if err := o.clientFor("li")(t.Context(), events.VerbDecide, events.Decide{ID: "1", Content: "sha256:one", Decision: events.Approve, Comment: "good"}, nil); err != nil {
		t.Fatal(err)
	}
	o.Fail("chat.postMessage", slacktest.Failure{}, away) // posting the message succeeds, but the first attempt to post the thread reply fails
	o.startMirror()
	m := o.waitForMessage("1 more lead")
	o.Until("the comment", func() bool { return len(o.Replies(m.TS)) == 1 })
	o.notify(events.Reminder)
	o.Until("the reminder", func() bool { return len(o.Replies(m.TS)) == 2 })
	if r := o.Replies(m.TS); !strings.Contains(r[0].Text, "good") || !strings.Contains(r[1].Text, "(reminder)") {
		t.Errorf("the thread has %+v", r)
	}
	o.waitForMessage("1 more lead")
}

func TestUpdate_SlackErrorsSuggestFix(t *testing.T) {
	o := newFixture(t, 0)
	o.notify("")
	c := connect.Change{Run: &o.run, News: o.eventLog}
	update := func(want string) (again bool) {
		t.Helper()
		shown, err := o.app.Update(t.Context(), c)
		if _, refused := errors.AsType[*connect.Refused](err); refused != (want != "") || refused && !strings.Contains(err.Error(), want) {
			t.Errorf("the error is %v, want %q", err, want)
		}
		c.Before, c.News = shown.Memory, nil
		return !shown.Again.IsZero()
	}
	for refusal, want := range map[string]string{"not_in_channel": "/invite @Penstock", "channel_not_found": "/invite @Penstock", "is_archived": "choose another one"} {
		o.Channel("C1", refusal)
		if !update(want) {
			t.Errorf("after %s it is not tried again", refusal)
		}
	}
	o.Channel("C1", "") // a user has fixed the channel
	if update("") {
		t.Error("there is more to show")
	}
	o.Delete(o.waitForMessage("Waiting").TS)
	o.changeContent("sha256:two")
	if update("was deleted") {
		t.Error("a message that somebody has deleted is made again")
	}
	update("")
	o.notify(events.Reminder)
	c.News = o.eventLog[len(o.eventLog)-1:]
	update("")
	o.waitForMessage("Waiting")
}

func TestListen_ReconnectsBeforeDisconnect(t *testing.T) {
	o := newFixture(t, 1)
	m := o.postApprovalRequest()
	o.Disconnect("refresh_requested")
	o.Until("another socket", func() bool { return o.Sockets() == 2 })
	again := o.Click("ULI", m, "approve")
	o.Disconnect("") // drop the socket, so that Slack may miss the acknowledgment and resend the click
	o.Until("a new socket", func() bool { return o.Sockets() == 1 })
	again()
	o.waitForMessage("1 more lead")
	o.Until("both answers", func() bool { return len(o.Private("ULI")) == 2 })
	if len(o.decisions) != 1 {
		t.Errorf("decided was %+v", o.decisions)
	}
}

func TestCommands_RespondEphemerally(t *testing.T) {
	for name, sockets := range map[string]int{"socket": 1, "http": 0} {
		t.Run(name, func(t *testing.T) {
			o := newFixture(t, sockets)
			for command, want := range map[string]string{"": "/penstock approve", "help": "/penstock approve", "dance <!here>": "Unknown command “dance”", "why k3f9": "2 more lead",
				"why nothing": "run nothing not found", "runs": "release v1", "rollback": "Which environment?"} {
				if m := o.Command("ULI", command); !strings.Contains(m.Shown(), want) || m.Has("approve") {
					t.Errorf("%q is answered %+v", command, m)
				}
			}
			m := o.Command("ULI", "approve k3f9 looks good")
			if len(o.decisions) != 0 {
				t.Fatalf("decided was %+v", o.decisions)
			}
			n := len(o.Private("ULI"))
			o.Click("ULI", m, "approve")
			if a := o.Answer("ULI", n); !strings.Contains(a.Text, "You approved") || o.decisions[0].Comment != "looks good" {
				t.Errorf("it is answered %+v; decided was %+v", a, o.decisions)
			}
			if m := o.Command("USTRANGER", "runs"); !strings.Contains(m.Text, "slack:T1/USTRANGER") || strings.Contains(m.Text, "release") {
				t.Errorf("a stranger is told %+v", m)
			}
		})
	}
}

func TestWebhook_RejectsInvalidSignatures(t *testing.T) {
	o := newFixture(t, 0)
	form := url.Values{"command": {"/penstock"}, "text": {"runs"}}
	for what, request := range map[string]struct {
		secret string
		at     time.Time
	}{"another secret": {"guess", time.Now()}, "an old request": {slacktest.Secret, time.Now().Add(-6 * time.Minute)}, "one of the future": {slacktest.Secret, time.Now().Add(6 * time.Minute)}} {
		header, body := slacktest.Signed(request.secret, request.at, form)
		if err := o.app.Webhook(t.Context(), header, body); err == nil {
			t.Errorf("%s is taken", what)
		}
	}
	if err := o.app.Webhook(t.Context(), nil, []byte(form.Encode())); err == nil {
		t.Error("a request without a signature is taken")
	}
}

func TestCheck_ReturnsWorkspaceName(t *testing.T) {
	s := slacktest.New(t)
	c := connect.Connection{Name: "slack", URL: s.URL, Secrets: map[string]string{connect.SecretToken: slacktest.BotToken, connect.SecretApp: slacktest.AppToken}}
	if name, err := slack.Check(t.Context(), c); err != nil || name != "Acme" {
		t.Errorf("it is %q, %v", name, err)
	}
	for secret, want := range map[string]string{connect.SecretToken: "bot token", connect.SecretApp: "app-level token"} {
		was := c.Secrets[secret]
		c.Secrets[secret] = "wrong"
		if _, err := slack.Check(t.Context(), c); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("with a wrong %s: %v", want, err)
		}
		c.Secrets[secret] = was
	}
}

func TestCommand_EnterpriseGridUsesHomeIdentity(t *testing.T) {
	o := newFixture(t, 1)
	if m := o.CommandIn("E1", "T2", "ULI", "help"); !strings.Contains(m.Text, "/penstock why") {
		t.Errorf("in another workspace of the organization: %q", m.Text)
	}
	if m := o.CommandIn("", "T2", "ULI", "help"); !strings.Contains(m.Text, "not linked") {
		t.Errorf("in an unrelated workspace: %q", m.Text)
	}
}

func TestDirectMessage_IsUpdated(t *testing.T) {
	o := newFixture(t, 1)
	o.catalog.Channels["releases"].Spec.Chat.To = "ULI"
	o.startMirror()
	o.notify("")
	o.Until("a direct message", func() bool { return len(o.Messages("DLI")) == 1 })
	o.Click("ULI", o.Messages("DLI")[0], "approve")
	o.Until("its update", func() bool { return strings.Contains(o.Messages("DLI")[0].Shown(), "1 more lead") })
}

func TestApproval_LongNotesKeepButtons(t *testing.T) {
	o := newFixture(t, 1)
	for i := range 20 {
		o.run.Waiting[0].Bound[fmt.Sprint("inputs.note", i)] = strings.Repeat("value ", 40)
	}
	o.emitEvent(events.Notification, events.Happening{Channel: "releases", Text: strings.Repeat("A line of release notes.\n", 600)})
	o.startMirror()
	if m := o.waitForMessage("release notes"); !m.Has("approve") {
		t.Errorf("no buttons in %s", m.Shown())
	}
}

func TestMessage_ApprovalWithInputsHasNoApproveButton(t *testing.T) {
	o := newFixture(t, 0)
	o.run.Waiting[0].Inputs = []events.InputView{{Name: "replicas", Type: "int"}}
	if m := o.postApprovalRequest(); m.Has("approve") || !m.Has("reject") || !strings.Contains(m.Shown(), "replicas (int)") {
		t.Errorf("got %s", m.Shown())
	}
}
