package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"net/url"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// story is one telling. Its steps are a script: the first one that fails ends
// all of it, as in a test. So steps return no errors; they call check.
type story struct {
	options Options
	layout
	narrator *narrator
	stand    *stand
	began    time.Time
	keyboard <-chan string

	commits   []commit
	conns     []*bus.Conn
	people    map[string]*bus.Conn // marta, li, ana, the chat bot, and git, which publishes commits
	feed      *feed
	following sync.WaitGroup
	customer  *customer
	url       string // of production

	runs  []string // that the story started, in order
	notes summary
}

// summary is what the table at the end says.
type summary struct {
	requests, failed, repeated, kills int
	last                              string // run whose trail is shown
}

// failed is what a step panics with.
type failed struct{ error }

// check ends the story where err is an error.
func check(err error) {
	if err != nil {
		panic(failed{err})
	}
}

// must gives a value, or ends the story where there is an error instead.
func must[T any](value T, err error) T {
	check(err)
	return value
}

// try does steps and gives the error that ended them.
func try(steps func()) (err error) {
	defer func() {
		switch end := recover().(type) {
		case nil:
		case failed:
			err = end.error
		default:
			panic(end)
		}
	}()
	steps()
	return nil
}

// tell tells the chapters.
func (s *story) tell(ctx context.Context) error {
	err := try(func() {
		for _, chapter := range []func(context.Context){
			s.setOut, s.commitArrives, s.peopleDecide, s.sideBySide, s.heldAtTheGate, s.rolledBack, s.tooSlow, s.engineKilled,
			s.rollBackBadVersion, s.deliverLateEvent, s.lookBack,
		} {
			chapter(ctx)
		}
	})
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// claim checks something that the story says.
func (s *story) claim(holds bool, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if !holds {
		check(fmt.Errorf("this does not hold: %s", text))
	}
	s.narrator.holds(text)
}

// answeredAll claims, of what a client saw, that no request failed.
func (s *story) answeredAll(c counts, format string, args ...any) {
	if c.failed > 0 || c.sent == 0 {
		check(fmt.Errorf("of %d requests to production %d failed: %s", c.sent, c.failed, c.trouble))
	}
	s.claim(true, format, args...)
}

// setOut prepares everything.
func (s *story) setOut(ctx context.Context) {
	n := s.narrator
	n.chapter("A service, a server and workers of its own")
	n.line("all files are in "+s.dir, "")
	for _, dir := range []string{s.logs(), s.data(), s.targets(), s.work()} {
		check(os.MkdirAll(dir, 0o700))
	}
	copyFiles("files/workflows", s.workflows())
	n.doingNow("creating a Git repository and starting the server")
	s.commits = makeRepository(ctx, s.repository())
	check(s.stand.startServer(ctx))
	n.line(fmt.Sprintf("ana has written %d commits of a small HTTP service", len(s.commits)), "git -C "+s.repository()+" log")
	s.enter(ctx)
	n.line(fmt.Sprintf("the server (process %d) and the workers (process %d) run", s.stand.server.Process.Pid, s.stand.worker.Process.Pid), "penstock status")
	n.line("to watch in a browser, as marta (this address works once, within a minute):", "")
	n.text(link(ctx, s.people["marta"], "/"))
	if s.options.Terminal {
		n.line("to explore, in another terminal:", "")
		n.text("export PENSTOCK_CREDENTIAL=" + s.credential("marta"))
		if s.options.Command != "penstock" {
			n.text("penstock() { " + s.options.Command + ` "$@"; }`)
		}
	}
}

// enter brings everybody onto the bus.
func (s *story) enter(ctx context.Context) {
	s.stand.startWorker()
	admin := s.connect(ctx, s.stand.admin())
	s.people = map[string]*bus.Conn{}
	for name, kind := range map[string]string{"marta": bus.KindUser, "li": bus.KindUser, "ana": bus.KindUser, "bot": bus.KindUser, "git": bus.KindPublisher} {
		cred := ask[bus.Credential](ctx, admin, events.VerbAuthAdd, events.AddPrincipal{Kind: kind, Name: name})
		check(cred.Write(s.credential(name)))
		s.people[name] = s.connect(ctx, s.credential(name))
	}
	s.feed = newFeed(s.live)
	s.following.Go(func() {
		if err := s.feed.follow(ctx, s.people["bot"]); err != nil && ctx.Err() == nil {
			s.stand.lost(fmt.Errorf("the bot heard nothing more: %w", err))
		}
	})
}

// connect opens the bus until the end of the story.
func (s *story) connect(ctx context.Context, file string) *bus.Conn {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	conn := must(bus.Connect(ctx, must(bus.ReadCredential(file))))
	s.conns = append(s.conns, conn)
	return conn
}

// ask sends a request as somebody and gives the result.
func ask[T any](ctx context.Context, who *bus.Conn, verb string, request any) (result T) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	_, err := who.Request(ctx, verb, request, &result)
	check(err)
	return result
}

// link is an address that signs somebody in to the web console, at a page.
func link(ctx context.Context, who *bus.Conn, page string) string {
	u := must(url.Parse(ask[events.SignInLink](ctx, who, events.VerbSignInLink, nil).URL))
	if page != "/" {
		u.RawQuery = "to=" + page
	}
	return u.String()
}

