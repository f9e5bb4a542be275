package git

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/forgeapi"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

const (
	// requestTime is how long one that takes a deployment back is waited for.
	requestTime = 10 * time.Minute
	// patience is how long a forge may give no answer.
	patience = 10 * time.Minute
	// requestPause is the longest one between two looks at a request.
	requestPause = 30 * time.Second
)

// leftError says that a request is left as it is, for another worker to go on with.
type leftError struct{ why error }

func (e *leftError) Error() string { return e.why.Error() }

// byRequest reports whether a commit with a mark comes by a merge request.
func (x *change) byRequest(m mark) bool {
	return x.MergeRequest != nil && (m.Artifact != "" || x.MergeRequest.Undo != undoPush)
}

// bring brings values to the branch, by a push or a merge request. It gives what put does.
func (x *change) bring(ctx context.Context, m mark, to setter) (mark, error) {
	if !x.byRequest(m) {
		return x.put(ctx, m, to)
	}
	if before, done, err := x.begun(ctx, m); err != nil || done {
		return before, err
	}
	p, err := x.proposal(ctx, m, to)
	if err == nil {
		err = p.replace(ctx)
	}
	if err != nil {
		return m, err
	}
	return p.run(ctx)
}

// proposal is a merge request and its branch. The attempt gives the branch its name,
// so that any worker finds both again. Each look at them takes the step that is
// missing.
type proposal struct {
	*change
	requests forgeapi.MergeRequests
	mark     mark
	to       setter
	from     string // its branch
	number   int64  // 0 before it is found or opened
	looked   string // the tip of the target branch for which its branch is right
	made     string // the tip on which its branch was made
	pushed   string // the commit that was pushed to it
	armed    bool   // the forge will merge it by itself
	since    time.Time
	beside   []*gitsrc.Branch // the branches of requests
	fresh    bool             // all branches have just been fetched
	said     string           // the last that it was told to people
}

func (x *change) proposal(ctx context.Context, m mark, to setter) (*proposal, error) {
	requests, err := x.forge(ctx)
	sum := sha256.Sum256([]byte(strings.Join([]string{m.Installation, m.Task, m.Reverts}, "\n")))
	return &proposal{change: x, requests: requests, mark: m, to: to, since: x.since(), from: fmt.Sprintf("%s%x", x.folder(), sum[:6])}, err
}

// folder holds the branches of the environment's requests.
func (x *change) folder() string { return "penstock/" + events.Token(x.request.Environment) + "/" }

// run returns when the request is merged, or nothing of it is left.
func (p *proposal) run(ctx context.Context) (mark, error) {
	p.request.Job.Rest()
	for pause, good := 100*time.Millisecond, time.Now(); ; pause = min(pause*3/2, requestPause) {
		done, err := p.look(ctx)
		busy, _ := errors.AsType[*forgeapi.Busy](err)
		switch {
		case done:
			return p.mark, err
		case ctx.Err() != nil:
			return p.end(ctx, context.Cause(ctx))
		case err == nil:
			good = time.Now()
		case p.final(err), time.Since(good) > patience && (busy == nil || busy.After == 0):
			return p.end(ctx, hinted(err))
		default:
			p.tell(err.Error())
		}
		wait := pause
		if busy != nil {
			wait = max(wait, busy.After)
		}
		repeat.Pause(ctx, wait)
	}
}

// final reports whether an error stays.
func (p *proposal) final(err error) bool {
	if e, ok := errors.AsType[*events.TaskError](err); ok {
		return !e.Retryable
	}
	_, refused := errors.AsType[*forgeapi.Refused](err)
	_, failure := errors.AsType[*deploy.Failure](err)
	return refused || failure || p.number == 0 && forgeapi.StatusOf(err) == http.StatusUnauthorized
}

// hinted says what a token may lack: forges also hide what it may not see.
func hinted(err error) error {
	switch forgeapi.StatusOf(err) {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		return fmt.Errorf("%w; the token must be allowed to write merge requests of the repository", err)
	}
	return err
}

func (p *proposal) tell(text string) {
	if text != p.said {
		p.said = text
		p.change.to.Progress(text)
	}
}

