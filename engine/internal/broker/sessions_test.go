package broker

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

func signIn(t *testing.T, b *Broker, name, what string) SignedIn {
	t.Helper()
	in, err := b.BeginSession(bus.KindUser, name, events.Session{For: what, By: ByCredential, Agent: "a browser"})
	if err != nil {
		t.Fatal(err)
	}
	return in
}

func isSignedIn(b *Broker, in SignedIn) bool {
	p, ok := b.AuthenticateToken(in.Secret)
	return ok && p.Name == in.Name && p.Kind == in.Kind
}

func TestSessionExpires(t *testing.T) {
	b, after := startWithClock(t, Options{Dir: t.TempDir()})
	mustAddPrincipal(t, b, bus.KindUser, "marta", "")
	used, idle := signIn(t, b, "marta", events.SessionBrowser), signIn(t, b, "marta", events.SessionBrowser)
	for at := time.Duration(0); at < sessionLifetime; at += sessionIdleTimeout / 2 {
		if after(at); !isSignedIn(b, used) {
			t.Fatalf("it ended after %v though it was used", at)
		}
	}
	if list := b.Sessions(); len(list) != 1 || list[0].ID != events.SessionID(used.Secret) || isSignedIn(b, idle) {
		t.Errorf("who did nothing for hours is signed in: %+v", list)
	}
	if after(sessionLifetime); isSignedIn(b, used) {
		t.Error("it goes on for ever")
	}
	token := mustAddFromRequest(t, b, events.AddPrincipal{Kind: bus.KindUser, Name: "kim", Lifetime: events.Lifetime{Lasts: time.Minute.Milliseconds()}}).Token
	kim := signIn(t, b, "kim", events.SessionBrowser)
	if after(sessionLifetime + 2*time.Minute); isSignedIn(b, kim) {
		t.Error("it goes on after the credential has ended")
	}
	if _, err := b.SignIn(token, ""); err == nil || !strings.Contains(err.Error(), "penstock auth user renew kim") {
		t.Errorf("an ended credential begins one: %v", err)
	}
}

func TestSession_EndsWithCredentialAndSurvivesRestart(t *testing.T) {
	dir := t.TempDir()
	b := startBroker(t, Options{Dir: dir})
	for _, name := range []string{"marta", "li", "ana"} {
		mustAddPrincipal(t, b, bus.KindUser, name, "")
	}
	if _, err := b.SignIn(mustAddPrincipal(t, b, bus.KindWorker, "w", "").Token, ""); err == nil || !strings.Contains(err.Error(), "only users") {
		t.Errorf("a worker signs in: %v", err)
	}
	marta, li, ana, other := signIn(t, b, "marta", events.SessionBrowser), signIn(t, b, "li", events.SessionBrowser), signIn(t, b, "ana", events.SessionBrowser), signIn(t, b, "ana", events.SessionBrowser)
	stopBroker(t, b)
	stored, err := os.ReadFile(filepath.Join(dir, PrincipalsFile))
	if err != nil || strings.Contains(string(stored), marta.Secret) {
		t.Fatalf("the secret is stored: %v", err)
	}

	b = startBroker(t, Options{Dir: dir})
	if !isSignedIn(b, marta) || !isSignedIn(b, li) || !isSignedIn(b, ana) {
		t.Fatal("a restart signs people out")
	}
	if err := b.RevokePrincipal(bus.KindUser, "marta"); err != nil || isSignedIn(b, marta) {
		t.Errorf("a revoked person is signed in: %v", err)
	}
	mustAddPrincipal(t, b, bus.KindUser, "marta", "")
	if isSignedIn(b, marta) {
		t.Error("a session is back with a new credential of that name")
	}
	if _, err := b.RenewPrincipal(events.RenewPrincipal{Kind: bus.KindUser, Name: "li", EndOld: true}); err != nil || isSignedIn(b, li) {
		t.Errorf("whoever had the former secret is signed in: %v", err)
	}
	if ended, err := b.EndSession("ana", ana.ID); err != nil || len(ended) != 1 || isSignedIn(b, ana) || !isSignedIn(b, other) {
		t.Errorf("signing out ended %+v, %v", ended, err)
	}
}

func TestSignInLinkIsSingleUse(t *testing.T) {
	b, after := startWithClock(t, Options{Dir: t.TempDir()})
	mustAddPrincipal(t, b, bus.KindUser, "marta", "")
	link := signIn(t, b, "marta", events.SessionLink)
	if isSignedIn(b, link) {
		t.Error("the link is a token")
	}
	var followed atomic.Int32
	var all sync.WaitGroup
	for range 8 {
		all.Go(func() {
			if in, err := b.SignIn(link.Secret, "a browser"); err == nil && isSignedIn(b, in) {
				followed.Add(1)
			} else if !errors.Is(err, errUnknownToken) {
				t.Error(err)
			}
		})
	}
	if all.Wait(); followed.Load() != 1 {
		t.Errorf("it signed in %d times", followed.Load())
	}
	late := signIn(t, b, "marta", events.SessionLink)
	after(linkLifetime)
	if _, err := b.SignIn(late.Secret, ""); !errors.Is(err, errUnknownToken) {
		t.Errorf("after a minute: %v", err)
	}
}

func TestSessionsAreTheSameOnEveryEngine(t *testing.T) {
	t.Parallel()
	one, two := startTwoBrokers(t)
	syncCredentials := func(from, to *Broker) {
		t.Helper()
		if err := to.AwaitCredentials(t.Context(), from.CredentialsAt()); err != nil {
			t.Fatal(err)
		}
	}
	link := signIn(t, one, "alice", events.SessionLink) // alice is defined only in the external server's configuration
	syncCredentials(one, two)
	in, err := two.SignIn(link.Secret, "")
	if err != nil {
		t.Fatal(err)
	}
	if syncCredentials(two, one); !isSignedIn(one, in) {
		t.Error("who signed in at one engine is unknown to the other")
	}
	if _, err := one.SignIn(link.Secret, ""); !errors.Is(err, errUnknownToken) {
		t.Errorf("the link works at each engine: %v", err)
	}
	if err := one.ForgetPrincipal(bus.KindUser, "alice"); err != nil {
		t.Fatal(err)
	}
	if syncCredentials(one, two); isSignedIn(two, in) {
		t.Error("the other engine has a revoked person signed in")
	}
}
