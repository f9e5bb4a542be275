package graph

import (
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// DOT renders the workflow in the Graphviz DOT language.
func DOT(w *workflows.Workflow, t Trace) string {
	c := newChart(w, t)
	var b strings.Builder
	fmt.Fprintf(&b, "digraph %s {\n", dotQuote(c.title, nameWidth))
	b.WriteString("  graph [rankdir=TB, fontname=\"sans-serif\", nodesep=0.4, ranksep=0.5]\n" +
		"  node [shape=box, style=\"rounded,filled\", fillcolor=\"#ffffff\", color=\"#57606a\", fontname=\"sans-serif\", fontsize=11]\n" +
		"  edge [color=\"#57606a\", fontname=\"sans-serif\", fontsize=10]\n")
	for i, n := range c.nodes {
		fmt.Fprintf(&b, "  n%d [label=%s%s]\n", i, dotLabel(n), dotStyle(n))
	}
	if c.initial >= 0 {
		fmt.Fprintf(&b, "  start [shape=circle, label=\"\", width=0.15, fillcolor=\"#57606a\"]\n  start -> n%d\n", c.initial)
	}
	for _, e := range c.edges {
		var attrs []string
		if e.label != "" {
			attrs = append(attrs, "label="+dotQuote(e.label, labelWidth))
		}
		if e.kind != edgeSuccess {
			attrs = append(attrs, "style=dashed")
		}
		if e.taken {
			attrs = append(attrs, "color=\"#1f6feb\"", "penwidth=2.5")
		}
		fmt.Fprintf(&b, "  n%d -> n%d", e.from, e.to)
		if len(attrs) > 0 {
			b.WriteString(" [" + strings.Join(attrs, ", ") + "]")
		}
		b.WriteByte('\n')
	}
	if c.onCancel >= 0 {
		fmt.Fprintf(&b, "  cancel [shape=plaintext, style=\"\", label=\"cancel\"]\n  cancel -> n%d [style=dashed]\n", c.onCancel)
	}
	b.WriteString("}\n")
	return b.String()
}

func dotLabel(n *node) string {
	lines := append([]string{n.name}, n.labelLines()...)
	for i := range lines {
		lines[i] = dotEscape(sanitizeLabel(lines[i], detailWidth))
	}
	return "\"" + strings.Join(lines, "\\n") + "\""
}

var dotStyles = map[string]string{
	"approval": ", shape=hexagon, style=filled, fillcolor=\"#fff3cd\", color=\"#b58900\"",
	"good":     ", fillcolor=\"#d9f2e0\", color=\"#2e8b57\"",
	"bad":      ", fillcolor=\"#fbe0de\", color=\"#c0392b\"",
}

func dotStyle(n *node) string {
	if n.current {
		return ", fillcolor=\"#1f6feb\", fontcolor=\"#ffffff\", color=\"#0b3d91\", penwidth=2.5"
	}
	style := dotStyles[n.styleClass()]
	if n.visited {
		style += ", penwidth=2.5, color=\"#1f6feb\""
	}
	return style
}

// dotQuote returns s as a quoted DOT string of at most limit characters.
func dotQuote(s string, limit int) string { return "\"" + dotEscape(sanitizeLabel(s, limit)) + "\"" }

// dotEscape escapes quotes and backslashes.
func dotEscape(s string) string { return strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(s) }