// live tells of an event as it happens.
func (s *story) live(h happened) {
	switch h.event.Type {
	case events.TaskQueued, events.TaskStarted:
		s.narrator.doingNow(h.State + " of run " + h.Run)
	case events.StateEntered:
		if h.Kind != "" {
			s.narrator.doingNow(h.State + " of run " + h.Run)
		}
	case events.RunFinished, events.ApprovalRequested:
		s.narrator.doingNow("")
	}
	if what, more, ok := telling(h); ok {
		s.narrator.line(what, more)
	}
}

// push publishes the event of a commit and gives the run that it starts.
func (s *story) push(ctx context.Context, c commit) string {
	s.narrator.line(fmt.Sprintf("ana pushes %.8s, %q; git publishes a CloudEvent", c.sha, c.subject), "penstock events follow --type 'event.*' --all")
	return s.publish(ctx, c)
}

// publish is push without narration.
func (s *story) publish(ctx context.Context, c commit) string {
	e := merged(c, s.repository())
	check(s.people["git"].Publish(ctx, e))
	s.narrator.doingNow("the event")
	h := s.feed.await(ctx, "a run for commit "+c.sha, func(h happened) bool {
		return h.Cause != nil && h.Cause.ID == e.ID && slices.Contains([]string{events.EventMatched, events.EventIgnored, events.EventRefused}, h.event.Type)
	})
	if len(h.Runs) != 1 {
		check(fmt.Errorf("commit %s started %d runs: %v", c.sha, len(h.Runs), h.Reasons))
	}
	s.runs = append(s.runs, h.Runs[0])
	return h.Runs[0]
}

// get is the run as it stands.
func (s *story) get(ctx context.Context, run string) events.RunView {
	return ask[events.RunView](ctx, s.people["marta"], events.VerbGet, events.GetRun{Run: run})
}

// waits waits until the run waits for people. A run that ends before is an error.
func (s *story) waits(ctx context.Context, run string) {
	h := s.feed.await(ctx, "the approval of run "+run, of(run, "", events.ApprovalRequested, events.RunFinished))
	if h.event.Type == events.RunFinished {
		check(fmt.Errorf("run %s ended in %s before anybody could approve it: %s", run, h.State, h.Outcome))
	}
}

// ended waits for the end of the run and checks that it ended as it should.
func (s *story) ended(ctx context.Context, run, state string) events.RunView {
	h := s.feed.await(ctx, "the end of run "+run, of(run, "", events.RunFinished))
	if h.State != state {
		check(fmt.Errorf("run %s ended in %s, not in %s", run, h.State, state))
	}
	return s.get(ctx, run)
}

// decide decides, as somebody, on what the run waits for now, bound to exactly that.
func (s *story) decide(ctx context.Context, name, run, decision, comment string) error {
	why := ask[events.WhyView](ctx, s.people[name], events.VerbWhy, events.GetRun{Run: run})
	i := slices.IndexFunc(why.Waiting, func(w events.WaitReason) bool { return w.What == "approval" })
	if i < 0 {
		return fmt.Errorf("run %s waits for no approval: %s", run, why.Short)
	}
	return try(func() {
		ask[any](ctx, s.people[name], events.VerbDecide, events.Decide{ID: uuid.NewString(), Run: run, State: why.Waiting[i].State, Decision: decision,
			Comment: comment, Content: why.Waiting[i].Content, NotAfter: time.Now().Add(5 * time.Minute).UTC(), Via: "demo"})
	})
}

// approve has somebody approve.
func (s *story) approve(ctx context.Context, run string, names ...string) {
	for _, name := range names {
		if err := s.decide(ctx, name, run, events.Approve, "looks good"); err != nil {
			check(fmt.Errorf("approval of %s: %w", name, err))
		}
		s.feed.await(ctx, "the approval of "+name, func(h happened) bool { return of(run, "", events.ApprovalDecided)(h) && h.By == name })
	}
}

// release takes a commit to the approval and has it approved.
func (s *story) release(ctx context.Context, c commit) string {
	run := s.push(ctx, c)
	s.waits(ctx, run)
	s.approve(ctx, run, "marta", "li")
	return run
}

// merged is the event of a commit: a CDEvent in a CloudEvent.
func merged(c commit, repository string) *events.Event {
	const kind = "dev.cdevents.change.merged.0.2.0"
	id, now := uuid.NewString(), time.Now().UTC()
	e := &events.Event{ID: id, Source: "git/shop", Type: kind, Subject: c.sha, Time: now, DataContentType: "application/json"}
	e.Data = must(json.Marshal(map[string]any{
		"context": map[string]any{"version": "0.4.1", "id": id, "source": e.Source, "type": kind, "timestamp": now},
		"subject": map[string]any{"id": c.sha, "source": e.Source, "type": "change",
			"content": map[string]any{"repository": map[string]any{"id": "shop"}}},
		"customData": map[string]any{"sha": c.sha, "subject": c.subject, "clone": repository},
	}))
	return e
}
