package console

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"encoding/json"
	"html/template"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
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
	Did, About string
	First      bool // first entry of its audit log message; it gets the sequence number as its anchor
}

// Limits of the audit log page. The log is read oldest first, so the default period
// is only the last month to keep the page fast.
const (
	maxAuditEntries  = 500
	defaultAuditDays = 30
)

func parseAuditFilter(v *userRequest) (f auditFilter, from, to time.Time) {
	q := v.URL.Query()
	f = auditFilter{strings.TrimSpace(q.Get("environment")), strings.TrimSpace(q.Get("by")), strings.TrimSpace(q.Get("kind")), q.Get("from"), q.Get("to"), q.Has("weaker"), ""}
	from, to, err := events.Period(f.From, f.To)
	if err != nil {
		v.abortPage(http.StatusUnprocessableEntity, "%v", err)
	}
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
	return page{Name: "audit", Title: "Audit", Tab: "/audit", Command: "penstock audit log", Body: b}
}

// loadEntries loads the newest maxAuditEntries entries that match q.
func (b *auditBody) loadEntries(v *userRequest, q events.ReadAudit) {
	forEachAuditPage(v, q, func(part []events.AuditEntry) {
		for _, e := range part {
			b.Entries = append(b.Entries, auditEntry{e, describeAuditAction(e), formatAuditFields(e), false})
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

// auditActionText maps a request verb to its past-tense description. Other verbs are
// shown unchanged.
var auditActionText = map[string]string{
	events.VerbApply:       "changed definitions",
	events.VerbOwner:       "set the installation's owner",
	events.VerbAuthAdd:     "created a credential",
	events.VerbAuthRenew:   "renewed a credential",
	events.VerbAuthRevoke:  "revoked a credential",
	events.VerbEnvHold:     "placed a hold",
	events.VerbEnvUnhold:   "removed a hold",
	events.VerbEnvFree:     "unlocked an environment",
	events.VerbFlagOff:     "turned off a flag",
	events.VerbFlagOn:      "turned on a flag",
	events.VerbBreakGlass:  "used an emergency override",
	events.VerbReview:      "reviewed an emergency override",
	events.VerbBackup:      "created a backup",
	events.VerbExport:      "exported a run's evidence",
	events.VerbAuditLog:    "read the audit log",
	events.VerbAuditReport: "read the audit report",
	events.VerbClockAccept: "accepted a clock change",
	events.VerbEndSession:  "ended a session",
	events.VerbSignInLink:  "created a sign-in link",
	"session.begin":        "signed in",
}

func describeAuditAction(e events.AuditEntry) string {
	switch {
	case e.Kind == "epoch":
		return "resumed a partition after data loss"
	case e.Kind == "loss":
		return "detected data loss"
	case e.Code == events.CodeDenied:
		return "was denied " + e.Verb
	case e.Status != events.StatusApplied && e.Status != events.StatusAlready:
		return "made a rejected " + e.Verb + " request"
	}
	return cmp.Or(auditActionText[e.Verb], e.Verb)
}

// formatAuditFields formats the fields of a JSON request for display, omitting IDs
// and digests.
func formatAuditFields(e events.AuditEntry) string {
	var fields map[string]any
	if json.Unmarshal([]byte(e.What), &fields) != nil {
		return e.What
	}
	if note, ok := service.DecodeApplyNote(e.What); ok && e.Verb == events.VerbApply && fields != nil {
		setNotedDocuments(fields, note)
	}
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		switch value := fields[name].(type) {
		case string:
			if name != "id" && name != "digest" && name != "catalog" {
				parts = append(parts, name+": "+value)
			}
		case []any:
			var items []string
			for _, item := range value {
				if text, ok := item.(string); ok {
					items = append(items, text)
				}
			}
			parts = append(parts, name+": "+strings.Join(items, ", "))
		}
	}
	return strings.Join(parts, " · ")
}

// setNotedDocuments replaces the document lists in the fields of an audit log entry
// with the names of the changed and removed definitions.
func setNotedDocuments(fields map[string]any, note service.ApplyNote) {
	for _, name := range []string{"changed", "removed", "documents"} {
		delete(fields, name)
	}
	for _, d := range note.Documents {
		name := "changed"
		if d.Removed {
			name = "removed"
		}
		listed, _ := fields[name].([]any)
		fields[name] = append(listed, d.Path())
	}
	if note.Omitted > 0 {
		fields["omitted"] = render.Count(note.Omitted, "more definition")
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
	Changes []events.DefinitionChange // newest first
	Asked   auditFilter
	Name    string
}

func definitionLogPage(v *userRequest) page {
	b := loadDefinitionChanges(v)
	slices.Reverse(b.Changes)
	return page{Name: "audit_definitions", Title: "Definition changes", Tab: "/audit", Command: "penstock audit definitions", Body: b}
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
		w.Header().Set("Content-Type", "text/csv; charset=utf-8")
		w.Header().Set("Content-Disposition", "attachment; filename="+strconv.Quote(file))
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
