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

// git runs Git commands in one local repository.
type git struct {
	dir        string
	repository string
	note       io.Writer
	client     *gitclient.Client
	authorEnv  []string // environment variables that set the commit author
	refs       refs     // the remote's refs, set by initAndListRefs
	// fetched has the results of fetching deployed commits, by object name.
	fetched map[string]fetchResult
}

// fetchResult holds the commit that an object name resolved to, or the error from
// resolving it.
type fetchResult struct {
	commit string
	err    error
}

// refs holds a repository's objects by ref name, and its default branch.
type refs struct {
	objects       map[string]string
	defaultBranch string
}

// initAndListRefs creates an empty repository and lists the remote's refs that
// match patterns. A pattern may end with *.
func (g *git) initAndListRefs(ctx context.Context, patterns ...string) error {
	if err := os.MkdirAll(g.dir, 0o700); err != nil {
		return &Error{Code: CodeCloneFailed, Message: fmt.Sprintf("cannot create a directory for the checkout: %v", err), Retryable: true}
	}
	g.client = gitclient.New(ctx, g.repository, "file:https:http:ssh")
	if err := g.init(ctx, ""); err != nil {
		return err
	}
	out, err := g.run(ctx, append([]string{"ls-remote", "--quiet", "--symref", "--", "origin", "HEAD"}, patterns...)...)
	if err != nil {
		return g.cloneError(err)
	}
	g.refs.objects = map[string]string{}
	object := ""
	for line := range strings.Lines(out) {
		value, ref, _ := strings.Cut(strings.TrimSpace(line), "\t")
		if branch, ok := strings.CutPrefix(value, "ref: "+heads); ok {
			g.refs.defaultBranch = branch
			continue
		}
		g.refs.objects[ref], object = value, value
	}
	if len(object) != 64 {
		return nil
	}
	if err := os.RemoveAll(filepath.Join(g.dir, ".git")); err != nil {
		return &Error{Code: CodeCloneFailed, Message: err.Error(), Retryable: true}
	}
	return g.init(ctx, object)
}

// init creates an empty repository with the same hash format as object, or
// SHA-1 by default. The URL is not stored in it.
func (g *git) init(ctx context.Context, object string) error {
	format := "sha1"
	if len(object) == 64 {
		format = "sha256"
	}
	_, err := g.runIn(ctx, os.TempDir(), "init", "--quiet", "--template=", "--object-format="+format, "--", g.dir)
	return g.cloneError(err)
}

func (g *git) run(ctx context.Context, args ...string) (stdout string, err error) {
	return g.runIn(ctx, g.dir, args...)
}

// runIn runs git with lazy fetching disabled, because in a shallow repository
// each lazy fetch would trigger another. Commands that need file contents may
// fetch lazily, because those are always available.
func (g *git) runIn(ctx context.Context, dir string, args ...string) (string, error) {
	env := g.authorEnv
	if !slices.Contains([]string{"checkout", "ls-tree", "cat-file"}, args[0]) {
		env = append(slices.Clip(env), "GIT_NO_LAZY_FETCH=1")
	}
	var stdout bytes.Buffer
	err := g.client.Run(ctx, gitclient.Command{Args: args, Dir: dir, Env: env, Stdout: &stdout})
	return stdout.String(), err
}

// cloneError converts the error of a git command to an *Error about the clone.
func (g *git) cloneError(err error) error {
	if unusable, ok := errors.AsType[*gitclient.UnusableError](err); ok {
		return &Error{Code: CodeGitMissing, Message: unusable.Error()}
	}
	if _, ok := errors.AsType[*gitclient.Error](err); !ok { // err is nil or a context error, so return it unchanged
		return err
	}
	return &Error{Code: CodeCloneFailed, Retryable: !isPermanent(err), Message: fmt.Sprintf("cannot fetch repository %s: %v", gitclient.Redact(g.repository), err)}
}

// isPermanent reports whether git's message shows that a retry cannot help. Any
// other error may be a network failure.
func isPermanent(err error) bool {
	return gitclient.Says(err, "authentication failed", "could not read username", "could not read password",
		"terminal prompts disabled", "permission denied", "host key verification failed", "repository not found",
		"' not found", "does not appear to be a git repository", "dubious ownership", "returned error: 401",
		"returned error: 403", "returned error: 404", "' not allowed", "does not exist")
}

// isObjectUnavailable reports whether a fetch failed because the server would
// not serve the object, or not in the requested way. Fetching everything may
// then help.
func isObjectUnavailable(err error) bool {
	return gitclient.Says(err, "not our ref", "couldn't find remote ref", "unadvertised object",
		"dumb http transport", "did not send all necessary objects", "no such remote ref")
}

// fullHistoryArgs fetches all commits without old file contents. The depth is
// git's value for unlimited, which makes a shallow remote report where its
// history ends.
var fullHistoryArgs = []string{"--filter=blob:none", "--depth=" + unlimitedDepth}

const unlimitedDepth = "2147483647"

// fetch fetches an object by its full hash and returns the commit's hash, which
// differs if the object is an annotated tag. If history is true, it also
// fetches all ancestors, without their file contents.
func (g *git) fetch(ctx context.Context, commit string, history bool) (string, error) {
	depth := []string{"--depth=1"}
	if history {
		depth = fullHistoryArgs
	}
	_, err := g.run(ctx, slices.Concat([]string{"fetch", "--quiet", "--no-tags"}, depth, []string{"--", "origin", commit})...)
	if isObjectUnavailable(err) {
		_, err = g.run(ctx, slices.Concat([]string{"fetch", "--quiet"}, fullHistoryArgs, []string{"--", "origin",
			"+refs/heads/*:refs/remotes/origin/*", "+refs/tags/*:refs/tags/*"})...)
	}
	if err != nil {
		return "", g.cloneError(err)
	}
	out, err := g.run(ctx, "rev-parse", "--verify", "--quiet", "--end-of-options", commit+"^{commit}")
	if err != nil && ctx.Err() != nil {
		return "", g.cloneError(err)
	}
	if err != nil {
		return "", g.noSuchCommit(commit)
	}
	return strings.TrimSpace(out), nil
}

// resolveName returns the full object hash for a commit, tag or branch name,
// and the matching ref. The ref is empty for a commit hash.
func (g *git) resolveName(name string) (object, ref string, err error) {
	if isFullName(name) {
		return strings.ToLower(name), "", nil
	}
	for _, ref := range []string{name, tags + name, heads + name} {
		if object := g.refs.objects[ref]; object != "" && strings.HasPrefix(ref, "refs/") {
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
			message += "; specify a commit by its full 40-character SHA"
		}
	}
	return &Error{Code: CodeNoSuchCommit, Message: message}
}
