package measures

import (
	"encoding/json"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// encodeGraph reads the ancestry and commit times that a build reported. The graph
// has one entry "ID,SECONDS,PARENT,…" for each commit, separated by spaces. It is a
// string because the builds of a whole year stay in memory. Malformed facts are ignored.
func encodeGraph(commit string, facts map[string]any) (depth int, graph string) {
	var ancestry events.CommitAncestry
	var times events.CommitTimes
	if !decodeFact(facts[events.FactAncestry], &ancestry) {
		return 0, ""
	}
	if !decodeFact(facts[events.FactCommitTimes], &times) || strings.Trim(ancestry.Ancestors, "0123456789abcdef") != "" {
		return ancestry.Depth, ""
	}
	ids := []string{abbreviate(commit)}
	for rest := ancestry.Ancestors; len(rest) >= events.AncestorDigits; rest = rest[events.AncestorDigits:] {
		ids = append(ids, rest[:events.AncestorDigits])
	}
	var entries []string
	for i := range min(len(ids), len(times.Times), len(times.Parents)) {
		entry := ids[i] + "," + strconv.FormatInt(times.Times[i], 10)
		for _, parent := range times.Parents[i] {
			if parent > i && parent < len(ids) {
				entry += "," + ids[parent]
			}
		}
		entries = append(entries, entry)
	}
	return ancestry.Depth, strings.Join(entries, " ")
}

func decodeFact(fact, into any) bool {
	p, err := json.Marshal(fact)
	return err == nil && json.Unmarshal(p, into) == nil
}

func abbreviate(commit string) string { return commit[:min(len(commit), events.AncestorDigits)] }

// commitGraph combines what the builds of one repository reported, by abbreviated commit.
type commitGraph map[string]*commitNode

// commitNode is a commit. Times are milliseconds, and 0 if unknown.
type commitNode struct {
	committed  int64
	firstBuilt int64 // start time of the first run that built this commit
	depth      int
	parents    []*commitNode
	// liveIn is the last environment in which this commit was found to be live. One
	// field is enough because environments are processed one at a time.
	liveIn string
}

func (g commitGraph) node(commit string) *commitNode {
	id := abbreviate(commit)
	if g[id] == nil {
		g[id] = &commitNode{}
	}
	return g[id]
}

// addBuild adds a build of a run that started at the given time.
func (g commitGraph) addBuild(b Build, started int64) {
	for entry := range strings.FieldsSeq(b.Graph) {
		id, rest, _ := strings.Cut(entry, ",")
		seconds, parents, _ := strings.Cut(rest, ",")
		n := g.node(id)
		if t, err := strconv.ParseInt(seconds, 10, 40); err == nil && t > 0 {
			n.committed = t * 1000
		}
		if parents == "" || strings.Count(parents, ",") < len(n.parents) { // keep the known parents unless this build lists more of them
			continue
		}
		n.parents = nil
		for parent := range strings.SplitSeq(parents, ",") {
			n.parents = append(n.parents, g.node(parent))
		}
	}
	n := g.node(b.Commit)
	if b.At > 0 {
		n.committed = b.At
	}
	if n.firstBuilt == 0 || started < n.firstBuilt {
		n.firstBuilt = started
	}
	n.depth = max(n.depth, b.Depth)
}

// markLive marks a commit and its known ancestors as live in an environment. It
// returns the ones that were not live before, starting with n.
func (n *commitNode) markLive(environment string) (added []*commitNode) {
	if n.liveIn == environment {
		return nil
	}
	n.liveIn, added = environment, []*commitNode{n}
	for i := 0; i < len(added); i++ {
		for _, parent := range added[i].parents {
			if parent.liveIn != environment {
				parent.liveIn, added = environment, append(added, parent)
			}
		}
	}
	return added
}
