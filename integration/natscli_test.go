package integration_test

import (
	"bufio"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/running"
)

// These tests run the commands from the docs verbatim against an engine, using the
// real nats client:
//
//	go install github.com/nats-io/natscli/nats@v0.4.0

// docsSnippet returns the nth fenced code sample with the given info string in a
// docs page.
func docsSnippet(t testing.TB, page, info string, n int) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "docs", page))
	requireNoError(t, err)
	found := regexp.MustCompile("(?ms)^```"+regexp.QuoteMeta(info)+"\n(.*?)^```$").FindAllStringSubmatch(string(text), -1)
	if n >= len(found) {
		t.Fatalf("docs/%s has %d blocks %q, block %d is wanted", page, len(found), info, n)
	}
	return found[n][1]
}

// findNATSCLI returns the path of the nats client, or skips the test.
func findNATSCLI(t testing.TB) string {
	t.Helper()
	path, err := exec.LookPath(cmp.Or(os.Getenv("PENSTOCK_NATS_CLI"), "nats"))
	if err != nil {
		skipMissingDependency(t, "nats", "the nats command line client is not on PATH, and $PENSTOCK_NATS_CLI does not name it")
	}
	path, err = filepath.Abs(path)
	requireNoError(t, err)
	return path
}

// shellEnv runs commands from the docs. It has a working directory, a PATH with
// penstock (and optionally nats), and a running engine.
type shellEnv struct {
	t    testing.TB
	dir  string
	env  []string
	conn *bus.Conn // connected as an administrator
}

func newShellEnv(t testing.TB, definitions string) *shellEnv {
	t.Helper()
	d := &shellEnv{t: t, dir: t.TempDir()}
	bin, data, folder := filepath.Join(d.dir, "bin"), filepath.Join(d.dir, "data"), filepath.Join(d.dir, "workflows")
	requireNoError(t, os.MkdirAll(bin, 0o755))
	requireNoError(t, os.MkdirAll(folder, 0o755))
	requireNoError(t, os.WriteFile(filepath.Join(folder, "checkout.yaml"), []byte(definitions), 0o644))
	requireNoError(t, os.Symlink(binaryPath(t), filepath.Join(bin, "penstock")))
	d.env = append(os.Environ(), "PATH="+bin+string(os.PathListSeparator)+os.Getenv("PATH"), "PENSTOCK_DATA="+data,
		"HOME="+d.dir, "XDG_CONFIG_HOME="+d.dir, "NATS_CONTEXT=", "NATS_URL=")

	running.Engine(t, engine.Options{Dir: data, Owned: true, Listen: "127.0.0.1:0", HTTP: "127.0.0.1:0", Workflows: []string{folder}})
	admin, err := bus.ReadCredential(filepath.Join(data, engine.AdminFile))
	requireNoError(t, err)
	d.conn, err = bus.Connect(t.Context(), admin)
	requireNoError(t, err)
	t.Cleanup(d.conn.Close)
	return d
}

// newShellEnvWithNATS is like newShellEnv, but adds the nats client to the PATH.
func newShellEnvWithNATS(t testing.TB, definitions string) *shellEnv {
	t.Helper()
	client := findNATSCLI(t)
	d := newShellEnv(t, definitions)
	requireNoError(t, os.Symlink(client, filepath.Join(d.dir, "bin", "nats")))
	return d
}

// command returns a bash command for script. It runs in its own process group, so
// that cancellation kills the whole pipeline.
func (d *shellEnv) command(ctx context.Context, script string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "bash", "-euo", "pipefail", "-c", script)
	cmd.Dir, cmd.Env = d.dir, d.env
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 10 * time.Second
	return cmd
}

// runScript runs script to completion and returns its combined output.
func (d *shellEnv) runScript(script string) string {
	d.t.Helper()
	ctx, cancel := context.WithTimeout(d.t.Context(), time.Minute)
	defer cancel()
	out, err := d.command(ctx, script).CombinedOutput()
	if err != nil {
		d.t.Fatalf("%s\n%v\n%s", script, err, out)
	}
	return string(out)
}

