package gitsrc

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/gitclient"
)

// git runs git in one checkout.
type git struct {
	dir        string
	repository string
	note       io.Writer
	client     *gitclient.Client
	author     []string // variables that name the author of commits
	refs       refs     // of the repository, as begin has found them
	// fetched has the results of fetching deployed commits, by object name.
	fetched map[string]fetchResult
}

// fetchResult is the commit that an object name resolved to, or why it did not.
type fetchResult struct {
	commit string
	err    error
}

// refs are the objects by ref that a repository has, and its own branch.
type refs struct {
	at   map[string]string
	main string
}

// begin makes an empty repository, and asks the other one for refs. The pattern of one
// may end with *.
func (g *git) begin(ctx context.Context, patterns ...string) error {
	if err := os.MkdirAll(g.dir, 0o700); err != nil {
		return &Error{Code: CodeCloneFailed, Message: fmt.Sprintf("cannot create a directory for the checkout: %v", err), Retryable: true}
	}
	g.client = gitclient.New(ctx, g.repository, "file:https:http:ssh")
	if err := g.init(ctx, ""); err != nil {
		return err
	}
	out, err := g.run(ctx, append([]string{"ls-remote", "--quiet", "--symref", "--", "origin", "HEAD"}, patterns...)...)
	if err != nil {
		return g.failed(err)
	}
	g.refs.at = map[string]string{}
	object := ""
	for line := range strings.Lines(out) {
		is, ref, _ := strings.Cut(strings.TrimSpace(line), "\t")
		if branch, ok := strings.CutPrefix(is, "ref: "+heads); ok {
			g.refs.main = branch
			continue
		}
		g.refs.at[ref], object = is, is
	}
	if len(object) != 64 {
		return nil
	}
	if err := os.RemoveAll(filepath.Join(g.dir, ".git")); err != nil {
		return &Error{Code: CodeCloneFailed, Message: err.Error(), Retryable: true}
	}
	return g.init(ctx, object)
}

// init makes an empty repository for objects that are named like one; by default with
// 40 digits. The URL is not written to it.
func (g *git) init(ctx context.Context, object string) error {
	format := "sha1"
	if len(object) == 64 {
		format = "sha256"
	}
	_, err := g.runIn(ctx, os.TempDir(), "init", "--quiet", "--template=", "--object-format="+format, "--", g.dir)
	return g.failed(err)
}

func (g *git) run(ctx context.Context, args ...string) (stdout string, err error) {
	return g.runIn(ctx, g.dir, args...)
}

// runIn runs git without fetching objects by itself: in a repository whose
// history is cut off each such fetch would begin another one. Commands
// that need files may, because these are always there.
func (g *git) runIn(ctx context.Context, dir string, args ...string) (string, error) {
	env := g.author
	if !slices.Contains([]string{"checkout", "ls-tree", "cat-file"}, args[0]) {
		env = append(slices.Clip(env), "GIT_NO_LAZY_FETCH=1")
	}
	var stdout bytes.Buffer
	err := g.client.Run(ctx, gitclient.Command{Args: args, Dir: dir, Env: env, Stdout: &stdout})
	return stdout.String(), err
}

// failed turns the error of a git command into an *Error about the clone.
func (g *git) failed(err error) error {
	if unusable, ok := errors.AsType[*gitclient.UnusableError](err); ok {
		return &Error{Code: CodeGitMissing, Message: unusable.Error()}
	}
	if _, ok := errors.AsType[*gitclient.Error](err); !ok { // there is none, or the context has ended
		return err
	}
	return &Error{Code: CodeCloneFailed, Retryable: !permanent(err), Message: fmt.Sprintf("repository %s could not be fetched: %v", gitclient.Redact(g.repository), err)}
}

// permanent reports whether git's message tells that trying again cannot
// help. What is not known to be permanent may be the network.
func permanent(err error) bool {
	return gitclient.Says(err, "authentication failed", "could not read username", "could not read password",
		"terminal prompts disabled", "permission denied", "host key verification failed", "repository not found",
		"' not found", "does not appear to be a git repository", "dubious ownership", "returned error: 401",
		"returned error: 403", "returned error: 404", "' not allowed", "does not exist")
}

// missing reports whether a fetch failed because the server would not give
// that object, or not in that way, so that fetching everything may help.
func missing(err error) bool {
	return gitclient.Says(err, "not our ref", "couldn't find remote ref", "unadvertised object",
		"dumb http transport", "did not send all necessary objects", "no such remote ref")
}

// wholeHistory fetches all commits that the repository has, without old files.
// The depth is git's word for all: with it a repository that is shallow itself
// says where its history ends.
var wholeHistory = []string{"--filter=blob:none", "--depth=" + unlimitedDepth}

const unlimitedDepth = "2147483647"

// fetch gets commit (a full name) and gives the name of the commit itself,
// which differs when an annotated tag was named. Without history it comes
// alone; with it, its whole history comes without the old files.
func (g *git) fetch(ctx context.Context, commit string, history bool) (string, error) {
	depth := []string{"--depth=1"}
	if history {
		depth = wholeHistory
	}
	_, err := g.run(ctx, slices.Concat([]string{"fetch", "--quiet", "--no-tags"}, depth, []string{"--", "origin", commit})...)
	if missing(err) {
		_, err = g.run(ctx, slices.Concat([]string{"fetch", "--quiet"}, wholeHistory, []string{"--", "origin",
			"+refs/heads/*:refs/remotes/origin/*", "+refs/tags/*:refs/tags/*"})...)
	}
	if err != nil {
		return "", g.failed(err)
	}
	out, err := g.run(ctx, "rev-parse", "--verify", "--quiet", "--end-of-options", commit+"^{commit}")
	if err != nil && ctx.Err() != nil {
		return "", g.failed(err)
	}
	if err != nil {
		return "", g.noSuchCommit(commit)
	}
	return strings.TrimSpace(out), nil
}

// find gives the full name of what a commit, tag or branch names, with the ref that
// has the name; none for a commit.
func (g *git) find(name string) (object, ref string, err error) {
	if isFullName(name) {
		return strings.ToLower(name), "", nil
	}
	for _, ref := range []string{name, tags + name, heads + name} {
		if object := g.refs.at[ref]; object != "" && strings.HasPrefix(ref, "refs/") {
			return object, ref, nil
		}
	}
	return "", "", g.noSuchCommit(name)
}

func (g *git) noSuchCommit(name string) *Error {
	message := fmt.Sprintf("repository %s has no commit %s", gitclient.Redact(g.repository), name)
	if !isFullName(name) {
		message = fmt.Sprintf("repository %s has no tag or branch %s", gitclient.Redact(g.repository), name)
		if isHex(name) {
			message += "; give a commit by its full name of 40 digits"
		}
	}
	return &Error{Code: CodeNoSuchCommit, Message: message}
}
