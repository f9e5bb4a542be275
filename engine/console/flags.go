package console

import (
	"cmp"
	"net/http"
	"net/url"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// Limits of the list of flags. Each environment has a form, which weighs about 1 KB.
const (
	flagsPerPage        = 25
	maxFlagEnvironments = 8
)

// flagsBody is the data for the list of flags and for the page of one flag.
type flagsBody struct {
	events.Flags
	Single      bool   // the page shows one flag
	Text        string // filter: part of a flag's name
	Environment string // filter: part of an environment's name
	Query       string // the page's query with a leading "?", which forms return to
	NextPage    string
	Totals      map[string]int // number of environments, for each flag that shows only some of them
}

// flagsPage lists feature flags, with buttons to turn them off and on. On the page of
// one flag, the path names it.
func flagsPage(v *userRequest) page {
	q, name := v.URL.Query(), v.PathValue("name")
	b := flagsBody{Single: name != "", Text: strings.TrimSpace(q.Get("text")), Environment: strings.TrimSpace(q.Get("environment")), Query: flagsQuery(q)}
	req := events.ListFlags{Flag: cmp.Or(name, containsPattern(b.Text)), Environment: containsPattern(b.Environment), Used: b.Environment == "", Limit: flagsPerPage}
	p := page{Name: "flags", Title: "Feature flags", Tab: "/flags", Command: "penstock flags"}
	if b.Single {
		p.Title, p.Command = name, "penstock flags --flag "+name
	} else {
		req.Cursor = q.Get("cursor")
	}
	if b.Flags = queryRequired[events.Flags](v, events.VerbFlags, req); b.Next != "" {
		q.Set("cursor", b.Next)
		b.NextPage = "/flags" + flagsQuery(q)
	}
	b.limitEnvironments()
	if v.Method == http.MethodPost { // a switch was rejected
		p.Address = flagPath(name)
	}
	p.Body = b
	return p
}

// limitEnvironments caps the environments of each flag. A page with few flags has room
// for more of them.
func (b *flagsBody) limitEnvironments() {
	flags := b.Flags.Flags
	limit := flagsPerPage * maxFlagEnvironments / max(len(flags), 2)
	b.Totals = map[string]int{}
	for i, f := range flags {
		if len(f.Environments) > limit {
			b.Totals[f.Name], flags[i].Environments = len(f.Environments), f.Environments[:limit]
		}
	}
}

// containsPattern returns the pattern for names that contain text, or "" for no text.
func containsPattern(text string) string {
	if text == "" {
		return ""
	}
	return "*" + text + "*"
}

// flagsQuery returns the filters and the cursor of a query with a leading "?", or "".
func flagsQuery(q url.Values) string {
	kept := url.Values{}
	for _, name := range []string{"text", "environment", "cursor"} {
		if value := q.Get(name); value != "" {
			kept.Set(name, value)
		}
	}
	if len(kept) == 0 {
		return ""
	}
	return "?" + kept.Encode()
}

func flagPath(name string) string { return "/flags/" + url.PathEscape(name) }

func turnFlagOff(v *userRequest) (string, error) {
	if strings.TrimSpace(v.PostFormValue("reason")) == "" {
		return "", httpErrorf(http.StatusUnprocessableEntity, "turning off a flag needs a reason, which is shown to users who try to release it")
	}
	return switchFlag(v, events.VerbFlagOff)
}

func turnFlagOn(v *userRequest) (string, error) { return switchFlag(v, events.VerbFlagOn) }

func switchFlag(v *userRequest, verb string) (string, error) {
	_, err := v.callService(verb, events.SwitchFlag{ID: commandID(v), Flag: v.PathValue("name"), Environment: v.PostFormValue("environment"), Reason: strings.TrimSpace(v.PostFormValue("reason"))})
	filters, _ := url.ParseQuery(strings.TrimPrefix(v.PostFormValue("query"), "?")) // invalid filters are dropped
	if v.PostFormValue("single") != "" {
		return flagPath(v.PathValue("name")) + flagsQuery(filters), err
	}
	return "/flags" + flagsQuery(filters) + "#flag-" + url.PathEscape(v.PathValue("name")), err
}