// startScript runs script in the background until the test ends, and returns its
// output lines.
func (d *shellEnv) startScript(script string) <-chan string {
	d.t.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	cmd := d.command(ctx, script)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.StdoutPipe()
	requireNoError(d.t, err)
	requireNoError(d.t, cmd.Start())
	lines := make(chan string, 1000)
	read := make(chan struct{})
	go func() {
		defer close(read)
		defer close(lines)
		for s := bufio.NewScanner(out); s.Scan(); {
			lines <- s.Text()
		}
	}()
	d.t.Cleanup(func() {
		cancel()
		<-read
		_ = cmd.Wait() // ignore the error, because the script was killed
		if d.t.Failed() {
			d.t.Logf("%s\n%s", script, stderr.String())
		}
	})
	return lines
}

// writeSampleEvent saves the sample CloudEvent from docs/events.md in the working
// directory, with an ID derived from n.
func (d *shellEnv) writeSampleEvent(n int) {
	d.t.Helper()
	text := docsSnippet(d.t, "events.md", "json event", 0)
	if n > 0 {
		text = strings.ReplaceAll(text, "merge-1042", fmt.Sprintf("merge-1042-%d", n))
	}
	requireNoError(d.t, os.WriteFile(filepath.Join(d.dir, "event.json"), []byte(text), 0o644))
}

// publishUntil repeatedly publishes the sample event with the documented command
// until wanted accepts one of the listener's lines. It has to repeat because there
// is no way to tell when the listener has subscribed.
func (d *shellEnv) publishUntil(lines <-chan string, wanted func(line string) bool) {
	d.t.Helper()
	publish := docsSnippet(d.t, "events.md", "sh nats", 1)
	deadline := time.After(time.Minute)
	for n := 0; ; n++ {
		d.writeSampleEvent(n)
		if out := d.runScript(publish); !strings.Contains(out, "Stored in Stream: PENSTOCK_INGRESS_default") {
			d.t.Fatalf("%s says %s", publish, out)
		}
		again := time.After(2 * time.Second)
		for waiting := true; waiting; {
			select {
			case line, ok := <-lines:
				if !ok {
					d.t.Fatal("the listener has ended")
				}
				if wanted(line) {
					return
				}
			case <-again:
				waiting = false
			case <-deadline:
				d.t.Fatal("nothing of what was wanted was heard")
			}
		}
	}
}

func TestNATSCLI_PublishesTriggerAndReceivesNotification(t *testing.T) {
	t.Parallel()
	d := newShellEnvWithNATS(t, docsSnippet(t, "events.md", "yaml", 0))
	d.runScript(docsSnippet(t, "events.md", "sh nats", 0)) // creates the publisher's credential
	heard := d.startScript(docsSnippet(t, "events.md", "sh nats", 2))
	var notice *events.Happening
	d.publishUntil(heard, func(line string) bool {
		if !strings.HasPrefix(line, "{") {
			return false
		}
		e, err := events.Parse(nil, []byte(line))
		requireNoError(t, err)
		if e.Type != events.Notification {
			t.Fatalf("heard %s, asked for notifications", e.Type)
		}
		notice, err = events.DecodeHappening(e)
		requireNoError(t, err)
		return true
	})
	if notice.Workflow != "checkout" || notice.State != "approve" || notice.Title != "checkout 1f2e3d4" || notice.Content == "" {
		t.Errorf("the notification is about something else: %+v", notice)
	}
	d.assertEventsDocumented()
}

