package gitsrc_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func TestHistory_ListsCommitsNewToDeployedOnes(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t)
	old := r.Commit("old", nil)
	production := r.Commit("production", nil)
	r.Git("checkout", "-q", "-b", "hotfix")
	hotfix := r.Commit("hotfix", nil)
	r.Git("checkout", "-q", "main")
	staging := r.Commit("staging\n\nwith a body", nil)
	r.Git("checkout", "-q", "-b", "topic", old)
	topic := r.Commit(strings.Repeat("ä", 200)+"\x07", nil)
	r.Git("checkout", "-q", "main")
	r.Git("-c", "user.name=x", "-c", "user.email=x@x", "merge", "-q", "--no-ff", "-m", "merge", "topic")
	merge := r.Git("rev-parse", "HEAD")

	c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: merge, Running: []string{production, staging, hotfix}})
	if c.History == nil {
		t.Fatalf("there is no history: %+v", c)
	}
	if diff := cmp.Diff(map[string]events.HistorySince{
		production: {Bases: []string{production}, Commits: 3},
		staging:    {Bases: []string{staging}, Commits: 2},
		hotfix:     {Bases: []string{production}, Commits: 3},
	}, c.History.Since); diff != "" {
		t.Errorf("since (-want +got)\n%s", diff)
	}
	parents := map[string][]string{}
	for _, e := range c.History.Commits {
		for _, p := range e.Parents {
			name := "?"
			if p >= 0 {
				name = c.History.Commits[p].Commit
			}
			parents[e.Commit] = append(parents[e.Commit], name)
		}
		if e.Author == "" || len([]rune(e.Subject)) > 100 || strings.ContainsAny(e.Subject, "\n\x07") {
			t.Errorf("commit %+v", e)
		}
	}
	if diff := cmp.Diff(map[string][]string{merge: {staging, topic}, staging: {"?"}, topic: {"?"}}, parents); diff != "" || c.History.More {
		t.Errorf("parents (-want +got)\n%s", diff)
	}

	if c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: merge}); c.History != nil {
		t.Errorf("where nothing runs there is a history: %+v", c.History)
	}
}

func TestHistory_Truncated(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t)
	first := r.Commit("first", nil)
	changes := make([]string, 60)
	for i := range changes {
		changes[i] = fmt.Sprint("change ", i)
	}
	r.Commits(changes...)
	c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: "main", Running: []string{first, events.NoCommit}})
	if h := c.History; h == nil || len(h.Commits) != 50 || !h.More || h.Since[first].Commits != 60 || h.Commits[0].Subject != "change 59" {
		t.Errorf("got %+v", h)
	}
}

func TestAuthors_OfSquashMerge(t *testing.T) {
	t.Parallel()
	r := workertest.NewRepo(t)
	live := r.Commit("live", nil)
	r.Git("checkout", "-q", "-b", "topic")
	r.Author = "Ana <ana@acme.example>"
	r.Commit("pay\x02\n\nCo-authored-by: Cy <cy@acme.example>", map[string]string{"a.txt": "1"})
	r.Git("checkout", "-q", "main")
	r.Author = "Ben <ben@acme.example>"
	r.Git("-c", "user.name=Ben", "-c", "user.email=ben@acme.example", "merge", "-q", "--squash", "topic")
	r.Git("-c", "user.name=Ben", "-c", "user.email=ben@acme.example", "commit", "-q", "--no-edit", "--author", r.Author)
	squash := r.Git("rev-parse", "HEAD")
	head := r.Commit("typo", nil)

	c := mustClone(t, gitsrc.Request{Repository: r.Dir, Commit: head, Running: []string{live, squash}})
	if diff := cmp.Diff([]string{"ana@acme.example", "ben@acme.example", "cy@acme.example"}, c.Authors); diff != "" {
		t.Errorf("authors (-want +got)\n%s", diff)
	}
	if diff := cmp.Diff([]any{head[:12], squash[:12]}, c.Facts()[events.FactNewCommits]); diff != "" {
		t.Errorf("new commits (-want +got)\n%s", diff)
	}
}
