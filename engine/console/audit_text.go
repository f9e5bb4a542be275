package console

import (
	"cmp"
	"encoding/json"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// auditActions describes each verb, as done and as attempted. Other verbs are shown
// unchanged.
var auditActions = map[string]struct{ did, tried string }{
	events.VerbApply:            {"changed definitions", "change definitions"},
	events.VerbOwner:            {"set the installation's owner", "set the installation's owner"},
	events.VerbAuthAdd:          {"created a credential", "create a credential"},
	events.VerbAuthRenew:        {"renewed a credential", "renew a credential"},
	events.VerbAuthRevoke:       {"revoked a credential", "revoke a credential"},
	events.VerbEnvHold:          {"placed a hold", "place a hold"},
	events.VerbEnvUnhold:        {"removed a hold", "remove a hold"},
	events.VerbEnvFree:          {"unlocked an environment", "unlock an environment"},
	events.VerbEnvRollback:      {"started a rollback", "roll back"},
	events.VerbEnvRestart:       {"started a restart", "restart a deployment"},
	events.VerbEnvStop:          {"stopped an application", "stop an application"},
	events.VerbArtifactMark:     {"blocked an artifact", "block an artifact"},
	events.VerbArtifactUnmark:   {"unblocked an artifact", "unblock an artifact"},
	events.VerbIdentifyAuthor:   {"identified an author", "identify an author"},
	events.VerbConnectionSet:    {"set up a connection", "set up a connection"},
	events.VerbConnectionRemove: {"removed a connection", "remove a connection"},
	events.VerbFlagOff:          {"turned off a flag", "turn off a flag"},
	events.VerbFlagOn:           {"turned on a flag", "turn on a flag"},
	events.VerbStart:            {"started a run", "start a run"},
	events.VerbDecide:           {"decided on an approval", "decide on an approval"},
	events.VerbCancel:           {"canceled a run", "cancel a run"},
	events.VerbRetry:            {"retried a run", "retry a run"},
	events.VerbPause:            {"paused a run", "pause a run"},
	events.VerbResume:           {"resumed a run", "resume a run"},
	events.VerbBreakGlass:       {"used an emergency override", "use an emergency override"},
	events.VerbReview:           {"reviewed an emergency override", "review an emergency override"},
	events.VerbBackup:           {"created a backup", "create a backup"},
	events.VerbExport:           {"exported a run's evidence", "export a run's evidence"},
	events.VerbAuditLog:         {"read the audit log", "read the audit log"},
	events.VerbAuditReport:      {"read the audit report", "read the audit report"},
	events.VerbClockAccept:      {"accepted a clock change", "accept a clock change"},
	events.VerbEndSession:       {"ended a session", "end a session"},
	events.VerbSignInLink:       {"created a sign-in link", "create a sign-in link"},
	"session.begin":             {"signed in", "sign in"},
}

// auditClients names the ways in which a request arrives.
var auditClients = map[string]string{"console": "console", "bus": "CLI or NATS", "http": "HTTP API", "slack": "Slack"}

func describeAuditAction(e events.AuditEntry) string {
	action := auditActions[e.Verb]
	tried := cmp.Or(action.tried, "send a "+e.Verb+" request")
	switch {
	case e.Kind == "epoch":
		return "resumed a partition after data loss"
	case e.Kind == "loss":
		return "detected data loss"
	case e.Code == events.CodeDenied:
		return "was denied permission to " + tried
	case e.Status != events.StatusApplied && e.Status != events.StatusAlready:
		return "tried and failed to " + tried
	}
	return cmp.Or(action.did, e.Verb)
}

// auditFields lists the fields of a request that the page shows, in order. The CSV has
// the whole request.
var auditFields = []struct {
	name, label string
	format      func(string) string
}{
	{"name", "Name", nil}, {"kind", "Type", nil}, {"pool", "Pool", nil}, {"flag", "Flag", nil}, {"workflow", "Workflow", nil},
	{"environment", "Environment", nil}, {"environments", "Environments", nil}, {"run", "Run", shortID}, {"artifact", "Artifact", shortID},
	{"author", "Author", nil}, {"user", "User", nil}, {"groups", "Groups", nil}, {"url", "URL", nil}, {"repository", "Repository", sourceLabel},
	{"owner", "Owner", sourceLabel}, {"source", "Source", sourceLabel}, {"commit", "Commit", shortID},
	{"changed", "Changed", nil}, {"removed", "Removed", nil}, {"omitted", "Not listed", nil}, {"weaker", "Weakens controls", nil},
	{"until", "Until", formatAuditTime}, {"endsAt", "Expires", formatAuditTime}, {"reason", "Reason", nil}, {"comment", "Comment", nil},
}

// Limits of a field on the page.
const (
	maxAuditFieldItems  = 5
	maxAuditFieldLength = 300
)

// formatAuditFields describes the object of an entry.
func formatAuditFields(e events.AuditEntry) string {
	var fields map[string]any
	if json.Unmarshal([]byte(e.What), &fields) != nil {
		return render.Truncate(e.What, maxAuditFieldLength)
	}
	if note, ok := service.DecodeApplyNote(e.What); ok && e.Verb == events.VerbApply && fields != nil {
		setNotedDocuments(fields, note)
	}
	if fields["name"] == e.By && fields["kind"] == e.Principal { // the entry already names the user
		delete(fields, "name")
		delete(fields, "kind")
	}
	var parts []string
	for _, field := range auditFields {
		values, isList := fields[field.name].([]any)
		if !isList {
			values = []any{fields[field.name]}
		}
		var items []string
		for _, value := range values {
			text, _ := value.(string)
			if text == "" || text == e.By && field.name == "source" {
				continue
			}
			if field.format != nil {
				text = field.format(text)
			}
			items = append(items, text)
		}
		if text := strings.Join(render.Limit(items, maxAuditFieldItems), ", "); text != "" {
			parts = append(parts, field.label+": "+render.Truncate(text, maxAuditFieldLength))
		}
	}
	return strings.Join(parts, " · ")
}

// formatAuditTime formats an RFC 3339 time for display. It returns "" for the zero time.
func formatAuditTime(text string) string {
	t, err := time.Parse(time.RFC3339, text)
	switch {
	case err != nil:
		return text
	case t.IsZero():
		return ""
	}
	return t.UTC().Format("Jan 2, 2006, 15:04 UTC")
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