func TestBotsPage_ShellBotApprovesAndReportsErrors(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("jq"); err != nil {
		skipMissingDependency(t, "jq", "jq is not on PATH")
	}
	d := newShellEnvWithNATS(t, docsSnippet(t, "events.md", "yaml", 0))
	d.runScript(docsSnippet(t, "events.md", "sh nats", 0))
	d.runScript("penstock auth user add releases-bot --out bot.json; penstock auth user add marta --out marta.json; penstock auth user add ana --out ana.json")
	var said []string
	d.publishUntil(d.startScript(docsSnippet(t, "bots-reference.md", "sh bot", 0)), func(line string) bool {
		said = append(said, line)
		return strings.HasSuffix(line, ": Succeeded")
	})
	if !slices.Contains(said, "applied") {
		t.Errorf("the bot says %q", said)
	}

	// The engine returns the errors that the page documents.
	var list events.RunList
	_, err := d.conn.Request(t.Context(), events.VerbList, events.ListRuns{Status: "done"}, &list)
	requireNoError(t, err)
	request := fmt.Sprintf(`{"id":"late","run":%q,"decision":"approved","content":"sha256:00"}`, list.Runs[0].ID)
	out := d.runScript("nats --context ./ana.json request --raw penstock.api.u.ana.run.decide '" + request + "'")
	if !strings.Contains(out, "has already ended (it succeeded)") || !strings.Contains(out, `"code":"conflict"`) {
		t.Errorf("a decision on a finished run: %s", out)
	}
	d.assertEventsDocumented()
}

func TestBotsPage_HTTPBotApproves(t *testing.T) {
	t.Parallel()
	for _, program := range []string{"curl", "jq"} {
		if _, err := exec.LookPath(program); err != nil {
			skipMissingDependency(t, program, program+" is not on PATH")
		}
	}
	d := newShellEnv(t, docsSnippet(t, "events.md", "yaml", 0))
	d.runScript("penstock auth user add marta --out marta.json; penstock run checkout --input commit=" + strings.Repeat("1f", 20))
	fromTheStart := strings.Replace(docsSnippet(t, "bots-reference.md", "sh curl bot", 0), "types=approval.requested", "types=approval.requested&after=0", 1)
	lines := d.startScript(fromTheStart)
	if first, second := <-lines, <-lines; first != "checkout 1f1f1f1 waits in approve" || second != "applied" {
		t.Errorf("the bot says %q, %q", first, second)
	}
}

func TestEventsPage_PublisherCanOnlyPublish(t *testing.T) {
	t.Parallel()
	d := newShellEnvWithNATS(t, docsSnippet(t, "events.md", "yaml", 0))
	d.runScript(docsSnippet(t, "events.md", "sh nats", 0))
	d.writeSampleEvent(0)
	for name, script := range map[string]string{
		"another's source":    "nats --context ./git.json publish --force-stdin penstock.ev.default.other.x < event.json",
		"what is emitted":     "nats --context ./git.json --timeout 2s subscribe --count 1 'penstock.live.>'",
		"a person's decision": "nats --context ./git.json publish penstock.api.u.marta.run.decide '{}'",
	} {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		out, err := d.command(ctx, script).CombinedOutput()
		cancel()
		if err == nil || !strings.Contains(strings.ToLower(string(out)), "permissions violation") {
			t.Errorf("%s: %v, %s", name, err, out)
		}
	}
}

// assertEventsDocumented checks every emitted event against docs/events.md. Each
// type must have a row that names all of its data fields, except those common to all
// run events.
func (d *shellEnv) assertEventsDocumented() {
	d.t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "docs", "events.md"))
	requireNoError(d.t, err)
	var page events.EventPage
	_, err = d.conn.Request(d.t.Context(), events.VerbEvents, events.ReadEvents{Limit: 500}, &page)
	requireNoError(d.t, err)
	if len(page.Events) == 0 {
		d.t.Fatal("there are no events")
	}
	for _, e := range page.Events {
		_, row, _ := strings.Cut(string(text), "\n| `"+events.ShortType(e.Type)+"` |")
		row, _, _ = strings.Cut(row, "\n")
		fields := map[string]any{}
		requireNoError(d.t, json.Unmarshal(e.Data, &fields))
		for name := range fields {
			if !strings.Contains(row+"`run` `workflow` `title` `record`", "`"+name+"`") {
				d.t.Errorf("%s has a field %s that its row in docs/events.md does not name: %s", e.Type, name, e.Data)
			}
		}
	}
}
