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
	// revertMergeTimeout is how long to wait for the merge of a merge request that
	// reverts a deployment.
	revertMergeTimeout = 10 * time.Minute
	// providerOutageTimeout is how long the Git provider may be unavailable.
	providerOutageTimeout = 10 * time.Minute
	// maxRequestPollDelay is the longest delay between two polls of a merge request.
	maxRequestPollDelay = 30 * time.Second
)

// handoffError means that a merge request was left open for another worker to resume.
type handoffError struct{ why error }

func (e *handoffError) Error() string { return e.why.Error() }

// needsMergeRequest reports whether the commit described by m must go through a
// merge request instead of a direct push.
func (x *change) needsMergeRequest(m commitRecord) bool {
	return x.MergeRequest != nil && (m.Artifact != "" || x.MergeRequest.Undo != undoPush)
}

// applyValues sets values on the branch with a push or a merge request. It returns
// the same results as commitAndPush.
func (x *change) applyValues(ctx context.Context, m commitRecord, to setter) (commitRecord, error) {
	if !x.needsMergeRequest(m) {
		return x.commitAndPush(ctx, m, to)
	}
	if before, done, err := x.findAttemptCommit(ctx, m); err != nil || done {
		return before, err
	}
	p, err := x.newProposal(ctx, m, to)
	if err == nil {
		err = p.closeSuperseded(ctx)
	}
	if err != nil {
		return m, err
	}
	return p.run(ctx)
}

// proposal is a merge request and its source branch. The branch name is derived from
// the attempt, so any worker can find both again. Each call of reconcile takes the next
// missing step.
type proposal struct {
	*change
	requests        forgeapi.MergeRequests
	record          commitRecord
	to              setter
	sourceBranch    string // the branch to be merged into the target branch
	number          int64  // the merge request's number; 0 until it is found or opened
	checkedTip      string // the target branch's tip when sourceBranch was last validated
	baseTip         string // the target branch's tip when sourceBranch was created
	pushed          string // the commit pushed to sourceBranch
	autoMergeSet    bool   // the Git provider will merge the request automatically
	since           time.Time
	requestBranches []*gitsrc.Branch // the branches of the environment's merge requests
	fresh           bool             // all branches have just been fetched
	lastProgress    string           // the last progress line reported
}

func (x *change) newProposal(ctx context.Context, m commitRecord, to setter) (*proposal, error) {
	requests, err := x.mergeRequestAPI(ctx)
	sum := sha256.Sum256([]byte(strings.Join([]string{m.Installation, m.Task, m.Reverts}, "\n")))
	return &proposal{change: x, requests: requests, record: m, to: to, since: x.historyStart(), sourceBranch: fmt.Sprintf("%s%x", x.branchPrefix(), sum[:6])}, err
}

// branchPrefix returns the prefix of the environment's merge request branches.
func (x *change) branchPrefix() string {
	return "penstock/" + events.Token(x.request.Environment) + "/"
}

// run waits until the merge request is merged, or is closed and its branch deleted.
func (p *proposal) run(ctx context.Context) (commitRecord, error) {
	p.request.Job.Rest()
	for pause, good := 100*time.Millisecond, time.Now(); ; pause = min(pause*3/2, maxRequestPollDelay) {
		done, err := p.reconcile(ctx)
		busy, _ := errors.AsType[*forgeapi.Busy](err)
		switch {
		case done:
			return p.record, err
		case ctx.Err() != nil:
			return p.abort(ctx, context.Cause(ctx))
		case err == nil:
			good = time.Now()
		case p.isPermanent(err), time.Since(good) > providerOutageTimeout && (busy == nil || busy.After == 0):
			return p.abort(ctx, withTokenHint(err))
		default:
			p.reportProgress(err.Error())
		}
		wait := pause
		if busy != nil {
			wait = max(wait, busy.After)
		}
		repeat.Pause(ctx, wait)
	}
}

// isPermanent reports whether retrying cannot fix an error.
func (p *proposal) isPermanent(err error) bool {
	if e, ok := errors.AsType[*events.TaskError](err); ok {
		return !e.Retryable
	}
	_, refused := errors.AsType[*forgeapi.Refused](err)
	_, failure := errors.AsType[*deploy.Failure](err)
	return refused || failure || p.number == 0 && forgeapi.StatusOf(err) == http.StatusUnauthorized
}

// withTokenHint adds a hint about the token's permissions to an authorization error.
// A 404 also gets the hint, because Git providers hide resources that a token may
// not see.
func withTokenHint(err error) error {
	switch forgeapi.StatusOf(err) {
	case http.StatusUnauthorized, http.StatusForbidden, http.StatusNotFound:
		return fmt.Errorf("%w; the token needs write access to the repository's merge requests", err)
	}
	return err
}

func (p *proposal) reportProgress(text string) {
	if text != p.lastProgress {
		p.lastProgress = text
		p.change.to.Progress(text)
	}
}

