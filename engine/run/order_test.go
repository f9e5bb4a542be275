package run_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

func TestOrderCommits(t *testing.T) {
	own, live := strings.Repeat("a", 40), strings.Repeat("b", 40)
	for name, c := range map[string]struct {
		ancestry      events.CommitAncestry
		liveAncestors string
		liveDepth     int
		order         string
		commits       int
	}{
		"no ancestry":                      {order: record.OrderUnknown},
		"the build saw a newer commit":     {ancestry: events.CommitAncestry{Behind: map[string]int{live: 900}}, order: record.OrderOlder, commits: 900},
		"the build saw an older commit":    {ancestry: events.CommitAncestry{Ahead: map[string]int{live: 900}}, order: record.OrderNewer, commits: 900},
		"an ancestor of the live commit":   {ancestry: events.CommitAncestry{Depth: 7}, liveAncestors: "ccccccccaaaaaaaa", liveDepth: 10, order: record.OrderOlder, commits: 3},
		"an ancestor in a shallow history": {liveAncestors: "aaaaaaaa", liveDepth: 10, order: record.OrderOlder},
		"a descendant":                     {ancestry: events.CommitAncestry{Ancestors: "bbbbbbbb", Depth: 12}, liveDepth: 10, order: record.OrderNewer, commits: 2},
		"diverged":                         {ancestry: events.CommitAncestry{Ancestors: "cccccccc", Depth: 2}, liveAncestors: "cccccccc", liveDepth: 5, order: record.OrderUnknown},
		"a prefix that spans two commits":  {liveAncestors: "ccccaaaaaaaacccc", order: record.OrderUnknown},
		"a prefix of another commit":       {ancestry: events.CommitAncestry{Depth: 12}, liveAncestors: "aaaaaaaa", liveDepth: 10, order: record.OrderUnknown},
	} {
		order, commits := run.OrderCommits(record.Candidate{Artifact: record.Artifact{Source: record.Source{Commit: own}}, Ancestry: c.ancestry},
			record.LiveArtifact{Artifact: record.Artifact{Source: record.Source{Commit: live}, Depth: c.liveDepth}, Ancestors: c.liveAncestors})
		if order != c.order || commits != c.commits {
			t.Errorf("%s: got %s by %d commits, want %s by %d", name, order, commits, c.order, c.commits)
		}
	}
}
