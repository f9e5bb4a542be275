package console

import (
	"net/url"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// recordBody is the data for the page that lists a run's records, newest first.
type recordBody struct {
	Run     events.RunView
	Verdict *events.Verification // nil unless the user asked for a verification
	Records []events.RecordWhy
	Older   string // URL of the next page of older records
}

// recordsPerPage is the page size of the record page.
const recordsPerPage = 20

// recordPage shows the records of a run. It verifies them only on request, because that
// reads the audit log from the start of the run.
func recordPage(v *userRequest) page {
	name := events.GetRun{Run: v.PathValue("run")}
	b := recordBody{Run: queryRequired[events.WhyView](v, events.VerbWhy, name).Run}
	to := "/runs/" + url.PathEscape(b.Run.ID) + "/record"
	p := page{Name: "record", Title: "Record of " + b.Run.Title, Tab: "/runs", Command: "penstock audit verify " + b.Run.ID, Run: b.Run.ID}
	if strings.Contains(v.Header.Get("Accept"), "text/event-stream") { // the page has no live fragments, so skip the records
		p.Body = b
		return p
	}
	if v.FormValue("verify") != "" {
		b.Verdict = new(queryRequired[events.Verification](v, events.VerbVerify, name))
	}
	last := b.Run.Records
	if before, err := strconv.ParseInt(v.FormValue("before"), 10, 64); err == nil && before > 1 {
		last = min(last, before-1)
	}
	if why := queryRequired[events.WhyView](v, events.VerbWhy, events.GetRun{Run: b.Run.ID, At: last, Earlier: recordsPerPage - 1}); why.At != nil {
		b.Records = append([]events.RecordWhy{*why.At}, why.Earlier...)
	}
	if last > recordsPerPage {
		b.Older = to + "?before=" + strconv.FormatInt(last-recordsPerPage+1, 10)
	}
	p.Body = b
	return p
}
