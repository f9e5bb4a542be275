// Package graph renders the states and transitions of a workflow as Mermaid, DOT or
// SVG. It is pure: the same definition always gives the same output.
//
// The definition need not be valid. Names and expressions are escaped for each
// format, and transitions to unknown states are omitted.
package graph

import (
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// chart is the format-independent model of a workflow diagram.
type chart struct {
	title    string
	runID    string
	nodes    []*node
	edges    []*edge
	initial  int // index of the initial node, or -1
	onCancel int // index of the node that a canceled run goes to, or -1
}

type node struct {
	name     string
	kind     string   // State.Kind
	detail   []string // description lines
	final    string   // outcome of a final state
	visited  bool
	current  bool
	duration string
}

// edge merges the transitions from one state to another.
type edge struct {
	from, to int // indexes of nodes
	label    string
	kind     edgeKind
	taken    bool
	stub     bool // drawn as a label that names the target, instead of a line
}

// caption returns the text at the start of an edge: its condition and, for a stub,
// the target state.
func (e *edge) caption(c *chart) (when, to string) {
	if !e.stub {
		return sanitizeLabel(e.label, svgLabelWidth), ""
	}
	if e.label != "" {
		when = sanitizeLabel(e.label, labelWidth) + " "
	}
	return when + "→ ", sanitizeLabel(c.nodes[e.to].name, nameWidth)
}

// edgeKind classifies an edge by what triggers it.
type edgeKind int

const (
	edgeSuccess edgeKind = iota // the state succeeded
	edgeFailure                 // any other outcome
	edgeEvent                   // an event arrived
)

func newChart(w *workflows.Workflow, t Trace) *chart {
	c := &chart{title: w.Metadata.Name, runID: t.Run, initial: -1, onCancel: -1}
	index := map[string]int{}
	for i, s := range w.Ordered() {
		index[s.Name] = i
		n := &node{name: s.Name, kind: s.Kind(), detail: detailLines(s), final: s.Final, current: s.Name == t.Current, visited: slices.Contains(t.Path, s.Name), duration: sanitizeLabel(t.Took[s.Name], detailWidth)}
		c.nodes = append(c.nodes, n)
	}
	for i, s := range w.Ordered() {
		c.addEdges(i, s, index)
	}
	if i, ok := index[w.Spec.Initial]; ok {
		c.initial = i
	}
	if i, ok := index[w.Spec.OnCancel]; ok {
		c.onCancel = i
	}
	for i := 1; i < len(t.Path); i++ {
		for _, e := range c.edges {
			if c.nodes[e.from].name == t.Path[i-1] && c.nodes[e.to].name == t.Path[i] {
				e.taken = true
			}
		}
	}
	return c
}

// detailLines returns the wrapped description of a state. It omits a line that only
// repeats the state's name.
func detailLines(s *workflows.State) (lines []string) {
	for _, line := range s.Words() {
		if line != s.Name {
			lines = append(lines, wrapWords(sanitizeLabel(line, 4*detailWidth))...)
		}
	}
	return lines
}

// labelLines returns the lines shown below the name of a node.
func (n *node) labelLines() (lines []string) {
	for _, d := range n.detail {
		if n.kind != "final" || d != n.final || d != n.name {
			lines = append(lines, d)
		}
	}
	if n.current {
		lines = append(lines, "current state")
	}
	return lines
}

// styleClass returns "approval", "good" or "bad" (for final states), or "" for the
// default style.
func (n *node) styleClass() string {
	switch {
	case n.kind == "approval":
		return "approval"
	case n.final == events.Succeeded:
		return "good"
	case n.final != "":
		return "bad"
	}
	return ""
}

// wrapWords wraps text at detailWidth.
func wrapWords(text string) (lines []string) {
	line := ""
	for _, word := range strings.Fields(text) {
		if line != "" && len([]rune(line))+1+len([]rune(word)) > detailWidth {
			lines, line = append(lines, line), ""
		}
		if line != "" {
			line += " "
		}
		line += word
	}
	return append(lines, line)
}

// addEdges adds one edge for each target of a state, labeled with all the outcomes
// that lead there. Event transitions get separate edges.
func (c *chart) addEdges(from int, s *workflows.State, index map[string]int) {
	type pendingEdge struct {
		words []string
		kind  edgeKind
	}
	type key struct {
		to      int
		isEvent bool
	}
	ways := map[key]*pendingEdge{}
	var order []key
	add := func(to, word string, m edgeKind) {
		i, ok := index[to]
		if !ok {
			return
		}
		k := key{i, m == edgeEvent}
		w := ways[k]
		if w == nil {
			w = &pendingEdge{kind: m}
			ways[k] = w
			order = append(order, k)
		}
		w.words = append(w.words, word)
		w.kind = min(w.kind, m)
	}
	open, asked := s.Outcomes(), false
	for _, arm := range s.Arms() {
		word, takes := transitionLabel(s, arm, open)
		if arm.When == nil && len(takes) == 0 {
			continue // earlier transitions handle every outcome
		}
		m := edgeFailure
		if slices.Contains(takes, events.Succeeded) {
			m = edgeSuccess
		}
		if arm.When == nil && arm.Key == "" && asked { // the fallback after conditional transitions
			word, m = "otherwise", edgeFailure
		}
		asked = asked || arm.When != nil
		add(arm.To, word, m)
		if arm.When == nil || arm.OutcomesOf() != nil {
			open = slices.DeleteFunc(slices.Clone(open), func(o string) bool { return slices.Contains(takes, o) })
		}
	}
	for _, e := range s.Events {
		add(e.To, "on "+e.Event, edgeEvent)
	}
	for _, k := range order {
		w := ways[k]
		label := strings.Join(slices.Compact(w.words), ", ")
		switch label {
		case events.Succeeded:
			label = "" // success is the default and needs no label
		case events.Succeeded + ", otherwise", events.Succeeded + ", failed":
			label = "always"
		}
		c.edges = append(c.edges, &edge{from: from, to: k.to, label: label, kind: w.kind})
	}
}

// outcomeTestPattern matches outcome == "NAME", which labels shorten to NAME.
var outcomeTestPattern = regexp.MustCompile(`\boutcome == ["']([A-Za-z]+)["']`)

// transitionLabel returns the label of a transition, and the outcomes that it
// handles among those in open, which no earlier transition handled.
func transitionLabel(s *workflows.State, arm *workflows.Transition, open []string) (words string, takes []string) {
	for _, o := range open {
		if arm.Takes(o) && o != "cancelled" && o != "superseded" {
			takes = append(takes, o)
		}
	}
	if arm.When != nil {
		if only := arm.OutcomesOf(); only != nil {
			words := make([]string, len(only))
			for i, o := range only {
				words[i] = outcomeLabel(o)
			}
			return strings.Join(words, ", "), only
		}
		return outcomeTestPattern.ReplaceAllString(strings.Join(strings.Fields(arm.When.Source), " "), "$1"), takes
	}
	switch {
	case len(arm.Outcomes) == 1:
		return outcomeLabel(arm.Outcomes[0]), takes
	case len(takes) == 1:
		return outcomeLabel(takes[0]), takes
	case s.Kind() == "approval" && len(takes) == 2:
		return outcomeLabel(takes[0]) + ", " + outcomeLabel(takes[1]), takes
	case len(takes) == len(s.Outcomes()) || len(takes) == len(s.Outcomes())-1 && len(takes) > 0 && takes[0] == events.Succeeded:
		return "always", takes
	}
	return "otherwise", takes
}

// outcomeLabel returns the display form of an outcome.
func outcomeLabel(outcome string) string {
	if outcome == "timedOut" {
		return "timed out"
	}
	return outcome
}

// sanitizeLabel collapses s to one line, removes control characters and truncates it
// to limit characters.
func sanitizeLabel(s string, limit int) string {
	s = strings.Map(func(r rune) rune {
		if unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r) || r == utf8.RuneError {
			return ' '
		}
		return r
	}, s)
	return render.Truncate(strings.Join(strings.Fields(s), " "), limit)
}

// Trace is the path that a run has taken. The zero value means no run.
type Trace struct {
	Run     string   // run ID
	Path    []string // the states that it entered, in order
	Current string   // the current state; empty if the run has ended
	// Took is the formatted time spent in each state.
	Took map[string]string
}

// TraceOf returns the trace of a run at the time now.
func TraceOf(r events.RunView, now time.Time) Trace {
	t := Trace{Run: r.ID, Took: map[string]string{}}
	spent := map[string]time.Duration{}
	for _, s := range r.Path {
		t.Path = append(t.Path, s.State)
		left := now
		if s.LeftAt != nil {
			left = *s.LeftAt
		} else if r.EndedAt != nil {
			left = *r.EndedAt
		}
		spent[s.State] += left.Sub(s.EnteredAt)
		t.Took[s.State] = workflows.Humanize(spent[s.State])
	}
	if r.Status != "done" {
		t.Current = r.State
		return t
	}
	delete(t.Took, r.State) // a final state has no duration
	if r.State != "" && !slices.Contains(t.Path, r.State) {
		t.Path = append(t.Path, r.State)
	}
	return t
}
