package gitsrc_test

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func abbreviated(commits ...string) (joined string) {
	for _, c := range commits {
		joined += c[:events.AncestorDigits]
	}
	return joined
}

func checkAncestry(t *testing.T, r gitsrc.Request, want events.CommitAncestry) *gitsrc.Checkout {
	t.Helper()
	var notes workertest.Output
	r.Ancestry, r.Note = true, &notes
	c := mustClone(t, r)
	if diff := cmp.Diff(&want, c.Ancestry); diff != "" {
		t.Errorf("ancestry (-want +got)\n%s\n%s", diff, &notes)
	}
	return c
}

// newestAncestors returns the expected list of a commit's newest ancestors, as
// computed by git itself.
func newestAncestors(r *workertest.Repo, commit string) string {
	return abbreviated(strings.Fields(r.Git("rev-list", "--date-order", "--skip=1", "--max-count=256", commit))...)
}

func TestAncestry_MergesAndUnrelatedHistories(t *testing.T) {
	t.Parallel()
	r, commits := sampleRepo(t)
	one, two, topic := commits[0], commits[1], commits[2]
	three := r.Commit("three", map[string]string{"b.txt": "3"})
	r.Git("-c", "user.name=x", "-c", "user.email=x@x", "merge", "-q", "--no-ff", "-m", "merge", "topic")
	merge := r.Git("rev-parse", "HEAD")
	r.Git("checkout", "-q", "--orphan", "other")
	unrelated := r.Commit("unrelated", nil)
	r.Git("checkout", "-q", "main")

	checkAncestry(t, gitsrc.Request{Repository: r.Dir, Commit: one}, events.CommitAncestry{Depth: 1})
	c := checkAncestry(t, gitsrc.Request{Repository: r.Dir, Commit: merge}, events.CommitAncestry{Ancestors: newestAncestors(r, merge), Depth: 5})
	if len(c.Times.Times) != 5 || r.Git("-C", c.Dir, "rev-list", "--count", "HEAD") != "1" {
		t.Errorf("want the times of all commits and a checkout without history, got %+v", c.Times)
	}
	checkAncestry(t, gitsrc.Request{Repository: r.Dir, Commit: three, Since: "v1", Running: []string{two, three, topic, merge, unrelated, events.NoCommit}},
		events.CommitAncestry{Ancestors: abbreviated(two, one), Depth: 3, Ahead: map[string]int{one: 2, two: 1}, Behind: map[string]int{merge: 2}})

	c = checkAncestry(t, gitsrc.Request{Repository: r.Dir, Commit: merge, Running: []string{two}},
		events.CommitAncestry{Ancestors: abbreviated(three, topic, two, one), Depth: 5, Ahead: map[string]int{two: 3}})
	const at = 1795435200
	if diff := cmp.Diff(&events.CommitTimes{Times: []int64{at, at, at}, Parents: [][]int{{1, 2}, {3}, {3}}}, c.Times); diff != "" {
		t.Errorf("times (-want +got)\n%s", diff)
	}
	if c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: merge}); c.Ancestry != nil {
		t.Errorf("ancestry was not requested, got %+v", c.Ancestry)
	}
}

func TestAncestry_ForcePush(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t)
	base := r.Commit("base", nil)
	replaced := r.Commit("replaced", nil)
	r.Git("reset", "-q", "--hard", base)
	rewritten := r.Commit("rewritten", nil)
	request := gitsrc.Request{Repository: r.Dir, Commit: rewritten, Running: []string{replaced, base}}
	want := events.CommitAncestry{Ancestors: abbreviated(base), Depth: 2, Ahead: map[string]int{base: 1}}
	checkAncestry(t, request, want)
	r.Git("reflog", "expire", "--expire=now", "--all")
	r.Git("gc", "-q", "--prune=now")
	checkAncestry(t, request, want)
}

func TestAncestry_ShallowSource(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t)
	one, two, three := r.Commit("one", nil), r.Commit("two", nil), r.Commit("three", nil)
	shallow := t.TempDir()
	r.Git("clone", "-q", "--depth=2", "file://"+r.Dir, shallow)
	checkAncestry(t, gitsrc.Request{Repository: shallow, Commit: three}, events.CommitAncestry{Ancestors: abbreviated(two)})
	checkAncestry(t, gitsrc.Request{Repository: shallow, Commit: three, Running: []string{one, two}},
		events.CommitAncestry{Ancestors: abbreviated(two), Ahead: map[string]int{two: 1}})
	checkAncestry(t, gitsrc.Request{Repository: shallow, Commit: two, Running: []string{three}}, events.CommitAncestry{Behind: map[string]int{three: 1}})
}

func TestAncestry_LongHistory(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t)
	first := r.Commit("first", map[string]string{"a.txt": "1"})
	messages := make([]string, 299)
	for i := range messages {
		messages[i] = fmt.Sprint(strings.Repeat("ü", 90), i)
	}
	r.Commits(messages...)
	ancestors, url := newestAncestors(r, "main"), serve(t, r, "", "")+"/.git"

	complete := events.CommitAncestry{Ancestors: ancestors, Depth: 300}
	checkAncestry(t, gitsrc.Request{Repository: r.Dir, Commit: "main"}, complete)
	// This server does not support filters, so a full fetch would download every file.
	// The ancestry therefore has no depth.
	checkAncestry(t, gitsrc.Request{Repository: url, Commit: "main"}, events.CommitAncestry{Ancestors: ancestors})
	r.Git("config", "uploadpack.allowFilter", "true")
	checkAncestry(t, gitsrc.Request{Repository: url, Commit: "main"}, complete)
	r.Git("config", "uploadpackfilter.tree.allow", "false")
	checkAncestry(t, gitsrc.Request{Repository: url, Commit: "main"}, complete)

	complete.Ahead = map[string]int{first: 299}
	c := checkAncestry(t, gitsrc.Request{Repository: r.Dir, Commit: "main", Running: []string{first}}, complete)
	reported := func() (facts struct {
		Ancestry    events.CommitAncestry
		CommitTimes events.CommitTimes
		History     events.CommitHistory
	}) {
		p, err := json.Marshal(c.Facts())
		if err != nil || len(p) > 16<<10 || json.Unmarshal(p, &facts) != nil {
			t.Fatalf("%d bytes of facts: %v", len(p), err)
		}
		return facts
	}
	if f := reported(); !cmp.Equal(f.Ancestry, complete) || len(f.CommitTimes.Times) != 257 || len(f.History.Commits) == 0 || len(f.History.Commits) >= 50 {
		t.Errorf("only the history should be shortened, got %+v", f)
	}
	c.Authors = []string{strings.Repeat("a", 14<<10)}
	if a := reported().Ancestry; a.Depth != 300 || a.Ancestors == "" || len(a.Ancestors)%events.AncestorDigits != 0 || !strings.HasPrefix(ancestors, a.Ancestors) {
		t.Errorf("want the newest ancestors that fit, got %+v", a)
	}
}

func TestAncestry_SHA256(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t, "--object-format=sha256")
	one, two := r.Commit("one", nil), r.Commit("two", nil)
	checkAncestry(t, gitsrc.Request{Repository: r.Dir, Commit: two}, events.CommitAncestry{Ancestors: abbreviated(one), Depth: 2})
}
