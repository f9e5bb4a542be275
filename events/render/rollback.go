package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// Row is one labeled entry of a summary. It has at least one line.
type Row struct {
	Label   string
	Lines   []Line
	Caution bool // whether the row is a warning to consider before continuing
}

// Line is one line of a row. Run and At, if set, are shown after the text.
type Line struct {
	Text string
	Run  string // ID of the run that the line is about
	At   time.Time
}

// Limits on the lists of a summary, so that it fits a screen and a chat message.
const (
	maxCommits   = 10
	maxTasks     = 10
	maxLiveTasks = 5
	maxApprovers = 8
)

// Rollback summarizes what a rollback will do.
func Rollback(p *events.RollbackPlan) []Row {
	rows := []Row{currentRow(p.Current), versionRow("Roll back to", &p.Target), commitsRow(p), tasksRow(p.Tasks, p.TasksIncomplete)}
	return append(rows, conditionRows(p)...)
}

// Restart summarizes what a restart will do.
func Restart(p *events.RollbackPlan) []Row {
	return append([]Row{versionRow("Version", &p.Target)}, conditionRows(p)...)
}

func currentRow(d *events.DeploymentView) Row {
	const label = "Current version"
	if d == nil || len(ArtifactsOf(d)) == 0 {
		return textRow(label, "none (the environment is stopped)")
	}
	row := versionRow(label, d)
	switch d.Status {
	case events.DeploymentInProgress:
		row.Lines[0].Text += ", still being deployed"
	case events.DeploymentFailed:
		row.Lines[0].Text += ", whose deployment failed"
	}
	return row
}

func versionRow(label string, d *events.DeploymentView) Row {
	return Row{Label: label, Lines: []Line{{Text: Version(ArtifactsOf(d))}, {Text: d.Title, Run: d.Run, At: d.At}}}
}

func commitsRow(p *events.RollbackPlan) Row {
	const label = "Commits removed"
	total, listed := len(p.Commits), p.Commits[:min(len(p.Commits), maxCommits)]
	var row Row
	switch {
	case p.SettingsOnly:
		return textRow(label, "none, only the deploy settings change")
	case p.CommitsRemoved == nil && total == 0:
		return textRow(label, "unknown")
	case p.CommitsRemoved == nil:
		row = textRow(label, fmt.Sprint("at least ", total))
	case *p.CommitsRemoved == 0:
		return textRow(label, "none")
	default:
		total = *p.CommitsRemoved
		row = textRow(label, fmt.Sprint(total))
	}
	for _, c := range listed {
		text := strings.TrimSpace(shortCommit(c.Commit) + " " + c.Subject)
		if c.Author != "" {
			text += " (" + c.Author + ")"
		}
		row.Lines = append(row.Lines, Line{Text: text})
	}
	if more := total - len(listed); more > 0 && len(listed) > 0 {
		row.Lines = append(row.Lines, Line{Text: fmt.Sprintf("and %d more", more)})
	}
	return row
}

// tasksRow lists the newest tasks, oldest first. Those that ran the live version
// come last, with one line for each state.
func tasksRow(tasks []events.EnvironmentTask, incomplete bool) Row {
	const label = "Tasks not undone"
	if len(tasks) == 0 && incomplete {
		return textRow(label, "unknown")
	}
	if len(tasks) == 0 {
		return textRow(label, "none")
	}
	row := Row{Label: label, Caution: true}
	var released, live []Line
	byState := map[string][]events.EnvironmentTask{}
	for _, t := range tasks {
		if t.Live {
			byState[t.State] = append(byState[t.State], t)
		}
	}
	for _, t := range tasks {
		text := t.State
		if t.Kind != "" && t.Kind != t.State {
			text += " (" + t.Kind + ")"
		}
		if !t.Live {
			released = append(released, Line{Text: text + taskOutcome(t), Run: t.Run, At: t.At})
		} else if runs := byState[t.State]; runs[len(runs)-1] == t {
			live = append(live, Line{Text: t.State + " (live version)" + repeatedOutcomes(runs), Run: t.Run, At: t.At})
		}
	}
	row.Lines = slices.Concat(newestLines(released, maxTasks, "earlier task"), newestLines(live, maxLiveTasks, "earlier job"))
	return row
}

func taskOutcome(t events.EnvironmentTask) string {
	if t.Outcome == "" {
		return ""
	}
	return " " + Outcome(t.Outcome)
}

// repeatedOutcomes summarizes the tasks of one state. The last one's run follows it.
func repeatedOutcomes(tasks []events.EnvironmentTask) string {
	if len(tasks) == 1 {
		return taskOutcome(tasks[0])
	}
	text, unsuccessful := " ran "+Count(len(tasks), "time"), 0
	for _, t := range tasks {
		if t.Outcome != "" {
			unsuccessful++
		}
	}
	if unsuccessful > 0 {
		text += fmt.Sprintf(" (%d unsuccessful)", unsuccessful)
	}
	return text + ", most recently"
}

// newestLines returns the last n lines, after a count of the others.
func newestLines(lines []Line, n int, noun string) []Line {
	if earlier := len(lines) - n; earlier > 0 {
		return append([]Line{{Text: Count(earlier, noun)}}, lines[earlier:]...)
	}
	return lines
}

// conditionRows says what a rollback or restart needs, waits for and interrupts.
func conditionRows(p *events.RollbackPlan) []Row {
	rows := []Row{approvalsRow(p)}
	if p.Cancels != "" {
		rows = append(rows, Row{Label: "Cancels", Lines: []Line{{Text: "the canary in progress", Run: p.Cancels}}, Caution: true})
	}
	if len(p.Secrets) > 0 {
		rows = append(rows, textRow("Secret inputs", strings.Join(p.Secrets, ", ")))
	}
	if len(p.Blockers) > 0 {
		rows = append(rows, cautionRow("Blocked", p.Blockers...))
	}
	if len(p.Warnings) > 0 {
		rows = append(rows, cautionRow("Warning", p.Warnings...))
	}
	return rows
}

func approvalsRow(p *events.RollbackPlan) Row {
	const label = "Approvals"
	switch {
	case p.Expedited:
		return cautionRow(label, "none: your role skips approvals and deployment windows", "Another person must review this rollback afterward.")
	case len(p.Approvals) == 0:
		return textRow(label, "none needed")
	}
	var lines []string
	for _, a := range p.Approvals {
		lines = append(lines, a.Missing...)
		lines = append(lines, approvers(a.Can))
	}
	return cautionRow(label, lines...)
}

func approvers(can []string) string {
	if len(can) == 0 {
		return "nobody can approve it now"
	}
	return And(Limit(can, maxApprovers)) + " can approve"
}

func textRow(label string, lines ...string) Row {
	row := Row{Label: label}
	for _, text := range lines {
		row.Lines = append(row.Lines, Line{Text: text})
	}
	return row
}

func cautionRow(label string, lines ...string) Row {
	row := textRow(label, lines...)
	row.Caution = true
	return row
}

// Join returns the line as one string. The caller formats the text, the run ID
// and the time.
func (l Line) Join(text, run func(string) string, at func(time.Time) string) string {
	var parts []string
	if l.Text != "" {
		parts = append(parts, text(l.Text))
	}
	if l.Run != "" {
		parts = append(parts, "run "+run(l.Run))
	}
	if !l.At.IsZero() {
		parts = append(parts, at(l.At))
	}
	return strings.Join(parts, ", ")
}
