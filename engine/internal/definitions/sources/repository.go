package sources

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/gitclient"
)

const (
	headTimeout  = time.Minute     // time limit for resolving the branch
	fetchTimeout = 5 * time.Minute // time limit for all other git operations
	maxCloneSize = 1 << 30         // maximum size of a local clone in bytes
	maxPacks     = 60              // pack files in a clone before it is recreated
)

// fetchModes lists the options for fetching, most efficient first. Later modes
// download more, for servers that do not support partial or shallow clones.
var fetchModes = [][]string{{"--depth=300", "--filter=blob:none"}, {"--depth=300"}, {}}

// deeper is the git option that fetches more history, to find the origin of files
// that recent commits did not change.
const deeper = "--depth=5000"

// fetched is the local ref that holds the branch.
const fetched = "refs/penstock/head"

// Repository polls a branch of a Git repository and returns each file with its
// commit and author. It is not safe for concurrent use.
//
// It uses the git CLI, which supports every protocol and credential store, and
// keeps a bare clone: nothing is checked out, and no code from the repository
// runs. Files are read from Git objects, so symbolic links are never followed; a
// link named like a definition file is reported as a problem. git never prompts,
// never treats a name as an option, uses only the protocol in the address, and
// runs with size and time limits.
//
// If the server supports it, only what is needed is fetched: recent commits
// without blobs, then the required blobs. A file's commit is the last one that
// gave it its current contents, and its author is the lowercase email address of
// that commit's author. If the fetched history is too short, the file gets the
// commit that was read and no author.
type Repository struct {
	address   Address
	poll      time.Duration
	commit    string // the last commit returned
	base      string // base path of the clone
	dir       string // directory of the local clone
	maxSize   int64
	client    *gitclient.Client
	fetchMode int // index into fetchModes
	failed    int // consecutive failures

	known map[file]origin   // the commit and author of each file
	blobs map[string][]byte // contents of the last snapshot, by object
	bad   map[string]error  // commits that failed and are not fetched again
}

// file is a path and the ID of its Git object.
type file struct{ path, object string }

// origin is the commit and author that gave a file its contents.
type origin struct{ commit, author string }

// openRepository returns a Repository for an address, with its clone under the
// cache directory. It does not fetch anything.
func openRepository(a Address, cache string, poll time.Duration) *Repository {
	sum := sha256.Sum256([]byte(a.Repository + "\x00" + a.ref()))
	base := filepath.Join(cache, hex.EncodeToString(sum[:8]))
	return &Repository{address: a, poll: poll, base: base, dir: base, maxSize: maxCloneSize, known: map[file]origin{}}
}

func (r *Repository) pollInterval() time.Duration { return r.poll }
func (r *Repository) isLocal() bool               { return false }

// check returns the contents of the branch if it has moved. A commit is a complete
// snapshot, so documents missing from it are removed.
func (r *Repository) check(ctx context.Context, _ bool) (*snapshot, error) {
	head, err := r.head(ctx)
	if err != nil || head == r.commit {
		return nil, err
	}
	if err := r.bad[head]; err != nil {
		return nil, err
	}
	found, err := r.read(ctx, head)
	if err == nil {
		r.failed, r.commit = 0, found.Commit
		return found, nil
	}
	if ctx.Err() != nil {
		return nil, err
	}
	err = fmt.Errorf("commit %s: %w", head[:min(12, len(head))], err)
	_, said := errors.AsType[*gitclient.Error](err)
	if r.failed++; !said || r.failed > 1 { // delete the clone, which may be corrupt
		os.RemoveAll(r.dir)
	}
	if _, large := errors.AsType[*largeError](err); large {
		r.bad = map[string]error{head: err}
	}
	return nil, err
}

