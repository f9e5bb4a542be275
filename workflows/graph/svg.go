package graph

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

// svgLabelWidth is the maximum length of an edge label. The edge's tooltip has the
// full text.
const svgLabelWidth = 26

// svgStyle colors the drawing for light and dark backgrounds. It avoids CSS
// variables, which some viewers do not support.
const svgStyle = `
text{font-family:system-ui,-apple-system,"Segoe UI",Roboto,"DejaVu Sans",sans-serif;fill:#1f2328}
.page{fill:#fff}.name{font-size:13px;font-weight:600}.more{font-size:10.5px;fill:#57606a}
.box rect{fill:#f6f8fa;stroke:#8c959f;stroke-width:1.2}.deploy rect{fill:#eaf3ff;stroke:#4a86c5}
.approval rect{fill:#fff5d6;stroke:#b58900}.wait rect{stroke-dasharray:4 3}.good rect{fill:#dff5e5;stroke:#2e8b57}
.bad rect{fill:#fdeceb;stroke:#c0392b}.compensate rect{fill:#fdf1e7;stroke:#c46a1b}
.visited rect{stroke:#1f6feb;stroke-width:2.4}.current rect{fill:#1f6feb;stroke:#0b3d91;stroke-width:2.4}
.current text{fill:#fff}.box .halo{fill:none;stroke:#1f6feb;stroke-width:9;opacity:.3}
.took{font-size:10.5px;font-weight:600;fill:#1f6feb}.stub{stroke:#57606a;stroke-width:1.4}.to{font-weight:600;fill:#1f2328}
a:hover rect,a:focus-visible rect{stroke-width:3.6}
.way{fill:none;stroke:#57606a;stroke-width:1.4}.aside{stroke:#c08b76}
.called{stroke:#8250df}.taken{stroke:#1f6feb;stroke-width:2.6}
.tip{fill:#57606a}.tip.aside{fill:#c08b76}.tip.called{fill:#8250df}.tip.taken{fill:#1f6feb}.tip.aside,.tip.called,.tip.taken{stroke:none}
.label{font-size:10.5px;fill:#57606a;paint-order:stroke;stroke:#fff;stroke-width:4px;stroke-linejoin:round}
@media (prefers-color-scheme:dark){text{fill:#e6edf3}.page{fill:#0d1117}.more{fill:#9da7b3}
.box rect{fill:#1b222c;stroke:#6e7681}.deploy rect{fill:#12263f;stroke:#4a86c5}.approval rect{fill:#352a08;stroke:#c69b1c}
.good rect{fill:#10301d;stroke:#3fb26f}.bad rect{fill:#3a1512;stroke:#e0665a}.compensate rect{fill:#35220f;stroke:#d98a3d}
.visited rect{stroke:#58a6ff}.current rect{fill:#1f6feb;stroke:#a5d0ff}.current text{fill:#fff}
.way{stroke:#8b949e}.aside{stroke:#96604b}.called{stroke:#b794f4}.taken{stroke:#58a6ff}
.tip{fill:#8b949e}.tip.aside{fill:#96604b}.tip.called{fill:#b794f4}.tip.taken{fill:#58a6ff}
.took{fill:#58a6ff}.stub{stroke:#8b949e}.label{fill:#9da7b3;stroke:#0d1117}.to{fill:#e6edf3}}
`

// Frame describes the page that contains an SVG. The zero value means a standalone
// image.
type Frame struct {
	// Embedded is true if the page has its own style sheet. The SVG then has classes,
	// but no colors or IDs.
	Embedded bool
	// Link returns the URL that a state's box links to, or "".
	Link func(state string) string
}

// SVG renders the workflow as a standalone image with a text description. It loads
// no fonts or files and contains no scripts.
func SVG(w *workflows.Workflow, t Trace) string { return SVGIn(w, t, Frame{}) }

