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

// walkthrough is the state of one run of the demo. As in a test, the first failed
// step aborts it, so steps call abortOnError instead of returning errors.
type walkthrough struct {
	options Options
	dirLayout
	narrator   *narrator
	procs      *processManager
	start      time.Time
	inputLines <-chan string

	commits       []commit
	conns         []*bus.Conn
	userConns     map[string]*bus.Conn // connections by principal name, including the chat bot and the commit publisher
	feed          *eventFeed
	feedDone      sync.WaitGroup
	client        *loadClient
	productionURL string

	runs   []string // IDs of the started runs, in order
	totals summary
}

// summary holds the totals shown at the end of the demo.
type summary struct {
	requests, failed, repeated, kills int
	lastRun                           string // the run whose audit trail is shown
}

// stepFailure is the panic value of a failed step.
type stepFailure struct{ error }

// abortOnError aborts the demo if err is not nil.
func abortOnError(err error) {
	if err != nil {
		panic(stepFailure{err})
	}
}

// must returns value, or aborts the demo if err is not nil.
func must[T any](value T, err error) T {
	abortOnError(err)
	return value
}

// catchFailure calls steps and returns the error that aborted them, if any.
func catchFailure(steps func()) (err error) {
	defer func() {
		switch end := recover().(type) {
		case nil:
		case stepFailure:
			err = end.error
		default:
			panic(end)
		}
	}()
	steps()
	return nil
}

// runChapters runs all chapters of the demo in order.
func (s *walkthrough) runChapters(ctx context.Context) error {
	err := catchFailure(func() {
		for _, chapter := range []func(context.Context){
			s.setUp, s.runFirstCommit, s.approveFirstCommit, s.deploySecondVersion, s.stopFailingCommit, s.rollBackUnhealthyCommit, s.rollBackSlowCanary, s.killEngineDuringRun,
			s.rollBackBadVersion, s.deliverLateEvent, s.showSummary,
		} {
			chapter(ctx)
		}
	})
	if err != nil && ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return err
}

// verifyClaim prints a statement of the narration as a passed check if ok is true,
// and aborts the demo otherwise.
func (s *walkthrough) verifyClaim(ok bool, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	if !ok {
		abortOnError(fmt.Errorf("check failed: %s", text))
	}
	s.narrator.printPassedCheck(text)
}

// verifyNoFailedRequests is like verifyClaim, for the claim that the client sent
// requests and none failed.
func (s *walkthrough) verifyNoFailedRequests(c requestCounts, format string, args ...any) {
	if c.failed > 0 || c.sent == 0 {
		abortOnError(fmt.Errorf("%d of %d requests to production failed: %s", c.failed, c.sent, c.lastError))
	}
	s.verifyClaim(true, format, args...)
}

// setUp creates the repository and starts the server and worker.
func (s *walkthrough) setUp(ctx context.Context) {
	n := s.narrator
	n.printHeading("Setup: a service, a server and workers")
	n.printStep("all files are in "+s.dir, "")
	for _, dir := range []string{s.logDir(), s.dataDir(), s.targetsDir(), s.workDir()} {
		abortOnError(os.MkdirAll(dir, 0o700))
	}
	copyFiles("files/workflows", s.workflowsDir())
	n.setActivity("creating a Git repository and starting the server")
	s.commits = createRepository(ctx, s.repositoryDir())
	abortOnError(s.procs.startServer(ctx))
	n.printStep(fmt.Sprintf("ana has written %d commits of a small HTTP service", len(s.commits)), "git -C "+s.repositoryDir()+" log")
	s.connectParticipants(ctx)
	n.printStep(fmt.Sprintf("the server (process %d) and the workers (process %d) are running", s.procs.server.Process.Pid, s.procs.worker.Process.Pid), "penstock status")
	n.printStep("to watch in a browser, as marta (single-use link, expires in one minute):", "")
	n.printBlock(signInLink(ctx, s.userConns["marta"], "/"))
	if s.options.Terminal {
		n.printStep("to explore, in another terminal:", "")
		n.printBlock("export PENSTOCK_CREDENTIAL=" + s.credentialFile("marta"))
		if s.options.Command != "penstock" {
			n.printBlock("penstock() { " + s.options.Command + ` "$@"; }`)
		}
	}
}

