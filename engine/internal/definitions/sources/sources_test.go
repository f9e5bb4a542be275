package sources_test

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// testEngine is a real engine that tests query as an administrator.
type testEngine struct {
	*testing.T
	o       engine.Options
	admin   *nats.Conn
	cursors map[string]uint64 // cursor of the last awaited event, by type
	info    events.ServerInfo
	stop    func()
}

// waitTimeout is generous enough for a busy machine.
const waitTimeout = time.Minute

func startEngine(t *testing.T, o engine.Options) *testEngine {
	t.Helper()
	if o.Dir == "" {
		o.Dir = t.TempDir()
	}
	if o.HTTP == "" {
		o.HTTP = "none"
	}
	o.Listen, o.Sync, o.Owned = "127.0.0.1:0", "lazy", true
	s := &testEngine{T: t, o: o, cursors: map[string]uint64{}}
	t.Cleanup(func() { s.stop() })
	s.run()
	return s
}

func (s *testEngine) run() {
	s.Helper()
	e, err := engine.New(s.o)
	if err != nil {
		s.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- e.Run(ctx) }()
	var once bool
	s.stop = func() {
		if once {
			return
		}
		once = true
		cancel()
		if err := <-ended; err != nil {
			s.Error(err)
		}
	}
	select {
	case <-e.Ready():
	case err := <-ended:
		once = true
		s.Fatal(err)
	case <-time.After(waitTimeout):
		s.Fatal("the engine does not get ready")
	}
	s.info = e.Info()
	c, err := bus.ReadCredential(filepath.Join(s.o.Dir, engine.AdminFile))
	if err != nil {
		s.Fatal(err)
	}
	if s.admin, err = nats.Connect(c.URL, nats.UserInfo(c.User, c.Password), nats.CustomInboxPrefix(c.InboxPrefix)); err != nil {
		s.Fatal(err)
	}
	s.Cleanup(s.admin.Close)
}

// restart restarts the engine with its stored data.
func (s *testEngine) restart() {
	s.Helper()
	s.stop()
	s.admin.Close()
	s.run()
}

func adminRequest[T any](s *testEngine, verb string, request any) (out T) {
	s.Helper()
	p, err := json.Marshal(request)
	if err != nil {
		s.Fatal(err)
	}
	m, err := s.admin.Request(events.AdminSubject("admin", verb), p, waitTimeout)
	if err != nil {
		s.Fatal(err)
	}
	var a events.Answer
	if err := json.Unmarshal(m.Data, &a); err != nil || a.Status != events.StatusApplied {
		s.Fatalf("%s: %s %v", verb, m.Data, err)
	}
	if err := json.Unmarshal(a.Result, &out); err != nil {
		s.Fatal(err)
	}
	return out
}

// waitForEvent waits for the next event of a type that has not been awaited yet.
func (s *testEngine) waitForEvent(typ string) *events.Happening {
	s.Helper()
	for end := time.Now().Add(waitTimeout); time.Now().Before(end); {
		page := adminRequest[events.EventPage](s, events.VerbEvents, events.ReadEvents{After: s.cursors[typ], Types: []string{typ}, Limit: 1, Wait: 5000})
		s.cursors[typ] = page.Next
		if len(page.Events) == 0 {
			continue
		}
		h, err := events.DecodeHappening(&page.Events[0])
		if err != nil {
			s.Fatal(err)
		}
		return h
	}
	s.Fatalf("nobody told %s", typ)
	return nil
}

// countEvents counts all events of a type.
func (s *testEngine) countEvents(typ string) int {
	s.Helper()
	n, after := 0, uint64(0)
	for {
		page := adminRequest[events.EventPage](s, events.VerbEvents, events.ReadEvents{After: after, Types: []string{typ}, Limit: 500})
		n += len(page.Events)
		if page.Next == after {
			return n
		}
		after = page.Next
	}
}

func (s *testEngine) definitions() []events.Definition {
	s.Helper()
	return adminRequest[events.Definitions](s, events.VerbDefinitions, nil).Definitions
}

func (s *testEngine) definitionNames() string {
	s.Helper()
	var names []string
	for _, d := range s.definitions() {
		names = append(names, d.Name)
	}
	slices.Sort(names)
	return strings.Join(names, " ")
}

