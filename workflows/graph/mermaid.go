package graph

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// Maximum text widths, in characters.
const (
	nameWidth   = 48
	detailWidth = 44
	labelWidth  = 48
)

// Mermaid renders the workflow as a Mermaid flowchart, which many Git providers
// display as an image.
func Mermaid(w *workflows.Workflow, t Trace) string {
	c := newChart(w, t)
	var b strings.Builder
	b.WriteString("flowchart TD\n")
	for i, n := range c.nodes {
		open, shut := mermaidShape(n.kind)
		fmt.Fprintf(&b, "  %s%s\"%s\"%s\n", mermaidID(n.name, i), open, mermaidLabel(n), shut)
	}
	var taken []string
	links := 0
	link := func(from, arrow, label, to string) {
		if label != "" {
			arrow += "|\"" + mermaidEscape(label, labelWidth) + "\"|"
		}
		fmt.Fprintf(&b, "  %s %s %s\n", from, arrow, to)
		links++
	}
	id := func(i int) string { return mermaidID(c.nodes[i].name, i) }
	if c.initial >= 0 {
		b.WriteString("  _start((\" \"))\n")
		link("_start", "-->", "", id(c.initial))
	}
	for _, e := range c.edges {
		if e.taken {
			taken = append(taken, fmt.Sprint(links))
		}
		arrow := "-->"
		if e.kind != edgeSuccess {
			arrow = "-.->"
		}
		link(id(e.from), arrow, e.label, id(e.to))
	}
	if c.onCancel >= 0 {
		b.WriteString("  _cancel([\"cancel\"])\n")
		link("_cancel", "-.->", "", id(c.onCancel))
	}
	c.writeMermaidClasses(&b, id)
	if len(taken) > 0 {
		fmt.Fprintf(&b, "  linkStyle %s stroke:#1f6feb,stroke-width:3px\n", strings.Join(taken, ","))
	}
	return b.String()
}

// mermaidColors are readable on both light and dark backgrounds.
var mermaidColors = []struct{ class, style string }{
	{"approval", "fill:#fff3cd,stroke:#b58900,color:#3d2f00"},
	{"good", "fill:#d9f2e0,stroke:#2e8b57,color:#0d3b20"},
	{"bad", "fill:#fbe0de,stroke:#c0392b,color:#4d120d"},
	{"visited", "stroke:#1f6feb,stroke-width:3px"},
	{"current", "fill:#1f6feb,stroke:#0b3d91,color:#ffffff,stroke-width:3px"},
}

func (c *chart) writeMermaidClasses(b *strings.Builder, id func(int) string) {
	members := map[string][]string{}
	add := func(class string, i int) { members[class] = append(members[class], id(i)) }
	for i, n := range c.nodes {
		if n.current {
			add("current", i)
			continue
		}
		add(n.styleClass(), i)
		if n.visited {
			add("visited", i)
		}
	}
	for _, k := range mermaidColors {
		if ids := members[k.class]; len(ids) > 0 {
			fmt.Fprintf(b, "  classDef %s %s\n  class %s %s\n", k.class, k.style, strings.Join(ids, ","), k.class)
		}
	}
}

// mermaidShape returns the brackets that select the node shape for a kind of state.
func mermaidShape(kind string) (open, shut string) {
	switch kind {
	case "approval":
		return "{{", "}}"
	case "final":
		return "([", "])"
	case "parallel", "forEach", "workflow":
		return "[[", "]]"
	case "wait":
		return "(", ")"
	}
	return "[", "]"
}

func mermaidLabel(n *node) string {
	lines := []string{"<b>" + mermaidEscape(n.name, nameWidth) + "</b>"}
	for _, line := range n.labelLines() {
		lines = append(lines, mermaidEscape(line, detailWidth))
	}
	return strings.Join(lines, "<br>")
}

var plainIDPattern = regexp.MustCompile(`^[a-z][A-Za-z0-9]*$`)

// mermaidReservedWords cannot be used as node IDs.
var mermaidReservedWords = []string{"end", "graph", "flowchart", "subgraph", "style", "linkstyle", "class", "classdef", "click", "direction",
	"default", "call", "href", "interpolate", "visited", "current", "good", "bad", "approval"}

// mermaidID returns the ID of a node: the state's name if that is safe, or else one
// based on its index.
func mermaidID(name string, i int) string {
	if plainIDPattern.MatchString(name) && !slices.Contains(mermaidReservedWords, strings.ToLower(name)) {
		return name
	}
	return fmt.Sprintf("_%d", i)
}

// mermaidEscape prepares s for use between double quotes. Characters that could
// start markup or a directive, or end the string, become character codes.
func mermaidEscape(s string, limit int) string {
	var b strings.Builder
	for _, r := range sanitizeLabel(s, limit) {
		if strings.ContainsRune("\"#;<>&%`\\|{}[]*_~^", r) {
			fmt.Fprintf(&b, "#%d;", r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}
