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
	for _, p := range a.Plans {
		panels = append(panels, planPanel{p, render.Plan(p), render.PlanRemainder(p, len(p.Changes))})
	}
	return panels
}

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
