package service

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// auditRequest writes an audit note for a result that no record captures, such as a
// command that was denied before it reached its aggregate, or a change to
// credentials.
func (s *Service) auditRequest(ctx context.Context, who Principal, verb string, body []byte, a events.Answer) {
	refused := a.Status == events.StatusError && a.Code == events.CodeDenied && a.Record == 0 && !lookupOperation(verb).Reads
	done := lookupOperation(verb).Noted && (a.Status == events.StatusApplied || a.Status == events.StatusRefused)
	if s.o.Notes == nil || !refused && !done {
		return
	}
	n := audit.Note{At: s.Now().UnixMilli(), By: who.Name, Kind: who.Kind, Via: who.Via, Verb: verb, What: redactRequest(body),
		Status: a.Status, Code: a.Code, Reason: a.Reason}
	if a.Status != events.StatusApplied {
		n.What = s.summarizeRequest(body)
	}
	if a.Status == events.StatusError {
		s.o.Notes.Refused(n)
	} else if err := s.o.Notes.Add(ctx, n); err != nil {
		s.o.Log.Error("could not write a change to the audit log", "verb", verb, "by", who.Name, "error", err)
	}
}

// auditAction writes an audit note for a completed action that no record captures.
func (s *Service) auditAction(ctx context.Context, who Principal, verb string, what any) {
	if s.o.Notes == nil {
		return
	}
	text, err := json.Marshal(what)
	if err == nil {
		err = s.o.Notes.Add(ctx, audit.Note{At: s.Now().UnixMilli(), By: who.Name, Kind: who.Kind, Via: who.Via, Verb: verb, What: string(text), Status: events.StatusApplied})
	}
	if err != nil {
		s.o.Log.Error("could not write a change to the audit log", "verb", verb, "by", who.Name, "error", err)
	}
}

// authorizeBackup does nothing itself. Calling it checks that the caller is an
// administrator and writes the audit note for a backup.
func (s *Service) authorizeBackup(context.Context, Principal, emptyRequest) (events.Answer, error) {
	return events.Answer{Status: events.StatusApplied}, nil
}

// maxNotedRequestBytes is the size limit for a request in an audit note.
const maxNotedRequestBytes = 4 << 10

// identifyingFields are the request fields that identify its subject. None of them
// contains free text.
var identifyingFields = []string{"id", "run", "workflow", "environment", "state", "decision", "kind", "name", "pool", "source", "type", "partition"}

// summarizeRequest describes a request by its identifying fields and a digest. Audit
// notes are permanent, and the inputs, files and comments of an unauthorized caller
// could contain anything. The digest shows whether two requests were the same.
func (s *Service) summarizeRequest(body []byte) string {
	about := map[string]any{}
	var all map[string]json.RawMessage
	if json.Unmarshal(body, &all) == nil {
		for _, field := range identifyingFields {
			var value any
			if json.Unmarshal(all[field], &value) == nil && value != nil && len(record.Text(value)) <= maxNotedFieldBytes {
				about[field] = value
			}
		}
		var files []events.SourceFile
		if json.Unmarshal(all["files"], &files) == nil && len(files) > 0 {
			about["files"] = len(files)
			if name := files[0].Name; len(name) <= maxNotedFieldBytes {
				about["file"] = name
			}
		}
	}
	about["bytes"], about["digest"] = len(body), s.o.Secrets.Digest("request", string(body))
	text, _ := json.Marshal(about) // names and numbers always encode
	return string(text)
}

// maxNotedFieldBytes is the size limit for an identifying field in an audit note.
const maxNotedFieldBytes = 200

// withoutSecrets removes the field secrets, in any letter case, from a JSON object.
func withoutSecrets(body []byte) []byte {
	var fields map[string]json.RawMessage
	if json.Unmarshal(body, &fields) != nil {
		return body
	}
	count := len(fields)
	maps.DeleteFunc(fields, func(name string, _ json.RawMessage) bool { return strings.EqualFold(name, "secrets") })
	if len(fields) < count {
		body, _ = json.Marshal(fields) // valid JSON always encodes
	}
	return body
}

// redactRequest returns a request for the audit log without its secrets, or its
// digest if it is too long.
func redactRequest(body []byte) string {
	if !json.Valid(body) {
		return fmt.Sprintf("%d bytes that are not JSON", len(body))
	}
	body = withoutSecrets(body)
	if len(body) > maxNotedRequestBytes {
		return fmt.Sprintf("a request of %d bytes with the digest sha256:%s", len(body), record.Hash(body))
	}
	return string(body)
}
