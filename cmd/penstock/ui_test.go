package main

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

func TestUI_OpensBrowserOrPrintsLink(t *testing.T) {
	f := newFakeEngine(t)
	f.useCredential(bus.KindUser, "marta")
	const url = "http://127.0.0.1:8420/signin#secret"
	f.stubResults(events.VerbSignInLink, events.SignInLink{URL: url, EndsAt: now})
	dir := t.TempDir()
	opened := filepath.Join(dir, "opened")
	for _, name := range []string{"xdg-open", "open"} { // browser launchers on Linux and macOS
		if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\necho \"$1\" > '"+opened+"'\n"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("PATH", dir+string(os.PathListSeparator)+os.Getenv("PATH"))
	t.Setenv("WAYLAND_DISPLAY", "")
	t.Setenv("DISPLAY", ":0")
	if got := runCLI(t, "ui", "--print"); got.code != exitOK || got.out != url+"\n" {
		t.Errorf("exit %d: %s%s", got.code, got.out, got.stderr)
	}
	if _, err := os.Stat(opened); err == nil {
		t.Error("--print opens a browser")
	}
	got := runCLI(t, "ui")
	if text, _ := os.ReadFile(opened); got.code != exitOK || string(text) != url+"\n" || strings.Contains(got.out+got.stderr, "secret") {
		t.Errorf("exit %d, opened %q: %s%s", got.code, text, got.out, got.stderr)
	}
}
