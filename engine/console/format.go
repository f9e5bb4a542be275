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
		return cmp.Or(outcomeBadges[r.Outcome], badge{"flag", r.Outcome, "still"})
	case r.You:
		return badge{"person", "Needs you", "people"}
	case r.Doing == "" && r.Status == run.StatusWaiting:
		return activityBadges[events.DoingPeople]
	}
	return cmp.Or(activityBadges[r.Doing], activityBadges[events.DoingWorking])
}

// statusReason returns a one-line explanation of a run's status. For an approval, it
// names the roles that still have to approve.
func statusReason(r events.RunView) string {
	if _, cause, ok := strings.Cut(r.Short, ": "); ok && r.Status == run.StatusDone {
		return cause // the badge already shows the outcome
	}
	missing := describeMissingApprovers(r.Seats)
	if missing == "" {
		return cmp.Or(r.Short, r.State)
	}
	reason := "needs " + missing
	if len(r.SeatsFor) > 0 {
		reason += " for " + joinList(truncateList(r.SeatsFor, 3), "and")
	}
	return reason
}

// describeMissingApprovers describes the approvals that a quorum still needs, such
// as "2 more release-managers".
func describeMissingApprovers(seats []events.SeatView) string {
	var missing []string
	for _, s := range seats {
		role := s.Role
		if s.Count-s.Taken > 1 && !strings.HasSuffix(role, "s") {
			role += "s"
		}
		if s.Taken < s.Count {
			missing = append(missing, fmt.Sprint(s.Count-s.Taken, " more ", role))
		}
	}
	return joinList(missing, "and")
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
	"icon":     iconHTML,
	"since":    func(t time.Time) template.HTML { return relativeTimeHTML("since", t) },
	"until":    func(t time.Time) template.HTML { return relativeTimeHTML("until", t) },
	"clock":    localTimeHTML,
	"took":     formatDuration,
	"short":    shortID,
	"pips":     progressSegments,
	"look":     runBadge,
	"reason":   statusReason,
	"sentence": toSentence,
	"tab": func(v templateData, to, icon, name string) navTab {
		return navTab{to, icon, name, v.Tab == to, to == "/" && v.Name != "error", v.Waits}
	},
	"holds":   func() any { return holdDurations },
	"span":    func(s events.Span) string { return formatSpanValue(s, s.Median) },
	"slow":    func(s events.Span) string { return formatSpanValue(s, s.Slow) },
	"percent": func(share float64) string { return fmt.Sprintf("%.0f%%", 100*share) },
	"lower":   strings.ToLower,
	"pair":    func(a, b any) templateArgs { return templateArgs{a, b} },
	"newID":   rand.Text,
	"initial": func(name string) string {
		first, _ := utf8.DecodeRuneInString(name)
		return string(unicode.ToUpper(first))
	},
	"plural": pluralize,
	"said":   describeDecision,
	"mark":   render.Mark,
}

func pluralize(n int, one, many string) string {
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
// remaining until t. direction is "since" or "until".
func relativeTimeHTML(direction string, t time.Time) template.HTML {
	return template.HTML(fmt.Sprintf(`<time data-%s="%s">%s</time>`, direction, t.UTC().Format(time.RFC3339), formatDuration(time.Since(t).Abs())))
}

// localTimeHTML returns a time element that the browser converts to its own time
// zone.
func localTimeHTML(t time.Time) template.HTML {
	return template.HTML(fmt.Sprintf(`<time data-at="%s">%s</time>`, t.UTC().Format(time.RFC3339), t.UTC().Format("2 Jan 15:04 UTC")))
}

// formatDuration formats d for display. static/console.js must use the same format
// when it updates relative times.
func formatDuration(d time.Duration) string {
	s := int(d / time.Second)
	switch {
	case s < 60:
		return fmt.Sprintf("%d s", s)
	case s < 3600:
		return fmt.Sprintf("%d min", s/60)
	case s < 48*3600:
		return fmt.Sprintf("%d h %d min", s/3600, s/60%60)
	}
	return fmt.Sprintf("%d days", s/86400)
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
