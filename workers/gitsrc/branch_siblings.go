package gitsrc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/events/gitclient"
)

// Beside returns the current branches whose names start with folder, such as
// penstock/production/. Only the tip commit of each is fetched.
func (b *Branch) Beside(ctx context.Context, folder string) (list []*Branch, err error) {
	const local = "refs/remotes/beside/"
	g := *b.git
	if g.dir += "-beside"; b.siblings == nil { // a separate repository, because shallow commits would truncate b's history
		if err := g.init(ctx, b.Tip); err != nil {
			return nil, err
		}
		b.siblings = &g
	}
	// A shallow fetch fails if no ref matches, so fetch b as well.
	if _, err := b.siblings.run(ctx, "fetch", "--quiet", "--no-tags", "--prune", "--depth=1", "--filter=blob:none", "--", "origin",
		"+"+heads+b.Name+":refs/remotes/tip", "+"+heads+folder+"*:"+local+"*"); err != nil {
		return nil, b.git.cloneError(err)
	}
	out, err := b.siblings.run(ctx, "for-each-ref", "--format=%(objectname) %(refname)", local)
	for line := range strings.Lines(out) {
		if tip, ref, ok := strings.Cut(strings.TrimSpace(line), " "); ok {
			list = append(list, &Branch{Name: folder + strings.TrimPrefix(ref, local), Tip: tip, git: b.siblings})
		}
	}
	return list, b.git.cloneError(err)
}

// Put force-pushes a commit made by Commit to another branch, provided that the
// branch's tip still equals old. An empty old means that the branch must not exist,
// and an empty commit deletes the branch.
func (b *Branch) Put(ctx context.Context, branch, old, commit string) error {
	ref := heads + branch
	_, err := b.git.run(ctx, "push", "--quiet", "--no-follow-tags", "--recurse-submodules=no", "--force-with-lease="+ref+":"+old, "--", "origin", commit+":"+ref)
	return b.pushError(err, branch)
}

// pushError converts the error of a push to an *Error.
func (b *Branch) pushError(err error, branch string) error {
	gitErr, ok := errors.AsType[*gitclient.Error](err)
	if !ok {
		return err
	}
	where := b.describeBranch(branch)
	switch {
	case gitclient.Says(err, "(fetch first)", "(non-fast-forward)", "(stale info)", "cannot lock ref", "incorrect old value", "failed to update ref"):
		return &Error{Code: CodeOvertaken, Message: "someone else pushed to " + where, Retryable: true}
	case gitclient.Says(err, "[remote rejected]") || isPermanent(err):
		return &Error{Code: CodePushRefused, Message: fmt.Sprintf("%s rejected this worker's push: %s; give the worker's user push access, or use a merge request", where, remoteMessage(gitErr))}
	default:
		return &Error{Code: CodePushFailed, Message: fmt.Sprintf("cannot push the commit to %s: %v", where, err), Retryable: true}
	}
}

// describeBranch names a branch and its repository for use in messages.
func (b *Branch) describeBranch(branch string) string {
	return fmt.Sprintf("branch %s of repository %s", branch, gitclient.Redact(b.git.repository))
}

// remoteMessage returns the remote's explanation for a rejected push, without
// git's own output.
func remoteMessage(e *gitclient.Error) string {
	var lines []string
	for _, line := range e.Said {
		if text, ok := strings.CutPrefix(line, "remote:"); ok && strings.TrimSpace(text) != "" {
			lines = append(lines, strings.TrimSpace(text))
		}
	}
	return cmp.Or(strings.Join(lines, "; "), e.Error())
}