// connectParticipants starts the worker, creates and connects the users, and starts
// the event feed.
func (s *walkthrough) connectParticipants(ctx context.Context) {
	s.procs.startWorker()
	admin := s.connect(ctx, s.procs.adminCredentialFile())
	s.userConns = map[string]*bus.Conn{}
	for name, kind := range map[string]string{"marta": bus.KindUser, "li": bus.KindUser, "ana": bus.KindUser, "bot": bus.KindUser, "git": bus.KindPublisher} {
		cred := mustRequest[bus.Credential](ctx, admin, events.VerbAuthAdd, events.AddPrincipal{Kind: kind, Name: name})
		abortOnError(cred.Write(s.credentialFile(name)))
		s.userConns[name] = s.connect(ctx, s.credentialFile(name))
	}
	s.feed = newEventFeed(s.narrateEvent)
	s.feedDone.Go(func() {
		if err := s.feed.follow(ctx, s.userConns["bot"]); err != nil && ctx.Err() == nil {
			s.procs.onUnexpectedExit(fmt.Errorf("the bot's event stream ended: %w", err))
		}
	})
}

// connect opens a bus connection that stays open until the demo ends.
func (s *walkthrough) connect(ctx context.Context, file string) *bus.Conn {
	ctx, cancel := context.WithTimeout(ctx, 15*time.Second)
	defer cancel()
	conn := must(bus.Connect(ctx, must(bus.ReadCredential(file))))
	s.conns = append(s.conns, conn)
	return conn
}

// mustRequest sends a request on conn and returns the result. It aborts the demo on
// error.
func mustRequest[T any](ctx context.Context, conn *bus.Conn, verb string, request any) (result T) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	_, err := conn.Request(ctx, verb, request, &result)
	abortOnError(err)
	return result
}

// signInLink returns a URL that signs conn's user in to the web console and opens
// page.
func signInLink(ctx context.Context, conn *bus.Conn, page string) string {
	u := must(url.Parse(mustRequest[events.SignInLink](ctx, conn, events.VerbSignInLink, nil).URL))
	if page != "/" {
		u.RawQuery = "to=" + page
	}
	return u.String()
}

// narrateEvent prints an event as it arrives and updates the status line.
func (s *walkthrough) narrateEvent(h decodedEvent) {
	switch h.event.Type {
	case events.TaskQueued, events.TaskStarted:
		s.narrator.setActivity(h.State + " of run " + h.Run)
	case events.StateEntered:
		if h.Kind != "" {
			s.narrator.setActivity(h.State + " of run " + h.Run)
		}
	case events.RunFinished, events.ApprovalRequested:
		s.narrator.setActivity("")
	}
	if what, more, ok := describeEvent(h); ok {
		s.narrator.printStep(what, more)
	}
}

// pushCommit narrates and publishes a commit's event, and returns the run that it
// starts.
func (s *walkthrough) pushCommit(ctx context.Context, c commit) string {
	s.narrator.printStep(fmt.Sprintf("ana pushes %.8s, %q; git publishes a CloudEvent", c.sha, c.subject), "penstock events follow --type 'event.*' --all")
	return s.publishCommit(ctx, c)
}

// publishCommit is pushCommit without narration.
func (s *walkthrough) publishCommit(ctx context.Context, c commit) string {
	e := newMergeEvent(c, s.repositoryDir())
	abortOnError(s.userConns["git"].Publish(ctx, e))
	s.narrator.setActivity("event processing")
	h := s.feed.await(ctx, "a run for commit "+c.sha, func(h decodedEvent) bool {
		return h.Cause != nil && h.Cause.ID == e.ID && slices.Contains([]string{events.EventMatched, events.EventIgnored, events.EventRefused}, h.event.Type)
	})
	if len(h.Runs) != 1 {
		abortOnError(fmt.Errorf("commit %s started %d runs: %v", c.sha, len(h.Runs), h.Reasons))
	}
	s.runs = append(s.runs, h.Runs[0])
	return h.Runs[0]
}

