package gitsrc

import (
	"cmp"
	"context"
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

// Codes of the errors of a Branch, beside those of Clone.
const (
	CodeNoSuchFile  = "no_such_file"
	CodePushRefused = "push_refused" // the repository takes no commits from this worker there
	CodeOvertaken   = "overtaken"    // others have pushed since the last Fetch
	CodePushFailed  = "push_failed"  // nobody knows whether the commit has arrived
)

// Branch is a branch of a repository, to which commits can be added. It has no
// files on disk, and fetches only what it is asked for.
type Branch struct {
	Name string
	Tip  string // the newest commit, as of the last Fetch
	git  *git

	beside *git // of other branches; nil before the first
}

// OpenBranch fetches the newest commit of r.Branch, or of the repository's own
// branch when that is empty. Of r it also uses Repository, Dir and Note.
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
	if err := b.git.begin(ctx, heads+b.Name); err != nil {
		return nil, err
	}
	b.Name = cmp.Or(b.Name, b.git.refs.main)
	if b.Name == "" || b.Name != b.git.refs.main && b.git.refs.at[heads+b.Name] == "" {
		return nil, &Error{Code: CodeNoSuchCommit, Message: fmt.Sprintf("repository %s has no branch %s", gitclient.Redact(r.Repository), b.Name)}
	}
	return b, b.fetch(ctx, "--depth=1", "--filter=blob:none")
}

// Fetch gets what others have pushed.
func (b *Branch) Fetch(ctx context.Context) error { return b.fetch(ctx) }

func (b *Branch) fetch(ctx context.Context, how ...string) error {
	args := append([]string{"fetch", "--quiet", "--no-tags"}, how...)
	if _, err := b.git.run(ctx, append(args, "--", "origin", "+"+heads+b.Name+":refs/remotes/origin/"+b.Name)...); err != nil {
		return b.git.failed(err)
	}
	text, err := os.ReadFile(filepath.Join(b.git.dir, ".git", "FETCH_HEAD"))
	b.Tip, _, _ = strings.Cut(string(text), "\t")
	return err
}

// maxFile is how large a file may be that File gives, in bytes.
const maxFile = 4 << 20

// File gives the content of a file at the tip. name has slashes, also on Windows.
func (b *Branch) File(ctx context.Context, name string) ([]byte, error) {
	where := b.where(b.Name)
	f, err := b.entry(ctx, name)
	if err != nil {
		return nil, err
	}
	if f.blob == "" {
		return nil, &Error{Code: CodeNoSuchFile, Message: fmt.Sprintf("%s has no file %s", where, name)}
	}
	if f.size > maxFile {
		return nil, &Error{Code: CodeNoSuchFile, Message: fmt.Sprintf("%s in %s has %d bytes; the limit is %d", name, where, f.size, maxFile)}
	}
	text, err := b.git.run(ctx, "cat-file", "blob", f.blob)
	return []byte(text), b.git.failed(err)
}

// entry is a file as a commit has it.
type entry struct {
	mode, blob string // "" where there is no such file
	size       int
}

func (b *Branch) entry(ctx context.Context, name string) (f entry, err error) {
	if !fs.ValidPath(name) || name == "." {
		return f, &Error{Code: CodeNoSuchFile, Message: fmt.Sprintf("%q is no path of a file in a repository; write it like shop/production/kustomization.yaml", name)}
	}
	out, err := b.git.run(ctx, "ls-tree", "-z", "--long", "--full-tree", b.Tip, "--", name)
	head, _, _ := strings.Cut(out, "\t")
	if is := strings.Fields(head); len(is) == 4 && strings.HasPrefix(is[0], "100") { // no folder, link or submodule
		f.mode, f.blob = is[0], is[2]
		f.size, err = strconv.Atoi(is[3])
	}
	return f, b.git.failed(err)
}

// Messages gives the messages of the branch's commits that have a line, the newest
// first, by their names. Those before since may be missing.
func (b *Branch) Messages(ctx context.Context, line string, since time.Time) (commits, messages []string, err error) {
	for more := 50; ; more *= 20 {
		deep, err := b.reaches(ctx, since)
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
		return nil, nil, b.git.failed(err)
	}
	for one := range strings.SplitSeq(out, "\x00") {
		commit, message, _ := strings.Cut(strings.TrimSpace(one), "\n")
		if strings.Contains("\n"+message+"\n", "\n"+line+"\n") {
			commits, messages = append(commits, commit), append(messages, message)
		}
	}
	return commits, messages, nil
}

// reaches reports whether all commits since a time have been fetched.
func (b *Branch) reaches(ctx context.Context, since time.Time) (bool, error) {
	text, err := os.ReadFile(filepath.Join(b.git.dir, ".git", "shallow")) // where history is cut off
	if errors.Is(err, fs.ErrNotExist) {
		return true, nil
	}
	if err != nil {
		return false, err
	}
	ends := strings.Fields(string(text))
	out, err := b.git.run(ctx, append([]string{"log", "--no-walk=unsorted", "--format=%ct"}, ends...)...)
	for at := range strings.FieldsSeq(out) {
		if seconds, _ := strconv.ParseInt(at, 10, 64); !time.Unix(seconds, 0).Before(since) {
			return false, nil
		}
	}
	return true, b.git.failed(err)
}

// Commit makes a commit after the tip, which Push brings to the repository. One
// file, which is there, gets a content; with an empty name nothing changes.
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
		g.author = append(g.author, "GIT_"+who+"_NAME="+author.Name, "GIT_"+who+"_EMAIL="+author.Address)
	}
	tree := b.Tip + "^{tree}"
	for file, content := range files {
		if tree, err = b.tree(ctx, tree, file, content); err != nil {
			return "", err
		}
	}
	args := []string{"commit-tree", "-p", b.Tip, "-m", message}
	if sign, _ := g.run(ctx, "config", "--type=bool", "--get", "commit.gpgSign"); strings.TrimSpace(sign) == "true" { // commit-tree does not look there itself
		args = append(args, "-S")
	}
	out, err := g.run(ctx, append(args, tree)...)
	return strings.TrimSpace(out), g.committed(err)
}

// tree makes the files of the tree base with another content for one of them.
func (b *Branch) tree(ctx context.Context, base, file string, content []byte) (string, error) {
	f, err := b.entry(ctx, file)
	if err != nil {
		return "", err
	}
	held := filepath.Join(b.git.dir, ".git", "content")
	if err := os.WriteFile(held, content, 0o600); err != nil {
		return "", b.git.committed(err)
	}
	blob, err := b.git.run(ctx, "hash-object", "-w", "--no-filters", "--", held)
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
	return strings.TrimSpace(tree), b.git.committed(err)
}

// committed turns the error of a command that makes a commit into an *Error.
func (g *git) committed(err error) error {
	if said, ok := errors.AsType[*gitclient.Error](err); ok {
		return &Error{Code: CodePushFailed, Message: "git could not make the commit: " + said.Error()}
	}
	return err
}

// Push brings a commit to the repository. It never overwrites what others pushed.
func (b *Branch) Push(ctx context.Context, commit string) error {
	_, err := b.git.run(ctx, "-c", "advice.pushUpdateRejected=false", "push", "--quiet", "--no-follow-tags", "--recurse-submodules=no", "--", "origin", commit+":"+heads+b.Name)
	return b.pushed(err, b.Name)
}