// head queries the remote for the commit that the branch points to.
func (r *Repository) head(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, headTimeout, errors.New("the repository did not respond within a minute"))
	defer cancel()
	r.dir = r.base
	r.client = gitclient.New(ctx, r.address.Repository, r.address.Scheme) // allow only this protocol, regardless of the server or configuration
	if err := r.init(ctx, "sha1"); err != nil {
		return "", err
	}
	ref := r.address.ref()
	out, err := r.git(ctx, nil, "ls-remote", "--quiet", "--", "origin", ref)
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(string(out)) { // ls-remote also lists refs with the same suffix
		if object, name, ok := strings.Cut(strings.TrimSpace(line), "\t"); ok && name == ref && isObject(object) {
			return object, nil
		}
	}
	if r.address.Branch == "" {
		return "", errors.New("the repository has no commits yet")
	}
	return "", fmt.Errorf("the repository has no branch %s", r.address.Branch)
}

func isObject(s string) bool {
	return (len(s) == 40 || len(s) == 64) && strings.Trim(s, "0123456789abcdef") == ""
}

// init creates an empty bare repository if there is none.
func (r *Repository) init(ctx context.Context, format string) error {
	if _, err := os.Stat(filepath.Join(r.dir, "HEAD")); err == nil {
		return nil
	}
	if err := os.RemoveAll(r.dir); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(r.dir), 0o700); err != nil {
		return err
	}
	_, err := r.git(ctx, nil, "init", "--quiet", "--bare", "--template=", "--object-format="+format)
	return err
}

// read fetches the branch and returns its contents.
func (r *Repository) read(ctx context.Context, head string) (*snapshot, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, fetchTimeout, fmt.Errorf("the fetch timed out after %v", fetchTimeout))
	defer cancel()
	format := "sha1"
	if len(head) == 64 {
		format, r.dir = "sha256", r.base+".sha256"
	}
	if packs, _ := fs.Glob(os.DirFS(r.dir), "objects/pack/*.pack"); len(packs) > maxPacks {
		if err := os.RemoveAll(r.dir); err != nil {
			return nil, err
		}
	}
	commit, err := r.fetch(ctx, format)
	if err != nil {
		return nil, err
	}
	found, want, err := r.tree(ctx, commit)
	if err != nil {
		return nil, err
	}
	if err := r.contents(ctx, found, want); err != nil {
		return nil, err
	}
	if err := r.origins(ctx, commit, want); err != nil {
		return nil, err
	}
	for i := range found.Files {
		o := r.known[want[i]]
		found.Files[i].Commit, found.Files[i].Author = o.commit, o.author
	}
	found.Author, err = r.author(ctx, commit)
	return found, err
}

// fetch fetches the branch and returns its head commit.
func (r *Repository) fetch(ctx context.Context, format string) (string, error) {
	for {
		if err := r.init(ctx, format); err != nil {
			return "", err
		}
		err := r.fetchWith(ctx, fetchModes[r.fetchMode]...)
		if err == nil {
			break
		}
		if r.fetchMode == len(fetchModes)-1 || !gitclient.Says(err, "shallow", "filter", "promisor", "dumb http") {
			return "", err
		}
		if err := r.nextFetchMode(); err != nil {
			return "", err
		}
	}
	out, err := r.git(ctx, nil, "rev-parse", "--verify", "--quiet", "--end-of-options", fetched+"^{commit}")
	return strings.TrimSpace(string(out)), err
}

func (r *Repository) fetchWith(ctx context.Context, args ...string) error {
	args = append([]string{"fetch", "--quiet", "--no-tags", "--no-write-fetch-head", "--force"}, args...)
	_, err := r.git(ctx, nil, append(args, "--", "origin", "+"+r.address.ref()+":"+fetched)...)
	if err == nil && size(r.dir) > r.maxSize { // the fetch finished before watchSize noticed
		return &largeError{r.maxSize}
	}
	return err
}

// nextFetchMode deletes the clone and falls back to the next fetch mode.
func (r *Repository) nextFetchMode() error {
	r.fetchMode++
	return os.RemoveAll(r.dir)
}

// author returns the author of a commit.
func (r *Repository) author(ctx context.Context, commit string) (string, error) {
	out, err := r.git(ctx, nil, "log", "-1", "--format=%ae", "--end-of-options", commit, "--")
	return mailOf(string(out)), err
}

// mailOf normalizes an author's email address.
func mailOf(s string) string {
	return strings.ToValidUTF8(strings.ToLower(strings.TrimSpace(s)), "?")
}