// fetchRun returns the current state of a run.
func (s *walkthrough) fetchRun(ctx context.Context, run string) events.RunView {
	return mustRequest[events.RunView](ctx, s.userConns["marta"], events.VerbGet, events.GetRun{Run: run})
}

// awaitApprovalRequest waits until the run requests approval. It aborts the demo if
// the run ends first.
func (s *walkthrough) awaitApprovalRequest(ctx context.Context, run string) {
	h := s.feed.await(ctx, "the approval of run "+run, matchRunEvent(run, "", events.ApprovalRequested, events.RunFinished))
	if h.event.Type == events.RunFinished {
		abortOnError(fmt.Errorf("run %s ended in %s before requesting approval: %s", run, h.State, h.Outcome))
	}
}

// awaitFinalState waits for the run to end and checks that it ended in state.
func (s *walkthrough) awaitFinalState(ctx context.Context, run, state string) events.RunView {
	h := s.feed.await(ctx, "the end of run "+run, matchRunEvent(run, "", events.RunFinished))
	if h.State != state {
		abortOnError(fmt.Errorf("run %s ended in %s, not in %s", run, h.State, state))
	}
	return s.fetchRun(ctx, run)
}

// fetchOpenApproval returns the run's open approval as the named user sees it. It
// aborts the demo if there is none.
func (s *walkthrough) fetchOpenApproval(ctx context.Context, name, run string) events.WaitReason {
	why := mustRequest[events.WhyView](ctx, s.userConns[name], events.VerbWhy, events.GetRun{Run: run})
	i := slices.IndexFunc(why.Waiting, func(w events.WaitReason) bool { return w.What == events.WaitApproval })
	if i < 0 {
		abortOnError(fmt.Errorf("run %s is not waiting for approval: %s", run, why.Short))
	}
	return why.Waiting[i]
}

// submitDecision submits the named user's decision on the run's open approval, bound
// to its current content.
func (s *walkthrough) submitDecision(ctx context.Context, name, run, decision, comment string) error {
	return catchFailure(func() {
		open := s.fetchOpenApproval(ctx, name, run)
		mustRequest[any](ctx, s.userConns[name], events.VerbDecide, events.Decide{ID: uuid.NewString(), Run: run, State: open.State, Decision: decision,
			Comment: comment, Content: open.Content, NotAfter: time.Now().Add(5 * time.Minute).UTC(), Via: "demo"})
	})
}

// approveAs approves the run as each of the named users.
func (s *walkthrough) approveAs(ctx context.Context, run string, names ...string) {
	for _, name := range names {
		if err := s.submitDecision(ctx, name, run, events.Approve, "looks good"); err != nil {
			abortOnError(fmt.Errorf("approve as %s: %w", name, err))
		}
		s.feed.await(ctx, "the approval by "+name, func(h decodedEvent) bool { return matchRunEvent(run, "", events.ApprovalDecided)(h) && h.By == name })
	}
}

// pushAndApprove pushes a commit, approves its run and returns the run's ID.
func (s *walkthrough) pushAndApprove(ctx context.Context, c commit) string {
	run := s.pushCommit(ctx, c)
	s.awaitApprovalRequest(ctx, run)
	s.approveAs(ctx, run, "marta", "li")
	return run
}

// newMergeEvent returns the change.merged CDEvent for a commit, wrapped in a
// CloudEvent.
func newMergeEvent(c commit, repository string) *events.Event {
	const kind = "dev.cdevents.change.merged.0.2.0"
	id, now := uuid.NewString(), time.Now().UTC()
	e := &events.Event{ID: id, Source: "git/shop", Type: kind, Subject: c.sha, Time: now, DataContentType: "application/json"}
	e.Data = must(json.Marshal(map[string]any{
		"context": map[string]any{"version": "0.4.1", "id": id, "source": e.Source, "type": kind, "timestamp": now},
		"subject": map[string]any{"id": c.sha, "source": e.Source, "type": "change",
			"content": map[string]any{"repository": map[string]any{"id": "shop"}}},
		"customData": map[string]any{"branch": "main", "sha": c.sha, "subject": c.subject, "clone": repository},
	}))
	return e
}
