package gitsrc

import (
	"cmp"
	"context"
	"crypto/sha1"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/mail"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/gitclient"
)

// Error codes that a Branch returns in addition to those of Clone.
const (
	CodeNoSuchFile  = "no_such_file"
	CodePushRefused = "push_refused" // the repository does not let this worker push to the branch
	CodeOvertaken   = "overtaken"    // someone else pushed since the last Fetch
	CodePushFailed  = "push_failed"  // the commit may or may not have been pushed
)

// Branch is a remote branch that commits can be added to. It has no work tree
// and fetches objects only on demand.
type Branch struct {
	Name string
	Tip  string // the newest commit, as of the last Fetch
	git  *git

	siblings *git // scratch repository for the branches that Beside returns; nil until its first call
}

// OpenBranch fetches the tip of r.Branch, or of the default branch if r.Branch
// is empty. It also uses r.Repository, r.Dir and r.Note.
func OpenBranch(ctx context.Context, r Request) (*Branch, error) {
	if r.Note == nil {
		r.Note = io.Discard
	}
	if err := checkRepository(r.Repository); err != nil {
		return nil, err
	}
	if err := checkName(r.Branch); err != nil {
		return nil, err
	}
	b := &Branch{Name: strings.TrimPrefix(r.Branch, heads), git: &git{dir: r.Dir, repository: r.Repository, note: r.Note}}
	if err := b.git.initAndListRefs(ctx, heads+b.Name); err != nil {
		return nil, err
	}
	b.Name = cmp.Or(b.Name, b.git.refs.defaultBranch)
	if b.Name == "" || b.Name != b.git.refs.defaultBranch && b.git.refs.objects[heads+b.Name] == "" {
		return nil, &Error{Code: CodeNoSuchCommit, Message: fmt.Sprintf("repository %s has no branch %s", gitclient.Redact(r.Repository), b.Name)}
	}
	return b, b.fetch(ctx, "--depth=1", "--filter=blob:none")
}

// Fetch fetches new commits and updates Tip.
func (b *Branch) Fetch(ctx context.Context) error { return b.fetch(ctx) }

func (b *Branch) fetch(ctx context.Context, how ...string) error {
	args := append([]string{"fetch", "--quiet", "--no-tags"}, how...)
	if _, err := b.git.run(ctx, append(args, "--", "origin", "+"+heads+b.Name+":refs/remotes/origin/"+b.Name)...); err != nil {
		return b.git.cloneError(err)
	}
	text, err := os.ReadFile(filepath.Join(b.git.dir, ".git", "FETCH_HEAD"))
	b.Tip, _, _ = strings.Cut(string(text), "\t")
	return err
}

// maxFile is the maximum size in bytes of a file that File returns.
const maxFile = 4 << 20

// File returns the content of a file at the tip. name uses forward slashes,
// even on Windows.
func (b *Branch) File(ctx context.Context, name string) ([]byte, error) {
	where := b.describeBranch(b.Name)
	f, err := b.lookupFile(ctx, name)
	if err != nil {
		return nil, err
	}
	if f.blob == "" {
		return nil, &Error{Code: CodeNoSuchFile, Message: fmt.Sprintf("%s has no file %s", where, name)}
	}
	if f.size > maxFile {
		return nil, &Error{Code: CodeNoSuchFile, Message: fmt.Sprintf("%s in %s is too large (%d bytes, limit %d)", name, where, f.size, maxFile)}
	}
	text, err := b.git.run(ctx, "cat-file", "blob", f.blob)
	return []byte(text), b.git.cloneError(err)
}

// Blob returns the content of a file version from the branch's history, given its
// object ID.
func (b *Branch) Blob(ctx context.Context, id string) ([]byte, error) {
	if _, err := hex.DecodeString(id); err != nil || len(id) != len(b.Tip) {
		return nil, &Error{Code: CodeNoSuchFile, Message: fmt.Sprintf("%q is not a Git object ID", id)}
	}
	text, err := b.git.run(ctx, "cat-file", "blob", id)
	return []byte(text), b.git.cloneError(err)
}

// BlobID returns the object ID that a file with this content has in the repository.
func (b *Branch) BlobID(content []byte) string {
	object := append(fmt.Appendf(nil, "blob %d\x00", len(content)), content...)
	if len(b.Tip) == 2*sha256.Size {
		return fmt.Sprintf("%x", sha256.Sum256(object))
	}
	return fmt.Sprintf("%x", sha1.Sum(object))
}

// treeEntry describes a file in a commit.
type treeEntry struct {
	mode, blob string // empty if the file does not exist
	size       int
}

func (b *Branch) lookupFile(ctx context.Context, name string) (f treeEntry, err error) {
	if !fs.ValidPath(name) || name == "." {
		return f, &Error{Code: CodeNoSuchFile, Message: fmt.Sprintf("invalid repository file path %q; use a path like shop/production/kustomization.yaml", name)}
	}
	out, err := b.git.run(ctx, "ls-tree", "-z", "--long", "--full-tree", b.Tip, "--", name)
	head, _, _ := strings.Cut(out, "\t")
	if fields := strings.Fields(head); len(fields) == 4 && strings.HasPrefix(fields[0], "100") { // a regular file, not a directory, symlink or submodule
		f.mode, f.blob = fields[0], fields[2]
		f.size, err = strconv.Atoi(fields[3])
	}
	return f, b.git.cloneError(err)
}

