package console

import (
	"cmp"
	"net/url"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// runsBody is the data for one page of the run list, newest first.
type runsBody struct {
	Runs         []events.RunView
	Next         string // URL of the next page of older runs
	First        string // URL of the first page; empty on that page
	Asked        events.ListRuns
	From, To     string // the dates of the filter
	Commit       bool   // the text may be a commit hash
	Chips        []filterChip
	Workflows    []string
	Environments []string
}

// filterChip is a one-click filter above the run list.
type filterChip struct {
	badge
	To   string
	Here bool
}

// runsPage lists runs. Its query parameters are those of the API, except that the
// dates from and to select the period.
func runsPage(v *userRequest) page {
	q := v.URL.Query()
	b := runsBody{Asked: events.ListRuns{Workflow: q.Get("workflow"), Status: q.Get("status"), Mine: q.Get("mine") == "true", By: strings.TrimSpace(q.Get("by")),
		Environment: q.Get("environment"), Text: strings.TrimSpace(q.Get("text")), Cursor: q.Get("cursor"), Limit: 50}}
	b.From, b.To, b.Commit = q.Get("from"), q.Get("to"), isCommitHash(b.Asked.Text)
	b.Asked.Since, b.Asked.Before = v.parsePeriod()
	b.Asked.Batches = b.Commit
	list := queryRequired[events.RunList](v, events.VerbList, b.Asked)
	b.Runs = list.Runs
	if list.Next != "" {
		b.Next = runsURL(q, "cursor", list.Next)
	}
	if b.Asked.Cursor != "" {
		b.First = runsURL(q, "cursor", "")
	}
	b.Chips = buildFilterChips(q, b.Asked, v.user.Name)
	names := v.definitionNames()
	b.Workflows, b.Environments = names[workflows.KindWorkflow], names[workflows.KindEnvironment]
	return page{Name: "runs", Title: "Runs", Tab: "/runs", Command: runsCommand(b.Asked), Body: b}
}

// buildFilterChips returns a filterChip for each common filter.
func buildFilterChips(q url.Values, current events.ListRuns, username string) (all []filterChip) {
	for _, c := range []struct {
		badge
		status, mine string
	}{{badge{Word: "All"}, "", ""}, {badge{"person", "Needs you", "people"}, "", "true"}, {badge{"person", "Needs approval", "people"}, "waiting", ""},
		{badge{"work", "Running", "work"}, "running", ""}, {outcomeBadges[events.Failed], events.Failed, ""}, {outcomeBadges[events.Succeeded], events.Succeeded, ""}} {
		all = append(all, filterChip{c.badge, runsURL(q, "status", c.status, "mine", c.mine), c.status == current.Status && (c.mine != "") == current.Mine})
	}
	by := username
	if current.By == username {
		by = "" // a second click clears the filter
	}
	return append(all, filterChip{badge{"commit", "Yours", "still"}, runsURL(q, "by", by), current.By == username})
}

// runsURL returns the URL of the first page of the run list for query q, after
// applying the name-value pairs in overrides. An empty value removes a filter.
func runsURL(q url.Values, overrides ...string) string {
	to := url.Values{}
	for key, values := range q {
		if key != "cursor" && cmp.Or(values...) != "" {
			to[key] = values
		}
	}
	for i := 0; i < len(overrides); i += 2 {
		if to.Del(overrides[i]); overrides[i+1] != "" {
			to.Set(overrides[i], overrides[i+1])
		}
	}
	if len(to) == 0 {
		return "/runs"
	}
	return "/runs?" + to.Encode()
}

// runsCommand returns the CLI invocation that lists the same runs, or "" if there is none.
func runsCommand(q events.ListRuns) string {
	if !q.Since.IsZero() || !q.Before.IsZero() || q.Batches {
		return ""
	}
	line := "penstock runs"
	if q.Workflow != "" {
		line += " " + shellQuote(q.Workflow)
	}
	if q.Mine {
		line += " --mine"
	}
	for _, f := range [][2]string{{"status", q.Status}, {"by", q.By}, {"environment", q.Environment}, {"text", q.Text}} {
		if f[1] != "" {
			line += " --" + f[0] + " " + shellQuote(f[1])
		}
	}
	return line
}

// shellQuote quotes word for a POSIX shell, if necessary.
func shellQuote(word string) string {
	if strings.Trim(word, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:@") == "" {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
