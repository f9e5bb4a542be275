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

// look is how a state is shown: as icon, word and colour.
type look struct{ Icon, Word, Class string }

var outcomes = map[string]look{
	events.Succeeded:  {"check", "Succeeded", "good"},
	events.Failed:     {"x", "Failed", "bad"},
	events.Rejected:   {"ban", "Rejected", "bad"},
	events.Expired:    {"clock", "Expired", "bad"},
	events.Cancelled:  {"slash", "Cancelled", "still"},
	events.Superseded: {"arrow", "Superseded", "still"},
}

var doings = map[string]look{
	events.DoingPeople:   {"person", "Needs people", "people"},
	events.DoingWorking:  {"work", "Working", "work"},
	events.DoingWatching: {"eye", "Watching", "work"},
	events.DoingQueued:   {"queue", "In the queue", "still"},
	events.DoingWaits:    {"clock", "Waits", "still"},
	events.DoingFrozen:   {"snow", "Frozen", "still"},
	events.DoingHeld:     {"hold", "Held", "still"},
	events.DoingPaused:   {"pause", "Paused", "still"},
	events.DoingStuck:    {"warn", "Stuck", "bad"},
}

// lookOf is how a run is shown.
func lookOf(r events.RunView) look {
	switch {
	case r.Status == run.StatusDone:
		return cmp.Or(outcomes[r.Outcome], look{"flag", r.Outcome, "still"})
	case r.You:
		return look{"person", "Needs you", "people"}
	case r.Doing == "" && r.Status == run.StatusWaiting:
		return doings[events.DoingPeople]
	}
	return cmp.Or(doings[r.Doing], doings[events.DoingWorking])
}

// reasonOf is why a run is where it is, in one line. Of an approval it says who is
// needed.
func reasonOf(r events.RunView) string {
	if _, cause, ok := strings.Cut(r.Short, ": "); ok && r.Status == run.StatusDone {
		return cause // its outcome is told beside it
	}
	missing := seatsMissing(r.Seats)
	if missing == "" {
		return cmp.Or(r.Short, r.State)
	}
	reason := "needs " + missing
	if len(r.SeatsFor) > 0 {
		reason += " for " + anded(fewer(r.SeatsFor, 3), "and")
	}
	return reason
}

// seatsMissing is who is still needed by a quorum: "2 more release-managers".
func seatsMissing(seats []events.SeatView) string {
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
	return anded(missing, "and")
}

// mostPips is how long the small pipe of a run is.
const mostPips = 12

// pips are the parts of the small pipe of a run: "d" for a state that it has
// passed, "n" for the one that it is in, nothing for one to come.
func pips(r events.RunView) []string {
	if r.Steps < 1 {
		return nil
	}
	all := make([]string, min(r.Steps, mostPips))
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

// funcs are what templates can say beside what their data has.
var funcs = template.FuncMap{
	"icon":     icon,
	"since":    func(t time.Time) template.HTML { return counted("since", t) },
	"until":    func(t time.Time) template.HTML { return counted("until", t) },
	"clock":    clock,
	"took":     took,
	"short":    short,
	"pips":     pips,
	"look":     lookOf,
	"reason":   reasonOf,
	"sentence": sentence,
	"tab": func(v view, to, icon, name string) tab {
		return tab{to, icon, name, v.Tab == to, to == "/" && v.Name != "error", v.Waits}
	},
	"holds":   func() any { return holds },
	"span":    func(s events.Span) string { return spanOr(s, s.Median) },
	"slow":    func(s events.Span) string { return spanOr(s, s.Slow) },
	"percent": func(share float64) string { return fmt.Sprintf("%.0f %%", 100*share) },
	"lower":   strings.ToLower,
	"pair":    func(a, b any) pair { return pair{a, b} },
	"newID":   rand.Text,
	"initial": func(name string) string {
		first, _ := utf8.DecodeRuneInString(name)
		return string(unicode.ToUpper(first))
	},
	"plural": plural,
	"said":   saidIn,
	"mark":   render.Mark,
}

func plural(n int, one, many string) string {
	if n == 1 {
		return "1 " + one
	}
	return fmt.Sprint(n, " ", many)
}

// pair gives a template two things.
type pair struct{ A, B any }

// tab is a link of the navigation.
type tab struct {
	To, Icon, Name string
	Here           bool
	Count          bool // it says how many runs wait, which is kept up to date
	Waits          int
}

// icon is one of the symbols in _icons.html.
func icon(name string) template.HTML {
	return template.HTML(`<svg class="i" aria-hidden="true"><use href="#i-` + template.HTMLEscapeString(name) + `"/></svg>`)
}

// counting is a time that the browser counts on.
var counting = regexp.MustCompile(`(<time data-(?:since|until)="[^"]*">)[^<]*`)

// counted is how long something is ago, or ahead.
func counted(which string, t time.Time) template.HTML {
	return template.HTML(fmt.Sprintf(`<time data-%s="%s">%s</time>`, which, t.UTC().Format(time.RFC3339), took(time.Since(t).Abs())))
}

// clock is a time of the day, which the browser shows in its own zone.
func clock(t time.Time) template.HTML {
	return template.HTML(fmt.Sprintf(`<time data-at="%s">%s</time>`, t.UTC().Format(time.RFC3339), t.UTC().Format("2 Jan 15:04 UTC")))
}

// took is a duration as people say it; static/console.js counts on in the same words.
func took(d time.Duration) string {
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

// short is the beginning of a digest, a commit or the id of a run. An image has
// its name before it.
func short(id string) string {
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

var digests = regexp.MustCompile(`^(sha\d+):([0-9a-f]+)$`)

func cutDigest(id string) (kind, hex string, ok bool) {
	m := digests.FindStringSubmatch(id)
	if m == nil {
		return "", "", false
	}
	return m[1], m[2], true
}
