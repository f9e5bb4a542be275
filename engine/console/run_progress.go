package console

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// progressNode is a state in the progress diagram of a run.
type progressNode struct {
	State string
	Class string // CSS classes, such as "done", "now people gate" or "next"
	Icon  string
	Small []string
	Since *time.Time // when the run entered the state; set only for the current one
	Is    string     // status text for screen readers; empty if Small has the status
	Fold  int        // number of collapsed states that the node represents, or 0
}

// Limits on the nodes shown before and after the current state.
const (
	maxNodesBefore = 5
	maxNodesAfter  = 4
)

// maxNodeFacts limits the results below a node, because a forEach can have many.
const maxNodeFacts = 6

// buildProgress returns the completed, current and upcoming states of a run. If the
// run returned to an earlier state, the states in between are omitted; the activity
// list still shows them.
func buildProgress(r *events.RunView) []progressNode {
	var done []progressNode
	for i, s := range r.Path {
		if again := slices.IndexFunc(done, func(d progressNode) bool { return d.State == s.State }); again >= 0 {
			done = done[:again]
		}
		done = append(done, enteredNode(r, s, i == len(r.Path)-1))
	}
	var next []progressNode
	for _, a := range r.Ahead {
		n := progressNode{State: a.State, Class: "next", Icon: stateIcon(a.Kind), Is: "not started"}
		if a.Kind == "approval" {
			n.Class += " gate"
		}
		next = append(next, n)
	}
	if more := len(done) - maxNodesBefore - 1; more > 1 {
		done = append([]progressNode{{Class: "done", Fold: more, Is: "completed"}}, done[more:]...)
	}
	if more := len(next) - maxNodesAfter; more > 1 {
		next = slices.Concat(next[:maxNodesAfter-1], []progressNode{{Class: "next", Fold: more, Is: "not started"}}, next[len(next)-1:])
	}
	return append(done, next...)
}

// enteredNode returns the node for a state that the run has entered.
func enteredNode(r *events.RunView, s events.Step, last bool) progressNode {
	p := progressNode{State: s.State, Class: "done", Icon: "check", Is: "completed"}
	if s.LeftAt != nil && s.Kind != "final" {
		p.Small = append(p.Small, render.Duration(s.LeftAt.Sub(s.EnteredAt)))
	}
	switch {
	case s.Outcome != "" && s.Outcome != events.Succeeded && s.Kind != "final":
		p.Class, p.Icon, p.Is = "now bad", "x", ""
		if s.Outcome == events.Superseded { // a superseded run is not shown as failed
			p.Class, p.Icon = "now still", "slash"
		}
		p.Small = append([]string{strings.ToLower(render.OutcomeLabel(s.Outcome))}, p.Small...)
	case s.Kind == "final":
		p.Icon, p.Is = "flag", "final state"
		if r.Outcome != events.Succeeded {
			p.Class = "next"
		}
	case last && r.Status != "done":
		p.Icon, p.Is, p.Since = stateIcon(s.Kind), "current state", &s.EnteredAt
		p.Class = "now work"
		if r.Status == "waiting" {
			p.Class = "now people"
		}
	case s.Kind == "approval":
		p.Icon = "person"
		p.Small = append(p.Small, strings.Join(approvedBy(r, s), ", "))
	}
	if facts := summarizeChecks(s.Outputs); facts != "" {
		p.Small = append(p.Small, facts)
	}
	if s.Kind == "approval" {
		p.Class += " gate"
	}
	return p
}

func stateIcon(kind string) string {
	switch kind {
	case "approval":
		return "person"
	case "deploy", "release":
		return "flow"
	case "wait":
		return "clock"
	case "final":
		return "flag"
	case "compensate":
		return "undo"
	}
	return "work"
}

// approvedBy returns the users who approved during one visit to a state.
func approvedBy(r *events.RunView, s events.Step) (who []string) {
	for _, d := range r.Decisions {
		if d.State == s.State && d.Visit == s.Visit && (d.Decision == events.Approve || d.Decision == events.Defer) && !slices.Contains(who, d.By) {
			who = append(who, d.By)
		}
	}
	return who
}

// summarizeChecks summarizes the test and scan results in the outputs of the
// built-in task kinds, such as "212 tests, 0 critical".
func summarizeChecks(outputs map[string]any) string {
	var facts []string
	unchecked := len(render.UncheckedScans(map[string]any{"": outputs})) > 0
	for _, o := range withBranchOutputs(outputs) {
		if passed, ok := o["passed"].(float64); ok {
			if failed, _ := o["failed"].(float64); failed > 0 {
				facts = append(facts, fmt.Sprintf("%.0f of %.0f tests failed", failed, passed+failed))
			} else {
				facts = append(facts, fmt.Sprintf("%.0f tests", passed))
			}
		}
		if critical, ok := o["critical"].(float64); ok && (critical > 0 || !unchecked) {
			facts = append(facts, fmt.Sprintf("%.0f critical", critical))
		}
		if high, _ := o["high"].(float64); high > 0 {
			facts = append(facts, fmt.Sprintf("%.0f high", high))
		}
	}
	facts = render.Limit(facts, maxNodeFacts)
	if unchecked {
		facts = append(facts, "vulnerabilities not checked")
	}
	return strings.Join(facts, ", ")
}

// withBranchOutputs returns a state's outputs followed by those of each of its
// branches.
func withBranchOutputs(outputs map[string]any) []map[string]any {
	all := []map[string]any{outputs}
	for _, name := range sortedKeys(outputs) {
		if o, ok := outputs[name].(map[string]any); ok {
			all = append(all, o)
		}
	}
	return all
}

// timeBreakdown is a chart of how long a run was in each state. It is 1000 units
// wide.
type timeBreakdown struct {
	Bars  []timelineBar
	Work  time.Duration // time in all states other than approvals
	Wait  time.Duration // time waiting for approvals
	Words string        // text alternative for screen readers
}

// timelineBar is one segment of a horizontal time chart.
type timelineBar struct {
	X, W        float64
	Class, Text string
}

func newTimeBreakdown(r *events.RunView) timeBreakdown {
	var s timeBreakdown
	var all time.Duration
	until := func(p events.Step) time.Time {
		if p.LeftAt != nil {
			return *p.LeftAt
		}
		return time.Now()
	}
	for _, p := range r.Path {
		if p.Kind != "final" {
			all += until(p).Sub(p.EnteredAt)
		}
	}
	var words []string
	x := 0.0
	for _, p := range r.Path {
		d := until(p).Sub(p.EnteredAt)
		if p.Kind == "final" || d < all/500 {
			continue
		}
		b := timelineBar{X: x, W: max(2, 1000*float64(d)/float64(all)-2), Class: "f-water", Text: p.State + ": " + render.Duration(d)}
		switch p.Kind {
		case "approval":
			b.Class = "f-people"
			s.Wait += d
		default:
			s.Work += d
		}
		x += 1000 * float64(d) / float64(all)
		s.Bars, words = append(s.Bars, b), append(words, b.Text)
	}
	s.Words = strings.Join(words, "; ")
	return s
}