// look takes the next step. It reports whether the request has come to its end, or
// none is needed.
func (p *proposal) look(ctx context.Context) (done bool, err error) {
	r, err := p.get(ctx)
	if err != nil {
		return false, err
	}
	if r != nil && r.State != forgeapi.Open {
		return true, p.ended(ctx, r)
	}
	if !p.fresh {
		if err := p.branch.Fetch(ctx); err != nil {
			return false, err
		}
	}
	again := r != nil && r.Outdated && p.made != p.branch.Tip
	if r == nil || again || p.looked != p.branch.Tip {
		if needless, err := p.commit(ctx, again); err != nil || needless {
			return false, cmp.Or(err, errNeedless)
		}
	}
	if r == nil {
		title, text, _ := strings.Cut(p.message(p.mark), "\n\n")
		if p.number, err = p.requests.Open(ctx, forgeapi.MergeRequest{Title: title, Text: described(text), From: p.from, Into: p.branch.Name}); err != nil {
			if p.number, _ = p.requests.Find(ctx, p.from, p.since); p.number == 0 { // else an answer was lost
				return false, err
			}
		}
		if r, err = p.requests.Get(ctx, p.number); err != nil {
			return false, err
		}
		p.change.to.Note("opened " + r.URL)
	}
	said := "waiting for " + r.URL + " to be merged"
	if p.MergeRequest.AutoMerge && !p.armed {
		p.armed, err = p.requests.MergeWhenReady(ctx, r)
		if _, busy := errors.AsType[*forgeapi.Busy](err); busy {
			return false, err
		}
		if err != nil {
			said += "; the forge does not do it yet: " + err.Error()
		}
	}
	p.tell(said)
	return false, nil
}

// errNeedless says that the values are on the target branch without the request.
var errNeedless error = &deploy.Failure{Code: "needless", Message: "the values are there already"}

// get gives the request as it is now; nil if there is none.
func (p *proposal) get(ctx context.Context) (r *forgeapi.MergeRequest, err error) {
	if p.number == 0 {
		p.number, err = p.requests.Find(ctx, p.from, p.since)
	}
	if err != nil || p.number == 0 {
		return nil, err
	}
	return p.requests.Get(ctx, p.number)
}

// commit makes the branch of the request right, on top of the target branch, where
// it is not, or again. It reports whether the values are there without it.
func (p *proposal) commit(ctx context.Context, again bool) (needless bool, err error) {
	files, err := p.edit(ctx, &p.mark, p.to)
	if err != nil || files == nil {
		return err == nil, err
	}
	head, err := p.head(ctx)
	if err != nil {
		return false, err
	}
	tip := ""
	if head != nil {
		tip = head.Tip
		m, err := p.markOf(ctx, head)
		if err != nil || m.Reverts == nothing {
			return false, cmp.Or[error](err, &deploy.Failure{Code: "worker_lost", Message: "an earlier worker did not begin the deployment in time", Retryable: true})
		}
		if hasFiles(ctx, head, files) && (m.Commit == "" || sameValues(m.Was, p.mark.Was)) && !again { // it is on top of the same file, or people have merged that
			p.looked = p.branch.Tip
			return false, nil
		}
	}
	commit, err := p.commitFiles(ctx, p.mark, files)
	if err == nil {
		err = p.branch.Put(ctx, p.from, tip, commit)
	}
	if err == nil {
		p.looked, p.made, p.pushed, p.armed = p.branch.Tip, p.branch.Tip, commit, false
	}
	return false, err
}

// hasFiles reports whether a branch has files with exactly this content.
func hasFiles(ctx context.Context, b *gitsrc.Branch, files map[string][]byte) bool {
	for name, want := range files {
		if is, err := b.File(ctx, name); err != nil || !bytes.Equal(is, want) {
			return false
		}
	}
	return true
}

// sameValues reports whether the trailers of a commit have the values. An empty value
// has no trailer.
func sameValues(trailers, values map[string]string) bool {
	for name, value := range values {
		if trailers[name] != value {
			return false
		}
	}
	return true
}

// head is the branch of the request; nil if there is none.
func (p *proposal) head(ctx context.Context) (*gitsrc.Branch, error) {
	if !p.fresh {
		var err error
		if p.beside, err = p.branch.Beside(ctx, p.folder()); err != nil {
			return nil, err
		}
	}
	p.fresh = false
	if i := slices.IndexFunc(p.beside, func(b *gitsrc.Branch) bool { return b.Name == p.from }); i >= 0 {
		return p.beside[i], nil
	}
	return nil, nil
}

// markOf reads the mark of a branch's newest commit.
func (x *change) markOf(ctx context.Context, b *gitsrc.Branch) (mark, error) {
	commits, messages, err := b.Messages(ctx, trailerEnvironment+": "+x.request.Environment, time.Now().AddDate(1, 0, 0))
	if err != nil || len(commits) == 0 {
		return mark{}, err
	}
	return parseMark(commits[0], messages[0]), nil
}

// described is a message as a forge shows it: the trailers stay as they are.
func described(text string) string {
	i := strings.Index(text, trailerEnvironment)
	return text[:max(i, 0)] + "```\n" + text[max(i, 0):] + "\n```"
}