// Messages returns the hashes and messages of the branch's commits whose
// message contains the given line, newest first. Commits older than since may
// be omitted.
func (b *Branch) Messages(ctx context.Context, line string, since time.Time) (commits, messages []string, err error) {
	for more := 50; ; more *= 20 {
		deep, err := b.hasHistorySince(ctx, since)
		if err != nil {
			return nil, nil, err
		}
		if deep {
			break
		}
		if err := b.fetch(ctx, fmt.Sprintf("--deepen=%d", more)); err != nil {
			return nil, nil, err
		}
	}
	out, err := b.git.run(ctx, "log", "--fixed-strings", "--grep="+line, "--format=%H%n%B%x00", b.Tip, "--")
	if err != nil {
		return nil, nil, b.git.cloneError(err)
	}
	for one := range strings.SplitSeq(out, "\x00") {
		commit, message, _ := strings.Cut(strings.TrimSpace(one), "\n")
		if strings.Contains("\n"+message+"\n", "\n"+line+"\n") {
			commits, messages = append(commits, commit), append(messages, message)
		}
	}
	return commits, messages, nil
}

// hasHistorySince reports whether all commits since a time have been fetched.
func (b *Branch) hasHistorySince(ctx context.Context, since time.Time) (bool, error) {
	text, err := os.ReadFile(filepath.Join(b.git.dir, ".git", "shallow")) // lists the commits at which history is truncated
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	boundaries := strings.Fields(string(text))
	out, err := b.git.run(ctx, append([]string{"log", "--no-walk=unsorted", "--format=%ct"}, boundaries...)...)
	for at := range strings.FieldsSeq(out) {
		if seconds, _ := strconv.ParseInt(at, 10, 64); !time.Unix(seconds, 0).Before(since) {
			return false, nil
		}
	}
	return true, b.git.cloneError(err)
}

// Commit creates a commit on top of the tip, to be sent with Push. It replaces
// the content of one existing file. If file is empty, the commit changes
// nothing.
func (b *Branch) Commit(ctx context.Context, author *mail.Address, message, file string, content []byte) (commit string, err error) {
	if file == "" {
		return b.CommitFiles(ctx, author, message, nil)
	}
	return b.CommitFiles(ctx, author, message, map[string][]byte{file: content})
}

// CommitFiles is Commit for any number of files, given by path.
func (b *Branch) CommitFiles(ctx context.Context, author *mail.Address, message string, files map[string][]byte) (commit string, err error) {
	g := *b.git
	for _, who := range []string{"AUTHOR", "COMMITTER"} {
		g.authorEnv = append(g.authorEnv, "GIT_"+who+"_NAME="+author.Name, "GIT_"+who+"_EMAIL="+author.Address)
	}
	tree := b.Tip + "^{tree}"
	for file, content := range files {
		if tree, err = b.writeTree(ctx, tree, file, content); err != nil {
			return "", err
		}
	}
	args := []string{"commit-tree", "-p", b.Tip, "-m", message}
	if sign, _ := g.run(ctx, "config", "--type=bool", "--get", "commit.gpgSign"); strings.TrimSpace(sign) == "true" { // commit-tree ignores commit.gpgSign, so pass -S explicitly
		args = append(args, "-S")
	}
	out, err := g.run(ctx, append(args, tree)...)
	return strings.TrimSpace(out), g.commitError(err)
}

// writeTree creates a copy of the tree base with one file's content replaced.
func (b *Branch) writeTree(ctx context.Context, base, file string, content []byte) (string, error) {
	f, err := b.lookupFile(ctx, file)
	if err != nil {
		return "", err
	}
	contentFile := filepath.Join(b.git.dir, ".git", "content")
	if err := os.WriteFile(contentFile, content, 0o600); err != nil {
		return "", b.git.commitError(err)
	}
	blob, err := b.git.run(ctx, "hash-object", "-w", "--no-filters", "--", contentFile)
	if err == nil {
		_, err = b.git.run(ctx, "read-tree", base)
	}
	if err == nil {
		_, err = b.git.run(ctx, "update-index", "--cacheinfo", f.mode+","+strings.TrimSpace(blob)+","+file)
	}
	tree := ""
	if err == nil {
		tree, err = b.git.run(ctx, "write-tree", "--missing-ok")
	}
	return strings.TrimSpace(tree), b.git.commitError(err)
}

// commitError converts the error of a command that creates a commit to an
// *Error.
func (g *git) commitError(err error) error {
	if gitErr, ok := errors.AsType[*gitclient.Error](err); ok {
		return &Error{Code: CodePushFailed, Message: "cannot create the commit: " + gitErr.Error()}
	}
	return err
}

// Push pushes a commit to the branch. It never overwrites other commits.
func (b *Branch) Push(ctx context.Context, commit string) error {
	_, err := b.git.run(ctx, "-c", "advice.pushUpdateRejected=false", "push", "--quiet", "--no-follow-tags", "--recurse-submodules=no", "--", "origin", commit+":"+heads+b.Name)
	return b.pushError(err, b.Name)
}
