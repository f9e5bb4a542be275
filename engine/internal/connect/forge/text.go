package forge

import (
	"cmp"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/forgeapi"
	"github.com/penstock-cd/penstock/events/render"
)

// commentSection is one workflow's section of a comment. It describes the workflow's
// latest run for the commit.
type commentSection struct {
	name    string
	runID   string
	started int64 // start time of the run, in Unix seconds
	text    string
}

// sectionMarker begins the invisible first line of each section.
const sectionMarker = "[//]: # (run "

func (p commentSection) String() string {
	return fmt.Sprintf("%s%s %d %s)\n\n%s\n", sectionMarker, p.name, p.started, p.runID, p.text)
}

// mergeSection adds or replaces a section in the comment old and returns the new
// text, which begins with mark. It returns "" if the comment already has a section
// from a newer run of the workflow.
func mergeSection(old, mark string, p commentSection) string {
	var parts []commentSection
	for i, text := range strings.Split(strings.ReplaceAll(old, "\r\n", "\n"), sectionMarker) {
		head, rest, _ := strings.Cut(text, ")\n")
		var o commentSection
		if n, _ := fmt.Sscan(head, &o.name, &o.started, &o.runID); i == 0 || n != 3 {
			continue
		}
		if o.name != p.name {
			o.text = strings.TrimSpace(rest)
			parts = append(parts, o)
		} else if o.runID != p.runID && o.started > p.started {
			return ""
		}
	}
	parts = append(parts, p)
	slices.SortFunc(parts, func(a, b commentSection) int { return cmp.Compare(a.name, b.name) })
	text := mark + "\n\n"
	for _, p := range parts {
		text += p.String() + "\n"
	}
	return strings.TrimSpace(text)
}

// formatSection returns a run's section of the comment, in Markdown.
func (m *Mirror) formatSection(s *publishedState, r *runReport, view *events.RunView) string {
	title := "**" + escapeMarkdown(r.title) + "**"
	if r.link != "" {
		title = "[" + title + "](" + r.link + ")"
	}
	text := title + ": " + describeRunStatus(r, view)
	for _, p := range s.Places {
		if line := p.describe(); line != "" {
			text += "\n- " + line
		}
	}
	return text
}

// describeRunStatus returns the status of a run, in Markdown.
func describeRunStatus(r *runReport, view *events.RunView) string {
	if r.phase == phaseRunning { // the details change too often for a comment
		return "In progress"
	}
	text := escapeMarkdown(r.reason)
	for _, w := range view.Waiting {
		if w.What == events.WaitApproval && len(w.Can) > 0 {
			text = render.Sentence(text) + " Approvers: " + escapeMarkdown(render.And(render.Limit(w.Can, maxNames)))
		}
	}
	return text
}

// maxNames is the maximum number of approvers that a comment lists.
const maxNames = 5

// describe returns a line of Markdown about the deployment, or "" if there is
// nothing to report.
func (p *deploymentState) describe() string {
	name := "**" + escapeMarkdown(p.Name) + "**"
	if p.URL != "" && p.Phase == phaseSucceeded {
		name = "[" + name + "](" + p.URL + ")"
	}
	switch p.Phase {
	case phaseRunning:
		return "Deploying to " + name
	case phaseSucceeded:
		return "Live in " + name + " since " + render.Clock{}.Time(p.At.Truncate(time.Minute))
	case phaseFailed:
		return "Deployment to " + name + " failed"
	case phaseRolledBack:
		return "Rolled back in " + name
	}
	return ""
}

// escapeMarkdown escapes user text so that a provider interprets none of it as
// markup, a mention, an issue reference or a command.
func escapeMarkdown(text string) string {
	var b strings.Builder
	for _, r := range strings.ReplaceAll(forgeapi.Line(text, 600), "://", ":\u200b//") {
		switch {
		case strings.ContainsRune("@#!&~%$", r): // providers detect references after rendering, so an entity alone is not enough
			fmt.Fprintf(&b, "&#%d;\u200b", r)
		case strings.ContainsRune("\\`*_[]<>|^", r):
			fmt.Fprintf(&b, "&#%d;", r)
		default:
			b.WriteRune(r)
		}
	}
	return b.String()
}

// descriptionText returns s as the description of a status or deployment: one line of at
// most n characters. It omits characters above U+FFFF, such as most emoji, because GitHub
// and servers with older MySQL databases reject them.
func descriptionText(s string, n int) string {
	return forgeapi.Line(strings.Map(func(r rune) rune {
		if r > 0xFFFF {
			return -1
		}
		return r
	}, s), n)
}

// sendWithTextFallback calls send with r. If the provider rejects the content, it calls
// send again without the descriptions, so that the state is still published.
func sendWithTextFallback(r *runReport, send func(*runReport) error) error {
	err := send(r)
	if status := forgeapi.StatusOf(err); status != http.StatusBadRequest && status != http.StatusUnprocessableEntity {
		return err
	}
	plain := *r
	plain.reason, plain.title = "", ""
	err = send(&plain)
	r.pipelineID = plain.pipelineID
	return err
}
