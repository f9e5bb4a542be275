package console

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"html/template"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/sheet"
)

// auditBody is the data for the audit log page, which lists actions outside of runs.
type auditBody struct {
	Entries []auditEntry // newest first
	More    bool         // the period has older entries
	Asked   auditFilter
	Reviews []events.ReviewView // pending reviews of emergency overrides
	Verdict verification
	Denied  string // why the user cannot read the audit log
}

// auditFilter holds the filters from the URL's query string.
type auditFilter struct {
	Environment, By, Kind, From, To string
	Weaker                          bool
	Query                           template.URL // the same filters, encoded for links
}

func (f auditFilter) toRequest(from, to time.Time) events.ReadAudit {
	return events.ReadAudit{Environment: f.Environment, By: f.By, Kind: f.Kind, From: from, To: to}
}

// auditEntry is an audit log entry with its display text.
type auditEntry struct {
	events.AuditEntry
	Did, About, Client string
	First              bool // first entry of its audit log message; it gets the sequence number as its anchor
}

// Limits of the audit log page. The log is read oldest first, so the default period
// is only the last month to keep the page fast.
const (
	maxAuditEntries  = 200
	defaultAuditDays = 30
)

func parseAuditFilter(v *userRequest) (f auditFilter, from, to time.Time) {
	q := v.URL.Query()
	f = auditFilter{strings.TrimSpace(q.Get("environment")), strings.TrimSpace(q.Get("by")), strings.TrimSpace(q.Get("kind")), q.Get("from"), q.Get("to"), q.Has("weaker"), ""}
	from, to = v.parsePeriod()
	if from.IsZero() {
		end := time.Now().UTC()
		if !to.IsZero() {
			end = to
		}
		from = end.AddDate(0, 0, -defaultAuditDays).Truncate(24 * time.Hour)
		f.From = from.Format(time.DateOnly)
		q.Set("from", f.From)
	}
	f.Query = template.URL(q.Encode())
	return f, from, to
}

func auditLogPage(v *userRequest) page {
	f, from, to := parseAuditFilter(v)
	b := auditBody{Asked: f, Verdict: v.console.lastVerification.snapshot()}
	b.loadEntries(v, f.toRequest(from, to))
	if httpStatusOf(v.pageErr) == http.StatusForbidden { // approvers can review overrides without access to the log
		b.Denied, v.pageErr = v.pageErr.Error(), nil
	}
	b.Reviews = queryRequired[events.Reviews](v, events.VerbReviews, events.ListReviews{}).Reviews
	return page{Name: "audit", Title: "Audit log", Tab: auditTab, Command: "penstock audit log", Body: b}
}

// loadEntries loads the newest maxAuditEntries entries that match q.
func (b *auditBody) loadEntries(v *userRequest, q events.ReadAudit) {
	forEachAuditPage(v, q, func(part []events.AuditEntry) {
		for _, e := range part {
			b.Entries = append(b.Entries, auditEntry{e, describeAuditAction(e), formatAuditFields(e), auditClients[e.Via], false})
		}
		if n := len(b.Entries); n > maxAuditEntries {
			b.Entries, b.More = b.Entries[n-maxAuditEntries:], true
		}
	})
	slices.Reverse(b.Entries)
	for i := range b.Entries {
		b.Entries[i].First = i == 0 || b.Entries[i].Seq != b.Entries[i-1].Seq
	}
}

// forEachAuditPage calls fn with each page of the entries that match q.
func forEachAuditPage(v *userRequest, q events.ReadAudit, fn func([]events.AuditEntry)) {
	for more := true; more; more = q.After != 0 {
		part := queryRequired[events.AuditPage](v, events.VerbAuditLog, q)
		fn(part.Entries)
		q.After = part.Next
	}
}

// reviewOverride records the user's review of an emergency override.
func reviewOverride(v *userRequest) (string, error) {
	r := events.ReviewRun{ID: commandID(v), Run: v.PostFormValue("run"), Environment: v.PostFormValue("environment"), Comment: strings.TrimSpace(v.PostFormValue("comment"))}
	if r.Comment == "" {
		return "", httpErrorf(http.StatusUnprocessableEntity, "a review needs a comment that describes your findings")
	}
	_, err := v.callService(events.VerbReview, r)
	return "/audit", err
}

// definitionLogBody is the data for the definition changes page.
type definitionLogBody struct {
	Changes []events.DefinitionChange
	Rows    []definitionChangeRow // one page of the changes, newest first
	Pager   listPager
	Asked   auditFilter
	Name    string
}

// Limits of the definition changes page.
const (
	definitionChangesPerPage = 20
	maxLinesPerChange        = 15
)

// definitionChangeRow is a change with only its first definitions and effects.
type definitionChangeRow struct {
	events.DefinitionChange
	Total, Effects int // the full numbers of definitions and effects
	OmittedWeaker  int // number of omitted effects that weaken controls
}

func newDefinitionChangeRow(c events.DefinitionChange) definitionChangeRow {
	row := definitionChangeRow{DefinitionChange: c, Total: len(c.Definitions), Effects: len(c.Meaning)}
	row.Definitions, row.Meaning = c.Definitions[:min(row.Total, maxLinesPerChange)], c.Meaning[:min(row.Effects, maxLinesPerChange)]
	for _, m := range c.Meaning[len(row.Meaning):] {
		if m.Weaker {
			row.OmittedWeaker++
		}
	}
	return row
}

