package main

import (
	"bytes"
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

func TestAuthAdd_ParsesExpiry(t *testing.T) {
	f := newFakeEngine(t)
	f.useCredential(bus.KindAdmin, "admin")
	f.stubResults(events.VerbAuthAdd, bus.Credential{URL: f.url, Kind: bus.KindUser, Name: "kim", Expires: now.Add(time.Hour)})
	for text, want := range map[string]events.Lifetime{
		"14d":                  {Lasts: 14 * 24 * 3600 * 1000}, // sent as a duration, because the client's clock may be wrong
		"2026-12-31":           {ExpiresAt: time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)},
		"2026-12-31T18:00:00Z": {ExpiresAt: time.Date(2026, 12, 31, 18, 0, 0, 0, time.UTC)},
	} {
		if got := runCLI(t, "auth", "user", "add", "kim", "--expires", text); got.code != exitOK {
			t.Errorf("%s: exit %d, %s", text, got.code, got.stderr)
		}
		if add := lastRequest[events.AddPrincipal](f, events.VerbAuthAdd); add.Lifetime != want {
			t.Errorf("%s: asked for %+v", text, add.Lifetime)
		}
	}
	for _, text := range []string{"soon", "-1h", "0s", "31.12.2026"} {
		if got := runCLI(t, "auth", "user", "add", "kim", "--expires", text); got.code != exitUsage || !strings.Contains(got.stderr, "14d") {
			t.Errorf("%s: exit %d, %s", text, got.code, got.stderr)
		}
	}
	f.stubResults(events.VerbAuthAdd, bus.Credential{URL: f.url, Kind: bus.KindUser, Name: "kim"}) // simulate an older server that does not support expiry
	for role, hinted := range map[string]bool{"": true, "lead": false} {
		f.stubResults(events.VerbAuthList, events.Principals{Roles: map[string][]string{"kim": strings.Fields(role)}})
		if got := runCLI(t, "auth", "user", "add", "kim"); got.code != exitOK || strings.Contains(got.stderr, "kim has no role") != hinted {
			t.Errorf("with the role %q: exit %d, %s", role, got.code, got.stderr)
		}
	}
	if got := runCLI(t, "auth", "user", "add", "kim", "--expires", "14d"); got.code != exitFailed || got.out != "" {
		t.Errorf("a credential without the end that was asked for: exit %d, %s", got.code, got.out)
	}
}

func TestAuthRenew_ReplacesOnlySecret(t *testing.T) {
	f := newFakeEngine(t)
	f.useCredential(bus.KindAdmin, "admin")
	file := filepath.Join(t.TempDir(), "kim.json")
	own := bus.Credential{URL: "tls://nats.acme.example", CA: "ca.pem", Password: "of nats.conf", Kind: bus.KindUser, Name: "kim", Token: "old"}
	if err := own.Write(file); err != nil {
		t.Fatal(err)
	}
	f.stubResults(events.VerbAuthRenew, bus.Credential{URL: f.url, Kind: bus.KindUser, Name: "kim", Token: "new", Expires: now.Add(time.Hour)})
	args := []string{"auth", "user", "renew", "kim", "--out", file}
	got := runCLI(t, args...)
	if got.code != exitOK || !strings.Contains(got.stderr, "stays valid for 7d") || !strings.Contains(got.stderr, "penstock auth user revoke kim --old") {
		t.Errorf("exit %d: %s", got.code, got.stderr)
	}
	c, err := bus.ReadCredential(file)
	if err != nil || c.Token != "new" || c.URL != own.URL || c.CA != own.CA || c.Password != own.Password || !c.Expires.Equal(now.Add(time.Hour)) {
		t.Errorf("%v, %+v", err, c)
	}
	if got := runCLI(t, "auth", "user", "renew", "li", "--out", file); got.code != exitUsage {
		t.Errorf("the file of somebody else is replaced: exit %d", got.code)
	}
	if got := runCLI(t, "auth", "user", "renew", "kim", "--token", "--out", file); got.code != exitUsage {
		t.Errorf("a token replaces a whole credential: exit %d", got.code)
	}
	token := filepath.Join(t.TempDir(), "token")
	runCLI(t, "auth", "user", "renew", "kim", "--token", "--out", token)
	if text, err := os.ReadFile(token); err != nil || string(text) != "new\n" {
		t.Errorf("the token alone: %v, %q", err, text)
	}
	runCLI(t, "auth", "user", "revoke", "kim", "--old")
	if r := lastRequest[events.RenewPrincipal](f, events.VerbAuthRenew); !r.EndOld || r.Name != "kim" {
		t.Errorf("asked %+v", r)
	}
}

func TestCredentialExpiry_WarnsOncePerDay(t *testing.T) {
	f := newFakeEngine(t)
	ends := now.Add(50 * time.Hour)
	f.handle(events.VerbList, func(json.RawMessage) events.Answer {
		a := appliedAnswer(t, events.RunList{})
		a.CredentialEnds = &ends
		return a
	})
	runs := func(at time.Time, attended bool, more ...string) bool {
		t.Helper()
		var out, stderr bytes.Buffer
		a := newApp(strings.NewReader(""), &out, &stderr)
		a.now, a.interactive = func() time.Time { return at }, attended
		if code := a.execute(t.Context(), append([]string{"runs"}, more...)); code != exitOK {
			t.Fatalf("exit %d: %s", code, &stderr)
		}
		if strings.Contains(out.String(), "penstock auth") {
			t.Errorf("the output has the warning: %s", &out)
		}
		return strings.Contains(stderr.String(), "your credential expires at Mar 4, 2026 17:00 UTC; ask an administrator to renew it: penstock auth user renew marta")
	}
	for _, c := range []struct {
		what     string
		at       time.Time
		attended bool
		args     []string
		want     bool
	}{
		{"a script", now, false, nil, false},
		{"a program at a terminal", now, true, []string{"-o", "json"}, false},
		{"a user", now, true, nil, true},
		{"again", now.Add(time.Hour), true, nil, false},
		{"the next day", now.Add(24 * time.Hour), true, nil, true},
	} {
		if got := runs(c.at, c.attended, c.args...); got != c.want {
			t.Errorf("%s is warned: %v", c.what, got)
		}
	}
}