// reconcile takes the next step toward merging the merge request. It reports whether
// the merge request is finished or no longer needed.
func (p *proposal) reconcile(ctx context.Context) (done bool, err error) {
	r, err := p.get(ctx)
	if err != nil {
		return false, err
	}
	if r != nil && r.State != forgeapi.Open {
		return true, p.handleClosed(ctx, r)
	}
	if !p.fresh {
		if err := p.branch.Fetch(ctx); err != nil {
			return false, err
		}
	}
	again := r != nil && r.Outdated && p.baseTip != p.branch.Tip
	if r == nil || again || p.checkedTip != p.branch.Tip {
		if needless, err := p.updateBranch(ctx, again); err != nil || needless {
			return false, cmp.Or(err, errAlreadyApplied)
		}
	}
	if r == nil {
		title, text, _ := strings.Cut(p.commitMessage(p.record), "\n\n")
		if p.number, err = p.requests.Open(ctx, forgeapi.MergeRequest{Title: title + " " + forgeapi.TitleTag(p.record.Installation), Text: requestDescription(text), From: p.sourceBranch, Into: p.branch.Name}); err != nil {
			if p.number, _ = p.requests.Find(ctx, p.sourceBranch, p.since); p.number == 0 { // Open may have succeeded and only lost its response
				return false, err
			}
		}
		if r, err = p.requests.Get(ctx, p.number); err != nil {
			return false, err
		}
		p.change.to.Note("opened " + r.URL)
	}
	said := "waiting for " + r.URL + " to be merged"
	if p.MergeRequest.AutoMerge && !p.autoMergeSet {
		p.autoMergeSet, err = p.requests.MergeWhenReady(ctx, r)
		if _, busy := errors.AsType[*forgeapi.Busy](err); busy {
			return false, err
		}
		if err != nil {
			said += "; auto-merge is not enabled yet: " + err.Error()
		}
	}
	p.reportProgress(said)
	return false, nil
}

// errAlreadyApplied means that the target branch already has the desired values, so
// no merge request is needed.
var errAlreadyApplied error = &deploy.Failure{Code: "needless", Message: "the values are already up to date"}

// get returns the current state of the merge request, or nil if there is none.
func (p *proposal) get(ctx context.Context) (r *forgeapi.MergeRequest, err error) {
	if p.number == 0 {
		p.number, err = p.requests.Find(ctx, p.sourceBranch, p.since)
	}
	if err != nil || p.number == 0 {
		return nil, err
	}
	return p.requests.Get(ctx, p.number)
}

// updateBranch recreates the source branch on top of the target branch if it is out of
// date, or if again is set. It reports whether the target branch already has the
// values.
func (p *proposal) updateBranch(ctx context.Context, again bool) (needless bool, err error) {
	files, err := p.editFiles(ctx, &p.record, p.to)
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
		m, err := p.tipRecord(ctx, head)
		if err != nil || m.Reverts == revertsNothing {
			return false, cmp.Or[error](err, &deploy.Failure{Code: "worker_lost", Message: "an earlier worker did not start the deployment in time", Retryable: true})
		}
		if hasFiles(ctx, head, files) && (m.Commit == "" || sameValues(m.Was, p.record.Was)) && !again { // the source branch is still current, or a user has updated it
			p.checkedTip = p.branch.Tip
			return false, nil
		}
	}
	commit, err := p.commitFiles(ctx, p.record, files)
	if err == nil {
		err = p.branch.Put(ctx, p.sourceBranch, tip, commit)
	}
	if err == nil {
		p.checkedTip, p.baseTip, p.pushed, p.autoMergeSet = p.branch.Tip, p.branch.Tip, commit, false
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

// sameValues reports whether the values from a commit's trailers match values. A
// missing trailer matches an empty value.
func sameValues(trailers, values map[string]string) bool {
	for name, value := range values {
		if trailers[name] != value {
			return false
		}
	}
	return true
}

// head returns the source branch, or nil if it does not exist.
func (p *proposal) head(ctx context.Context) (*gitsrc.Branch, error) {
	if !p.fresh {
		var err error
		if p.requestBranches, err = p.branch.Beside(ctx, p.branchPrefix()); err != nil {
			return nil, err
		}
	}
	p.fresh = false
	if i := slices.IndexFunc(p.requestBranches, func(b *gitsrc.Branch) bool { return b.Name == p.sourceBranch }); i >= 0 {
		return p.requestBranches[i], nil
	}
	return nil, nil
}

// tipRecord parses the commitRecord from the trailers of a branch's newest commit.
func (x *change) tipRecord(ctx context.Context, b *gitsrc.Branch) (commitRecord, error) {
	commits, messages, err := b.Messages(ctx, trailerEnvironment+": "+x.request.Environment, time.Now().AddDate(1, 0, 0))
	if err != nil || len(commits) == 0 {
		return commitRecord{}, err
	}
	return parseRecord(commits[0], messages[0]), nil
}

// requestDescription formats a commit message for a merge request, with the trailers in
// a code block to keep them intact.
func requestDescription(text string) string {
	i := strings.Index(text, trailerEnvironment)
	return text[:max(i, 0)] + "```\n" + text[max(i, 0):] + "\n```"
}