func (s *testEngine) assertEqual(what, got, want string) {
	s.Helper()
	if got != want {
		s.Errorf("%s: got %q, want %q", what, got, want)
	}
}

// workflow returns a no-op workflow. Changing text changes its digest.
func workflow(name, text string) string {
	return fmt.Sprintf("apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: %s, description: %q}\nspec:\n  initial: z\n  states:\n    z: {final: succeeded}\n", name, text)
}

func writeFile(t *testing.T, dir, name, text string) {
	t.Helper()
	if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestFolder_OwnsItsDefinitions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	writeFile(t, dir, "one.yaml", workflow("one", ""))
	writeFile(t, dir, "two.yaml", workflow("two", ""))
	s := startEngine(t, engine.Options{Workflows: []string{dir}})
	s.assertEqual("at the start", s.definitionNames(), "one two")
	if d := s.definitions()[0]; d.Source != "folder:"+dir || d.File != filepath.ToSlash(dir)+"/one.yaml" {
		t.Errorf("it came from %+v", d)
	}
	s.waitForEvent(events.DefinitionApplied)
	adminRequest[events.Applied](s, events.VerbApply, events.Apply{ID: "1", Source: "by hand", Files: []events.SourceFile{{Name: "x.yaml", Content: workflow("three", "")}}})
	s.waitForEvent(events.DefinitionApplied)

	writeFile(t, dir, "one.yaml", workflow("one", "changed"))
	s.assertEqual("what was changed", eventDefinitions(s.waitForEvent(events.DefinitionApplied)), "Workflow/one")
	if err := os.Remove(filepath.Join(dir, "two.yaml")); err != nil {
		t.Fatal(err)
	}
	s.assertEqual("what was removed", eventDefinitions(s.waitForEvent(events.DefinitionRemoved)), "Workflow/two")
	s.assertEqual("afterwards", s.definitionNames(), "one three")

	// Files deleted while the engine is down are detected at the next start.
	s.stop()
	writeFile(t, dir, "four.yaml", workflow("four", ""))
	if err := os.Remove(filepath.Join(dir, "one.yaml")); err != nil {
		t.Fatal(err)
	}
	s.restart()
	s.assertEqual("what was removed meanwhile", eventDefinitions(s.waitForEvent(events.DefinitionRemoved)), "Workflow/one")
	s.assertEqual("after a restart", s.definitionNames(), "four three")
}

// eventDefinitions lists the definitions in an event, without their digests.
func eventDefinitions(h *events.Happening) string {
	var names []string
	for _, d := range h.Definitions {
		name, _, _ := strings.Cut(d, " ")
		names = append(names, name)
	}
	return strings.Join(names, " ")
}

func TestFolder_ReportsErrorAndRecoveryOnce(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	good := workflow("one", "")
	writeFile(t, dir, "one.yaml", good)
	writeFile(t, dir, "two.yaml", workflow("two", ""))
	s := startEngine(t, engine.Options{Workflows: []string{dir}})
	writeFile(t, dir, "one.yaml", good[:len(good)-30])
	if h := s.waitForEvent(events.DefinitionRefused); h.By != "folder:"+dir || len(h.Reasons) == 0 {
		t.Errorf("told %+v", h)
	}
	s.assertEqual("while one is half written", s.definitionNames(), "one two")
	s.restart()
	if src := s.sources()[0]; src.Problems == 0 || src.Error != "" {
		t.Errorf("the source is %+v", src)
	}
	writeFile(t, dir, "one.yaml", good)
	s.waitForEvent(events.DefinitionRecovered)
	if n := s.countEvents(events.DefinitionRefused); n != 1 {
		t.Errorf("it was told %d times", n)
	}
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	s.waitForEvent(events.DefinitionUnreachable)
	if src := s.sources()[0]; src.Error == "" || src.Since == nil {
		t.Errorf("the source is %+v", src)
	}
	if err := os.Rename(dir+".away", dir); err != nil {
		t.Fatal(err)
	}
	s.waitForEvent(events.DefinitionRecovered)
	s.assertEqual("in the end", s.definitionNames(), "one two")
}

func (s *testEngine) sources() []events.DefinitionSource {
	s.Helper()
	return adminRequest[events.ServerInfo](s, events.VerbServer, nil).Sources
}