func definitionLogPage(v *userRequest) page {
	b := loadDefinitionChanges(v)
	slices.Reverse(b.Changes)
	b.Changes, b.Pager = paginate(v, b.Changes, definitionChangesPerPage, nil)
	for _, c := range b.Changes {
		b.Rows = append(b.Rows, newDefinitionChangeRow(c))
	}
	return page{Name: "audit_definitions", Title: "Definition changes", Tab: auditTab, Command: "penstock audit definitions", Body: b}
}

// loadDefinitionChanges loads all definition changes that match the URL's filters,
// oldest first.
func loadDefinitionChanges(v *userRequest) definitionLogBody {
	f, from, to := parseAuditFilter(v)
	b := definitionLogBody{Asked: f, Name: strings.TrimSpace(v.URL.Query().Get("name"))}
	q := events.ReadDefinitionLog{Kind: f.Kind, Name: b.Name, By: f.By, From: from, To: to, Weaker: f.Weaker}
	for more := true; more; more = q.After != 0 {
		part := queryRequired[events.DefinitionLog](v, events.VerbAuditDefinitions, q)
		b.Changes = append(b.Changes, part.Changes...)
		q.After = part.Next
	}
	return b
}

// sheet registers a CSV download. It contains every row that matches the filters
// of the corresponding audit page, oldest first.
func (c *console) sheet(pattern, file string, write func(*userRequest, io.Writer) error) {
	c.mux.HandleFunc(pattern, c.requireSignIn(func(w http.ResponseWriter, v *userRequest) {
		var b bytes.Buffer
		if err := write(v, &b); err != nil && v.pageErr == nil {
			v.pageErr = err
		}
		if v.pageErr != nil {
			c.writePage(w, v.user.Name, v.errorPageWithSuggestion(v.pageErr))
			return
		}
		name := file
		if v.partialExport {
			name = "partial-" + file
		}
		w.Header().Set("Content-Type", "text/csv; charset=utf-8")
		w.Header().Set("Content-Disposition", "attachment; filename="+strconv.Quote(name))
		_, _ = w.Write(b.Bytes()) // fails only if the client has disconnected
	}))
}

func writeAuditCSV(v *userRequest, out io.Writer) error {
	f, from, to := parseAuditFilter(v)
	var all []events.AuditEntry
	forEachAuditPage(v, f.toRequest(from, to), func(part []events.AuditEntry) { all = append(all, part...) })
	return sheet.Audit(out, all)
}

func writeDefinitionsCSV(v *userRequest, out io.Writer) error {
	return sheet.Definitions(out, loadDefinitionChanges(v).Changes)
}

// verification is the status and result of an audit verification that was started
// from the console.
type verification struct {
	By           string // the user who started it; empty if none has been started
	Began, Ended time.Time
	Report       events.AuditReport
	Failed       string // why there is no report
}

// sharedVerification holds the latest verification. All readers of the audit log
// share it, because it is slow and its result does not depend on the user.
type sharedVerification struct {
	sync.Mutex
	verification
}

func (o *sharedVerification) snapshot() verification {
	o.Lock()
	defer o.Unlock()
	return o.verification
}

// verificationTimeout is the time limit for verifying the whole audit log.
const verificationTimeout = 12 * time.Hour

// startVerification starts verifying all records in the background, unless a
// verification is already running.
func startVerification(v *userRequest) (string, error) {
	q := events.VerifyAudit{All: true, ID: rand.Text(), Wait: 1}
	o := &v.console.lastVerification
	o.Lock()
	defer o.Unlock()
	if o.By != "" && o.Ended.IsZero() {
		return "/audit", nil
	}
	a, err := v.callService(events.VerbAuditVerify, q)
	if err != nil && a.Status != events.StatusBusy {
		return "", err
	}
	o.verification = verification{By: v.user.Name, Began: time.Now()}
	go v.console.awaitVerification(v.user, q)
	return "/audit", nil
}

// awaitVerification polls until the verification finishes and stores its result.
func (c *console) awaitVerification(who service.Principal, q events.VerifyAudit) {
	ctx, cancel := context.WithTimeout(context.Background(), verificationTimeout)
	defer cancel()
	q.Wait = serviceTimeout.Milliseconds()
	body, _ := json.Marshal(q) // cannot fail: the fields are simple values
	a := events.Answer{Status: events.StatusBusy}
	for a.Status == events.StatusBusy && ctx.Err() == nil {
		a = c.opts.Service.Handle(ctx, who, events.VerbAuditVerify, body)
		if a.Status == events.StatusBusy { // another verification may be running
			select {
			case <-ctx.Done():
			case <-time.After(time.Duration(a.RetryAfter) * time.Millisecond):
			}
		}
	}
	c.lastVerification.Lock()
	defer c.lastVerification.Unlock()
	o := &c.lastVerification.verification
	if o.Ended = time.Now(); a.Status != events.StatusApplied {
		o.Failed = toSentence(a.Reason)
	} else if err := events.DecodeJSON(a.Result, &o.Report); err != nil {
		o.Failed = http.StatusText(http.StatusInternalServerError) + ": " + err.Error()
	}
}