// SVGIn renders the workflow as an SVG for the page that f describes.
func SVGIn(w *workflows.Workflow, t Trace, f Frame) string {
	c := newChart(w, t)
	l := newLayout(c)
	left, width, height := l.left-margin, l.right-l.left+2*margin, l.height
	var b strings.Builder
	fmt.Fprintf(&b, `<svg xmlns="http://www.w3.org/2000/svg" width="%.0f" height="%.0f" viewBox="%.0f 0 %.0f %.0f"`, width, height, left, width, height)
	switch {
	case f.Embedded:
		fmt.Fprintf(&b, ">\n<title>%s</title>\n<desc>%s</desc>\n", escapeSVG(c.heading()), escapeSVG(c.altText()))
	default:
		role := "img"
		if f.Link != nil { // links inside role="img" are not interactive
			role = "group"
		}
		fmt.Fprintf(&b, ` role="%s" aria-labelledby="t d">`+"\n", role)
		fmt.Fprintf(&b, "<title id=\"t\">%s</title>\n<desc id=\"d\">%s</desc>\n<style>%s</style>\n", escapeSVG(c.heading()), escapeSVG(c.altText()), svgStyle)
		fmt.Fprintf(&b, `<rect class="page" x="%.0f" width="%.0f" height="%.0f" rx="8"/>`+"\n", left, width, height)
	}
	if c.initial >= 0 {
		first := l.boxes[c.initial]
		fmt.Fprintf(&b, "<circle class=\"tip\" cx=\"%.1f\" cy=\"%.1f\" r=\"6\"/>\n", first.x, margin)
		writeArrow(&b, "way", "", "", [][2]float64{{first.x, margin + 6}, {first.x, first.y}})
	}
	over := slices.SortedStableFunc(slices.Values(l.lines), func(a, b *edge) int { return cmp.Compare(a.zOrder(), b.zOrder()) })
	for _, e := range over {
		from, to := sanitizeLabel(c.nodes[e.from].name, nameWidth), sanitizeLabel(c.nodes[e.to].name, nameWidth)
		title := from + " → " + to
		if e.label != "" {
			title += ": " + sanitizeLabel(e.label, 400)
		}
		writeArrow(&b, e.cssClass(), fmt.Sprintf(` data-from="%s" data-to="%s"`, escapeSVG(from), escapeSVG(to)), title, l.routePoints(e))
	}
	for i := range c.nodes {
		for _, p := range l.ports[i] {
			l.writeEdgeLabel(&b, p)
		}
	}
	for i, n := range c.nodes {
		href := ""
		if f.Link != nil {
			href = f.Link(n.name)
		}
		if href != "" {
			fmt.Fprintf(&b, `<a href="%s">`, escapeSVG(href))
		}
		l.writeNode(&b, i)
		if href != "" {
			b.WriteString("</a>")
		}
		b.WriteByte('\n')
	}
	b.WriteString("</svg>\n")
	return b.String()
}

// zOrder returns the stacking order of an edge. Success edges are drawn over other
// edges, and edges that the run took are on top.
func (e *edge) zOrder() int {
	if e.taken {
		return 3
	}
	return int(edgeEvent - e.kind)
}

func (e *edge) cssClass() string {
	class := []string{"way", "way aside", "way called"}[e.kind]
	if e.taken {
		class += " taken"
	}
	return class
}

// writeArrow draws an edge with rounded corners and an arrowhead.
func writeArrow(b *strings.Builder, class, attributes, title string, points [][2]float64) {
	last := len(points) - 1
	end := points[last]
	points[last][1] -= 6 // leave space for the arrowhead
	fmt.Fprintf(b, `<path class="%s"%s d="M%.1f %.1f`, class, attributes, points[0][0], points[0][1])
	for i := 1; i < last; i++ {
		p, q, r := points[i-1], points[i], points[i+1]
		in, out := cornerStart(q, p), cornerStart(q, r)
		fmt.Fprintf(b, "L%.1f %.1fQ%.1f %.1f %.1f %.1f", in[0], in[1], q[0], q[1], out[0], out[1])
	}
	fmt.Fprintf(b, "L%.1f %.1f\">", points[last][0], points[last][1])
	if title != "" {
		fmt.Fprintf(b, "<title>%s</title>", escapeSVG(title))
	}
	b.WriteString("</path>\n")
	fmt.Fprintf(b, `<path class="tip%s" d="M%.1f %.1fl-4 -7h8z"/>`+"\n", strings.TrimPrefix(class, "way"), end[0], end[1])
}

