package console

import (
	"cmp"
	"net/url"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// runsBody is the data for one page of the run list, newest first.
type runsBody struct {
	Runs         []events.RunView
	Next         string // URL of the next page of older runs
	First        string // URL of the first page; empty on that page
	Asked        events.ListRuns
	Chips        []chip
	Workflows    []string
	Environments []string
}

// filterChip is a one-click filter above the run list.
type chip struct {
	look
	To   string
	Here bool
}

// runsPage lists runs. Its query parameters are the same as the API's.
func runsPage(v *visit) page {
	q := v.URL.Query()
	b := runsBody{Asked: events.ListRuns{Workflow: q.Get("workflow"), Status: q.Get("status"), Mine: q.Get("mine") == "true", By: strings.TrimSpace(q.Get("by")),
		Environment: q.Get("environment"), Text: strings.TrimSpace(q.Get("text")), Cursor: q.Get("cursor"), Limit: 50}}
	list := need[events.RunList](v, events.VerbList, b.Asked)
	b.Runs = list.Runs
	if list.Next != "" {
		b.Next = with(q, "cursor", list.Next)
	}
	if b.Asked.Cursor != "" {
		b.First = with(q, "cursor", "")
	}
	b.Chips = chips(q, b.Asked, v.who.Name)
	for _, h := range v.named() {
		switch h.What {
		case "workflow":
			b.Workflows = append(b.Workflows, h.Name)
		case "environment":
			b.Environments = append(b.Environments, h.Name)
		}
	}
	return page{Name: "runs", Title: "Runs", Tab: "/runs", Command: command(b.Asked), Body: b}
}

// buildFilterChips returns a filterChip for each common filter.
func chips(q url.Values, asked events.ListRuns, me string) (all []chip) {
	for _, c := range []struct {
		look
		status, mine string
	}{{look{Word: "All"}, "", ""}, {look{"person", "Needs you", "people"}, "", "true"}, {look{"person", "Needs approval", "people"}, "waiting", ""},
		{look{"work", "Running", "work"}, "running", ""}, {outcomes[events.Failed], events.Failed, ""}, {outcomes[events.Succeeded], events.Succeeded, ""}} {
		all = append(all, chip{c.look, with(q, "status", c.status, "mine", c.mine), c.status == asked.Status && (c.mine != "") == asked.Mine})
	}
	by := me
	if asked.By == me {
		by = "" // a second click clears the filter
	}
	return append(all, chip{look{"commit", "Yours", "still"}, with(q, "by", by), asked.By == me})
}

// runsURL returns the URL of the first page of the run list for query q, after
// applying the name-value pairs in overrides. An empty value removes a filter.
func with(q url.Values, change ...string) string {
	to := url.Values{}
	for key, values := range q {
		if key != "cursor" && cmp.Or(values...) != "" {
			to[key] = values
		}
	}
	for i := 0; i < len(change); i += 2 {
		if to.Del(change[i]); change[i+1] != "" {
			to.Set(change[i], change[i+1])
		}
	}
	if len(to) == 0 {
		return "/runs"
	}
	return "/runs?" + to.Encode()
}

// runsCommand returns the CLI invocation that lists the same runs.
func command(q events.ListRuns) string {
	line := "penstock runs"
	if q.Workflow != "" {
		line += " " + quoted(q.Workflow)
	}
	if q.Mine {
		line += " --mine"
	}
	for _, f := range [][2]string{{"status", q.Status}, {"by", q.By}, {"environment", q.Environment}, {"text", q.Text}} {
		if f[1] != "" {
			line += " --" + f[0] + " " + quoted(f[1])
		}
	}
	return line
}

// shellQuote quotes word for a POSIX shell, if necessary.
func quoted(word string) string {
	if strings.Trim(word, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789-_./:@") == "" {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
