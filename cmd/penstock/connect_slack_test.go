package main

import (
	"os"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

func TestConnectSlack_ManifestAndTokens(t *testing.T) {
	f := newFakeEngine(t)
	f.useCredential(bus.KindAdmin, "admin")
	t.Chdir(t.TempDir())
	if got := runCLI(t, "connect", "slack"); got.code != exitOK || !strings.Contains(got.out, "socket_mode_enabled: true") || strings.Contains(got.out, "url:") || !strings.Contains(got.stderr, "--app-token") {
		t.Errorf("exit %d\n%s%s", got.code, got.out, got.stderr)
	}
	f.stubResults(events.VerbServer, events.ServerInfo{HTTP: "https://penstock.example/"})
	got := runCLI(t, "connect", "slack", "--webhook")
	if n := strings.Count(got.out, "url: https://penstock.example/v1/webhooks/slack\n"); n != 2 || !strings.Contains(got.out, "socket_mode_enabled: false") {
		t.Errorf("exit %d\n%s%s", got.code, got.out, got.stderr)
	}
	if err := os.WriteFile("bot.txt", []byte("xoxb-1\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	f.stubResults(events.VerbConnectionSet, events.ConnectionSet{Workspace: "Acme", Connection: events.ConnectionView{Name: "slack"}})
	if got := runCLI(t, "connect", "slack", "--token", "xoxb-1", "--app-token", "env:SLACK_APP"); got.code != exitUsage || strings.Contains(got.stderr, "xoxb-1") || !strings.Contains(got.stderr, "--token env:NAME") {
		t.Errorf("a token in place of its file: exit %d\n%s", got.code, got.stderr)
	}
	got = runCLI(t, "connect", "slack", "--token", "bot.txt", "--app-token", "env:SLACK_APP")
	if got.code != exitOK || !strings.Contains(got.out, "Acme") || !strings.Contains(got.stderr, "chat: {connection: slack") {
		t.Errorf("exit %d\n%s%s", got.code, got.out, got.stderr)
	}
	if r := lastRequest[events.SetConnection](f, events.VerbConnectionSet); r.Kind != "slack" || r.Secrets["token"] != "xoxb-1" || r.Secrets["app"] != "env:SLACK_APP" {
		t.Errorf("asked for %+v", r)
	}
}
