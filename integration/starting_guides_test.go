package integration_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"
)

// saveSnippet writes the first code sample with the given info string to a file in the
// working directory.
func (d *shellEnv) saveSnippet(file, page, info string) {
	d.t.Helper()
	requireNoError(d.t, os.WriteFile(filepath.Join(d.dir, file), []byte(docsSnippet(d.t, page, info, 0)), 0o644))
}

// skipUnlessInstalled skips the test if one of the programs is not on PATH.
func skipUnlessInstalled(t *testing.T, programs ...string) {
	t.Helper()
	for _, program := range programs {
		if _, err := exec.LookPath(program); err != nil {
			skipMissingDependency(t, program, program+" is not on PATH")
		}
	}
}

func TestPublishingGuide_EventStartsRun(t *testing.T) {
	t.Parallel()
	skipUnlessInstalled(t, "curl", "jq")
	const page = "publishing.md"
	for _, client := range []struct {
		name, snippet, response string
		newEnv                  func(testing.TB, string) *shellEnv
	}{
		{"HTTP", "sh publish", docsSnippet(t, page, "text response", 0), newShellEnv},
		{"NATS", "sh nats", "Stored in Stream", newShellEnvWithNATS},
	} {
		t.Run(client.name, func(t *testing.T) {
			t.Parallel()
			d := client.newEnv(t, "")
			d.saveSnippet("catalog.yaml", page, "yaml")
			d.saveSnippet("event.json", page, "json")
			d.runScript(docsSnippet(t, page, "sh setup", 0))
			d.startScript("penstock worker --kinds command")
			if out := d.runScript(docsSnippet(t, page, client.snippet, 0)); !strings.Contains(out, client.response) {
				t.Errorf("publishing printed %q, want %q", out, client.response)
			}
			if run := d.waitForEvent("run.finished", 1); run.Outcome != "succeeded" || run.Title != "catalog 42" {
				t.Errorf("the run ended with %+v", run)
			}
		})
	}
}

func TestBotsGuide_PythonBotApproves(t *testing.T) {
	t.Parallel()
	skipUnlessInstalled(t, "python3")
	const page = "bots.md"
	d := newShellEnv(t, "")
	d.saveSnippet("chat.yaml", page, "yaml")
	d.saveSnippet("bot.py", page, "python bot")
	d.runScript(docsSnippet(t, page, "sh setup", 0))

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	bot := d.command(ctx, "exec python3 bot.py")
	bot.Stdin, bot.Stderr = strings.NewReader("y\n"), os.Stderr
	stdout, err := bot.StdoutPipe()
	requireNoError(t, err)
	requireNoError(t, bot.Start())
	defer func() { cancel(); _ = bot.Wait() }() // the bot never exits, so it is killed

	var transcript strings.Builder
	lines := bufio.NewScanner(io.TeeReader(stdout, &transcript))
	expect := func(suffix string) {
		t.Helper()
		for lines.Scan() {
			if strings.HasSuffix(lines.Text(), suffix) {
				return
			}
		}
		t.Fatalf("the bot did not print %q:\n%s", suffix, transcript.String())
	}
	expect("Connected")
	d.runScript("penstock run checkout")
	expect(": Waiting for release-manager to approve")
	expect("Approve as marta? [y/N] applied")
	expect(": Succeeded")
	if by := d.waitForEvent("approval.decided", 1).By; by != "marta" {
		t.Errorf("the approval counts for %q, want marta", by)
	}
}

func TestProcessesGuide_DeploysApplication(t *testing.T) {
	t.Parallel()
	skipUnlessInstalled(t, "curl", "git", "python3")
	const page = "processes.md"
	d := newShellEnv(t, "")
	d.removeTargetsAtEnd(false)
	d.env = append(d.env, "GIT_AUTHOR_NAME=Ana", "GIT_AUTHOR_EMAIL=ana@acme.example", "GIT_COMMITTER_NAME=Ana", "GIT_COMMITTER_EMAIL=ana@acme.example")
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	requireNoError(t, err)
	_, port, _ := net.SplitHostPort(listener.Addr().String())
	requireNoError(t, listener.Close())
	localize := strings.NewReplacer("/srv/hello", d.dir, "8081", port).Replace

	d.saveSnippet("app.py", page, "python")
	d.runScript(docsSnippet(t, page, "sh commit", 0))
	requireNoError(t, os.WriteFile(filepath.Join(d.dir, "hello.yaml"), []byte(localize(docsSnippet(t, page, "yaml", 0))), 0o644))
	d.startScript("penstock worker --kinds build,deploy")
	digest := regexp.MustCompile(`sha256:[0-9a-f]+`)
	got := digest.ReplaceAllString(d.runScript(localize(docsSnippet(t, page, "sh deploy", 0))), "DIGEST")
	for want := range strings.Lines(digest.ReplaceAllString(localize(docsSnippet(t, page, "text", 0)), "DIGEST")) {
		if !strings.Contains(got, want) {
			t.Errorf("the output lacks %q:\n%s", want, got)
		}
	}
}
