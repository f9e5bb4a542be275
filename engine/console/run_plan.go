package console

import (
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// planPanel is the data for the panel that shows the changes of a plan.
type planPanel struct {
	events.PlanView
	Summary   string
	Remainder string // counts the changes that only the log has
}

// PlanPanels returns a panel for each plan that the approval covers.
func (a *approvalPanel) PlanPanels() (panels []planPanel) {
	budget := maxPlanBytes
	for _, p := range a.Plans {
		shown := 0
		for ; shown < len(p.Changes); shown++ {
			c := p.Changes[shown]
			if budget -= len(c.Object) + len(c.Diff) + markupBytesPerLine*(3+strings.Count(c.Diff, "\n")); budget < 0 {
				break
			}
		}
		panel := planPanel{p, render.Plan(p), render.PlanRemainder(p, shown)}
		panel.Changes = p.Changes[:shown]
		panels = append(panels, panel)
	}
	return panels
}

// The plans on one page take about maxPlanBytes. The rest is in the full plans.
const (
	maxPlanBytes       = 120 << 10
	markupBytesPerLine = 30
)

// diffLine is a line of a unified diff and its CSS class.
type diffLine struct{ Class, Text string }

var diffClasses = map[byte]string{'+': "good", '-': "bad"}

// DiffLines splits a unified diff into lines.
func (planPanel) DiffLines(diff string) (lines []diffLine) {
	for line := range strings.Lines(diff) {
		lines = append(lines, diffLine{diffClasses[line[0]], strings.TrimSuffix(line, "\n")})
	}
	return lines
}