// cornerStart returns the point between p and q where the rounded corner at p
// starts.
func cornerStart(p, q [2]float64) [2]float64 {
	d := math.Hypot(q[0]-p[0], q[1]-p[1])
	if d == 0 {
		return p
	}
	r := min(7, d/2)
	return [2]float64{p[0] + (q[0]-p[0])*r/d, p[1] + (q[1]-p[1])*r/d}
}

// writeEdgeLabel draws the label of an edge below its source state.
func (l *layout) writeEdgeLabel(b *strings.Builder, p *port) {
	when, to := p.edge.caption(l.chart)
	if when+to == "" {
		return
	}
	y := l.boxes[p.edge.from].y + l.boxes[p.edge.from].h
	if p.edge.stub {
		fmt.Fprintf(b, `<path class="stub" d="M%.1f %.1fv11"/>`+"\n", p.x, y)
		to = `<tspan class="to">` + escapeSVG(to) + `</tspan>`
	}
	fmt.Fprintf(b, `<text class="label" x="%.1f" y="%.1f">%s%s</text>`+"\n", p.x+5, y+14, escapeSVG(when), to)
}

func (l *layout) writeNode(b *strings.Builder, i int) {
	n, at := l.chart.nodes[i], l.boxes[i]
	class, round := "box "+n.kind, 6.0
	if n.kind == "final" {
		class, round = "box bad", 18.0
		if n.final == "succeeded" {
			class = "box good"
		}
	}
	if n.visited {
		class += " visited"
	}
	if n.current {
		class += " current"
		if n.kind != "approval" { // an approval only waits, so it is not styled as work in progress
			class += " work"
		}
	}
	place := fmt.Sprintf(`x="%.1f" y="%.1f" width="%.1f" height="%.1f" rx="%.0f"`, at.x-at.w/2, at.y, at.w, at.h, round)
	fmt.Fprintf(b, `<g class="%s">`, class)
	if n.current {
		fmt.Fprintf(b, `<rect class="halo" %s/>`, place)
	}
	fmt.Fprintf(b, `<rect %s/>`, place)
	y := at.y + padY + 13
	fmt.Fprintf(b, `<text class="name" text-anchor="middle" x="%.1f" y="%.1f">%s</text>`, at.x, y, escapeSVG(sanitizeLabel(n.name, nameWidth)))
	for _, d := range l.boxLines(i) {
		y += lineHeight
		fmt.Fprintf(b, `<text class="more" text-anchor="middle" x="%.1f" y="%.1f">%s</text>`, at.x, y, escapeSVG(d))
	}
	b.WriteString("</g>")
	if n.duration != "" {
		fmt.Fprintf(b, `<text class="took" text-anchor="end" x="%.1f" y="%.1f">%s</text>`, at.x-at.w/2-durationGap, at.y+at.h/2+4, escapeSVG(n.duration))
	}
}

func (c *chart) heading() string {
	title := "Workflow " + sanitizeLabel(c.title, nameWidth)
	if c.runID != "" {
		title += ", with the path of run " + sanitizeLabel(c.runID, nameWidth)
	}
	return title
}

// altText describes the drawing for screen readers.
func (c *chart) altText() string {
	var parts []string
	if c.initial >= 0 {
		parts = append(parts, "A run starts in "+c.nodes[c.initial].name+".")
	}
	for i, n := range c.nodes {
		text := n.name + ", " + n.kind
		if n.current {
			text += ", current state"
		} else if n.visited {
			text += ", visited"
		}
		if n.duration != "" {
			text += " (" + n.duration + ")"
		}
		var to []string
		for _, e := range c.edges {
			if e.from != i {
				continue
			}
			word := c.nodes[e.to].name
			if e.label != "" {
				word += " (" + e.label + ")"
			}
			to = append(to, word)
		}
		if n.final != "" {
			text += ", ends the run as " + n.final
		} else if len(to) > 0 {
			text += ", leads to " + strings.Join(to, "; ")
		}
		parts = append(parts, text+".")
	}
	return sanitizeLabel(strings.Join(parts, " "), 8000)
}

var svgEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", `"`, "&#34;", "'", "&#39;")

func escapeSVG(s string) string { return svgEscaper.Replace(s) }
