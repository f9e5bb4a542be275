package console

import (
	"cmp"
	"crypto/rand"
	"fmt"
	"html/template"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// badge is the icon, label and CSS color class that display a status.
type badge struct{ Icon, Word, Class string }

var outcomeBadges = map[string]badge{
	events.Succeeded:  {"check", "Succeeded", "good"},
	events.Failed:     {"x", "Failed", "bad"},
	events.Rejected:   {"ban", "Rejected", "bad"},
	events.Expired:    {"clock", "Expired", "bad"},
	events.Cancelled:  {"slash", "Canceled", "still"},
	events.Superseded: {"arrow", "Superseded", "still"},
}

var activityBadges = map[string]badge{
	events.DoingPeople:   {"person", "Needs approval", "people"},
	events.DoingWorking:  {"work", "Running", "work"},
	events.DoingWatching: {"eye", "Monitoring", "work"},
	events.DoingQueued:   {"queue", "Queued", "still"},
	events.DoingWaits:    {"clock", "Waiting", "still"},
	events.DoingFrozen:   {"snow", "Frozen", "still"},
	events.DoingHeld:     {"hold", "Held", "still"},
	events.DoingPaused:   {"pause", "Paused", "still"},
	events.DoingStuck:    {"warn", "Stuck", "bad"},
}

// runBadge returns the status badge of a run.
func runBadge(r events.RunView) badge {
	switch {
	case r.Status == run.StatusDone:
		return cmp.Or(outcomeBadges[r.Outcome], badge{"flag", render.OutcomeLabel(r.Outcome), "still"})
	case r.You:
		return badge{"person", "Needs you", "people"}
	case r.Doing == "" && r.Status == run.StatusWaiting:
		return activityBadges[events.DoingPeople]
	}
	return cmp.Or(activityBadges[r.Doing], activityBadges[events.DoingWorking])
}

// statusReason returns a one-line explanation of a run's status. If the run ended
// with its own message and no caveats, it returns only that message, because the
// badge already shows the outcome.
func statusReason(r events.RunView) string {
	end := r.End
	switch {
	case end == nil:
		return cmp.Or(r.Short, r.State)
	case end.Message == "" || end.Cause == events.EndedByCancel || end.Cause == events.EndedByState || render.Caveats(*end) != "":
		return render.End(r.Outcome, *end)
	}
	return end.Message
}

// maxProgressSegments is the maximum number of segments in a run's compact progress
// bar.
const maxProgressSegments = 12

// progressSegments returns the CSS class of each segment of a run's compact progress
// bar: "d" for a completed state, "n" for the current one and "" for an upcoming
// one.
func progressSegments(r events.RunView) []string {
	if r.Steps < 1 {
		return nil
	}
	all := make([]string, min(r.Steps, maxProgressSegments))
	at := (r.Step - 1) * len(all) / r.Steps
	for i := range all {
		switch {
		case i < at || r.Outcome == events.Succeeded:
			all[i] = "d"
		case i == at:
			all[i] = "n"
		}
	}
	return all
}

// templateFuncs are the functions available to all templates.
var templateFuncs = template.FuncMap{
	"inputValues": render.Inputs,

	"icon":     iconHTML,
	"since":    func(t time.Time) template.HTML { return relativeTimeHTML("since", t) },
	"until":    func(t time.Time) template.HTML { return relativeTimeHTML("until", t) },
	"clock":    localTimeHTML,
	"date":     localDateHTML,
	"took":     render.Duration,
	"short":    shortID,
	"pips":     progressSegments,
	"look":     runBadge,
	"reason":   statusReason,
	"sentence": toSentence,
	"tab": func(v templateData, to, icon, name string) navTab {
		return navTab{to, icon, name, v.Tab == to, to == "/" && v.Name != "error", v.Waits}
	},
	"fileLabel":   fileLabel,
	"sourceLabel": sourceLabel,
	"hidePaths":   hideServerPaths,
	"holds":       func() any { return holdDurations },
	"span":        func(s events.Span) string { return formatSpanValue(s, s.Median) },
	"slow":        func(s events.Span) string { return formatSpanValue(s, s.Slow) },
	"percent":     func(share float64) string { return fmt.Sprintf("%.0f%%", 100*share) },
	"lower":       strings.ToLower,
	"pair":        func(a, b any) templateArgs { return templateArgs{a, b} },
	"newID":       rand.Text,
	"initial": func(name string) string {
		first, _ := utf8.DecodeRuneInString(name)
		return string(unicode.ToUpper(first))
	},
	"count":     render.Count,
	"plural":    countWithVerb,
	"effective": effectiveTime,
	"said":      describeDecision,
	"mark":      render.Mark,
}

// countWithVerb is like render.Count for a phrase whose verb agrees with the number,
// such as "1 run is" or "2 runs are".
func countWithVerb(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}

// templateArgs passes two values to a template.
type templateArgs struct{ A, B any }

// navTab is a link in the navigation bar.
type navTab struct {
	To, Icon, Name string
	Here           bool
	Count          bool // show a live count of pending approvals
	Waits          int
}

// iconHTML returns an SVG element for the named symbol in _icons.html.
func iconHTML(name string) template.HTML {
	return template.HTML(`<svg class="i" aria-hidden="true"><use href="#i-` + template.HTMLEscapeString(name) + `"/></svg>`)
}

// relativeTimePattern matches a time element whose text the browser keeps up to
// date.
var relativeTimePattern = regexp.MustCompile(`(<time data-(?:since|until)="[^"]*">)[^<]*`)

// relativeTimeHTML returns a time element that shows the time elapsed since t or
// remaining until t. direction is "since" or "until". static/console.js updates it
// in the format of render.Duration.
func relativeTimeHTML(direction string, t time.Time) template.HTML {
	return template.HTML(fmt.Sprintf(`<time data-%s="%s">%s</time>`, direction, t.UTC().Format(time.RFC3339), render.Duration(time.Since(t).Abs().Truncate(time.Second))))
}

// localTimeHTML returns a time element that the browser converts to its own time
// zone.
func localTimeHTML(t time.Time) template.HTML {
	return template.HTML(fmt.Sprintf(`<time data-at="%s">%s</time>`, t.UTC().Format(time.RFC3339), t.UTC().Format("Jan 2, 15:04 UTC")))
}

// localDateHTML is like localTimeHTML, but always includes the full date.
func localDateHTML(t time.Time) template.HTML {
	return template.HTML(fmt.Sprintf(`<time data-at="%s" data-date>%s</time>`, t.UTC().Format(time.RFC3339), t.UTC().Format("Jan 2, 2006, 15:04 UTC")))
}

// shortID abbreviates a digest, commit or run ID to 8 characters. An image reference
// keeps its name as a prefix.
func shortID(id string) string {
	image := ""
	if digest := events.ArtifactDigest(id); digest != id {
		image, _, _ = strings.Cut(events.ShortArtifact(id), "@")
		id, image = digest, image+"@"
	}
	if _, hex, ok := cutDigest(id); ok {
		id = hex
	}
	return image + id[:min(len(id), 8)]
}

var digestPattern = regexp.MustCompile(`^(sha\d+):([0-9a-f]+)$`)

func cutDigest(id string) (kind, hex string, ok bool) {
	m := digestPattern.FindStringSubmatch(id)
	if m == nil {
		return "", "", false
	}
	return m[1], m[2], true
}
