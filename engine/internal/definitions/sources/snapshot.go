package sources

import (
	"bufio"
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events/gitclient"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const link = "120000" // the mode of a symbolic link

// entry is an entry in a Git tree.
type entry struct{ mode, kind, object, path string }

// tree lists the definition files in a commit.
func (r *Repository) tree(ctx context.Context, commit string) (*snapshot, []file, error) {
	top, err := r.top(ctx, commit)
	if err != nil {
		return nil, nil, err
	}
	found := []entry{top}
	if top.kind == "tree" {
		if found, err = r.list(ctx, top.object, top.path, "-r"); err != nil {
			return nil, nil, err
		}
	}
	now := &snapshot{Delivery: service.Delivery{Commit: commit, Change: definitions.Change{Prune: true}}}
	var want []file
	for _, e := range found {
		below := strings.TrimPrefix(strings.TrimPrefix(e.path, top.path), "/")
		if e.kind != "blob" || top.kind == "tree" && !parse.Defines(below) {
			continue
		}
		if e.mode == link {
			now.Problems = append(now.Problems, workflows.Problem{Pos: workflows.Pos{File: e.path}, Code: "symlink",
				Message: "symbolic links are not followed", Hint: "replace the link with the file"})
			continue
		}
		now.Files = append(now.Files, parse.File{Name: e.path})
		want = append(want, file{e.path, e.object})
	}
	if len(want) > maxFiles {
		return nil, nil, errTooMuch
	}
	return now, want, nil
}

// top returns the entry for the address's path in a commit.
func (r *Repository) top(ctx context.Context, commit string) (entry, error) {
	if r.address.Path == "" {
		return entry{kind: "tree", object: commit}, nil
	}
	found, err := r.list(ctx, commit, "", r.address.Path)
	if err != nil {
		return entry{}, err
	}
	if len(found) != 1 || found[0].kind == "commit" {
		return entry{}, fmt.Errorf("%s not found in the repository", r.address.Path)
	}
	if found[0].mode == link {
		return entry{}, fmt.Errorf("%s is a symbolic link, and symbolic links are not followed", r.address.Path)
	}
	return found[0], nil
}

// list lists a tree. more is either "-r" or a path in the tree.
func (r *Repository) list(ctx context.Context, tree, at string, more ...string) ([]entry, error) {
	args := []string{"ls-tree", "-z", "--full-tree"}
	if len(more) > 0 && more[0] == "-r" {
		args, more = append(args, "-r"), nil
	}
	out, err := r.git(ctx, nil, append(append(args, tree), more...)...)
	if err != nil {
		return nil, err
	}
	var found []entry
	for line := range strings.SplitSeq(strings.TrimSuffix(string(out), "\x00"), "\x00") {
		what, name, ok := strings.Cut(line, "\t")
		if parts := strings.Fields(what); ok && len(parts) == 3 && isObject(parts[2]) {
			found = append(found, entry{parts[0], parts[1], parts[2], path.Join(at, name)})
		}
	}
	return found, nil
}

// contents fills in file contents, reading only the blobs that the previous
// snapshot did not have.
func (r *Repository) contents(ctx context.Context, now *snapshot, want []file) error {
	var missing []string
	blobs := map[string][]byte{}
	for _, f := range want {
		if _, there := blobs[f.object]; there {
			continue
		}
		content, known := r.blobs[f.object]
		if blobs[f.object] = content; !known {
			missing = append(missing, f.object)
		}
	}
	sizes, err := r.objects(ctx, missing, blobs)
	if err != nil {
		return err
	}
	kept, left := 0, maxBytes
	for i, f := range want {
		if n := sizes[f.object]; n > parse.MaxFile {
			now.Problems = append(now.Problems, workflows.Problem{Pos: workflows.Pos{File: f.path}, Code: "too-large",
				Message: fmt.Sprintf("the file is %d bytes, which exceeds the limit of %d", n, parse.MaxFile), Hint: "split it into smaller files"})
			delete(blobs, f.object)
			continue
		}
		if left -= len(blobs[f.object]); left < 0 {
			return errTooMuch
		}
		now.Files[kept], want[kept] = now.Files[i], f
		now.Files[kept].Content = blobs[f.object]
		kept++
	}
	now.Files = now.Files[:kept]
	r.blobs = blobs
	return nil
}

// objects reads the objects that are not too large and returns the sizes of all of
// them.
func (r *Repository) objects(ctx context.Context, names []string, into map[string][]byte) (map[string]int, error) {
	sizes := map[string]int{}
	if len(names) == 0 {
		return sizes, nil
	}
	list := strings.Join(names, "\n") + "\n"
	if r.fetchMode == 0 {
		// Fetch the missing objects in one batch. If the server rejects the batch, git
		// fetches them lazily, one at a time.
		_, err := r.git(ctx, strings.NewReader(list), "-c", "fetch.negotiationAlgorithm=noop", "fetch", "--quiet", "--no-tags",
			"--no-write-fetch-head", "--filter=blob:none", "--stdin", "origin")
		if err != nil && !gitclient.Says(err, "not our ref", "unadvertised object", "not allow") {
			return nil, err
		}
	}
	out, err := r.git(ctx, strings.NewReader(list), "cat-file", "--batch-check=%(objectname) %(objecttype) %(objectsize)")
	if err != nil {
		return nil, err
	}
	var small []string
	for line := range strings.Lines(string(out)) {
		parts := strings.Fields(line)
		if len(parts) != 3 || parts[1] != "blob" {
			return nil, fmt.Errorf("a fetched git object is missing: %s", strings.TrimSpace(line))
		}
		n, err := strconv.Atoi(parts[2])
		if err != nil {
			return nil, err
		}
		if sizes[parts[0]] = n; n <= parse.MaxFile {
			small = append(small, parts[0])
		}
	}
	return sizes, r.cat(ctx, small, into)
}

// cat reads the contents of the named Git objects into the given map.
func (r *Repository) cat(ctx context.Context, names []string, into map[string][]byte) error {
	var out bytes.Buffer
	list := strings.NewReader(strings.Join(names, "\n") + "\n")
	if err := r.gitTo(ctx, &limitedWriter{w: &out, left: maxBytes + len(names)*100}, list, "cat-file", "--batch=%(objectname) %(objectsize)"); err != nil {
		return err
	}
	in := bufio.NewReader(&out)
	for range names {
		line, err := in.ReadString('\n')
		name, number, ok := strings.Cut(strings.TrimSpace(line), " ")
		n, bad := strconv.Atoi(number)
		if err != nil || !ok || bad != nil || n < 0 || n > parse.MaxFile {
			return errors.New("unexpected output from git cat-file")
		}
		content := make([]byte, n+1) // includes the trailing newline
		if _, err := io.ReadFull(in, content); err != nil {
			return err
		}
		into[name] = content[:n:n]
	}
	return nil
}

// origins finds the commit and author of each file.
func (r *Repository) origins(ctx context.Context, commit string, want []file) error {
	known, open := map[file]origin{}, map[file]bool{}
	for _, f := range want {
		if o, ok := r.known[f]; ok {
			known[f] = o
		} else {
			open[f] = true
		}
	}
	r.known = known
	err := r.search(ctx, commit, open)
	if err == nil && len(open) > 0 && r.fetchMode == 0 && len(r.shallowCommits()) > 0 && r.fetchWith(ctx, append([]string{deeper}, fetchModes[0][1:]...)...) == nil {
		err = r.search(ctx, commit, open)
	}
	for f := range open {
		known[f] = origin{commit: commit}
	}
	return err
}

// shallowCommits returns the boundary commits of the fetched history. Their
// changes are unknown because their parents were not fetched.
func (r *Repository) shallowCommits() map[string]bool {
	p, err := os.ReadFile(filepath.Join(r.dir, "shallow"))
	if err != nil {
		return nil
	}
	ends := map[string]bool{}
	for _, commit := range strings.Fields(string(p)) {
		ends[commit] = true
	}
	return ends
}

// errFound stops a command early when no more output is needed.
var errFound = errors.New("found")

// search walks the history from commit, newest first, to find the commit that gave
// each file in open its contents. It deletes the files that it finds from open.
func (r *Repository) search(ctx context.Context, commit string, open map[file]bool) error {
	if len(open) == 0 {
		return nil
	}
	h := &history{open: open, known: r.known, ends: r.shallowCommits()}
	args := []string{"log", "--format=@%H %ae", "--raw", "--no-abbrev", "--no-renames", "-c", "--end-of-options", commit, "--"}
	if r.address.Path != "" {
		args = append(args, r.address.Path)
	}
	err := r.gitTo(ctx, h, nil, args...)
	if errors.Is(err, errFound) {
		return nil
	}
	return err
}

// history parses the output of git log.
type history struct {
	rest []byte
	at   origin
	skip bool
	read int

	open  map[file]bool
	known map[file]origin
	ends  map[string]bool
}

// maxHistory is the maximum number of bytes of git log output to read.
const maxHistory = 256 << 20

func (h *history) Write(p []byte) (int, error) {
	if h.read += len(p); h.read > maxHistory {
		return 0, errFound
	}
	h.rest = append(h.rest, p...)
	for {
		line, rest, ok := bytes.Cut(h.rest, []byte("\n"))
		if !ok {
			return len(p), nil
		}
		h.line(string(line))
		if h.rest = rest; len(h.open) == 0 {
			return 0, errFound
		}
	}
}

func (h *history) end() error {
	if len(h.open) == 0 || h.read > maxHistory { // past the limit, the remaining origins stay unknown
		return errFound
	}
	return nil
}

// line parses "@COMMIT ADDRESS", ":… OBJECT STATUS\tPATH" for a commit, or "::…
// OBJECT STATUS\tPATH" for a merge.
func (h *history) line(text string) {
	if commit, author, ok := strings.Cut(strings.TrimPrefix(text, "@"), " "); ok && strings.HasPrefix(text, "@") {
		h.at, h.skip = origin{commit, mailOf(author)}, h.ends[commit]
		return
	}
	what, name, ok := strings.Cut(text, "\t")
	parts := strings.Fields(what)
	if h.skip || !ok || !strings.HasPrefix(what, ":") || len(parts) < 5 {
		return
	}
	f := file{name, parts[len(parts)-2]}
	if h.open[f] {
		h.known[f] = h.at
		delete(h.open, f)
	}
}
