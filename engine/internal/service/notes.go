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

// note writes down an answer that stands in no record: that a command was
// refused before it came to what it was for, and what was done to credentials.
func (s *Service) note(ctx context.Context, who Principal, verb string, body []byte, a events.Answer) {
	refused := a.Status == events.StatusError && a.Code == events.CodeDenied && a.Record == 0 && !operation(verb).Reads
	done := operation(verb).Noted && (a.Status == events.StatusApplied || a.Status == events.StatusRefused)
	if s.o.Notes == nil || !refused && !done {
		return
	}
	n := audit.Note{At: s.Now().UnixMilli(), By: who.Name, Kind: who.Kind, Via: who.Via, Verb: verb, What: about(body),
		Status: a.Status, Code: a.Code, Reason: a.Reason}
	if a.Status != events.StatusApplied {
		n.What = s.gist(body)
	}
	if a.Status == events.StatusError {
		s.o.Notes.Refused(n)
	} else if err := s.o.Notes.Add(ctx, n); err != nil {
		s.o.Log.Error("a change is not in the audit log", "verb", verb, "by", who.Name, "error", err)
	}
}

// noteDone writes down what a principal has done that stands in no record.
func (s *Service) noteDone(ctx context.Context, who Principal, verb string, what any) {
	if s.o.Notes == nil {
		return
	}
	text, err := json.Marshal(what)
	if err == nil {
		err = s.o.Notes.Add(ctx, audit.Note{At: s.Now().UnixMilli(), By: who.Name, Kind: who.Kind, Via: who.Via, Verb: verb, What: string(text), Status: events.StatusApplied})
	}
	if err != nil {
		s.o.Log.Error("a change is not in the audit log", "verb", verb, "by", who.Name, "error", err)
	}
}

// copies notes that an administrator gets a copy of the installation.
func (s *Service) copies(context.Context, Principal, none) (events.Answer, error) {
	return events.Answer{Status: events.StatusApplied}, nil
}

// mostAbout is how many bytes of a request a note holds.
const mostAbout = 4 << 10

// naming are the fields of requests by which somebody finds what one was about.
// None holds a text of its author's.
var naming = []string{"id", "run", "workflow", "environment", "state", "decision", "kind", "name", "pool", "source", "type", "partition"}

// gist says by name and digest what a request was for. Nothing leaves the audit
// log, and inputs, files and comments of somebody who may not even ask can hold
// anything. The digest tells whether two requests were the same.
func (s *Service) gist(body []byte) string {
	about := map[string]any{}
	var all map[string]json.RawMessage
	if json.Unmarshal(body, &all) == nil {
		for _, field := range naming {
			var value any
			if json.Unmarshal(all[field], &value) == nil && value != nil && len(record.Text(value)) <= mostName {
				about[field] = value
			}
		}
		var files []events.SourceFile
		if json.Unmarshal(all["files"], &files) == nil && len(files) > 0 {
			about["files"] = len(files)
			if name := files[0].Name; len(name) <= mostName {
				about["file"] = name
			}
		}
	}
	about["bytes"], about["digest"] = len(body), s.o.Secrets.Digest("request", string(body))
	text, _ := json.Marshal(about) // names and numbers always encode
	return string(text)
}

// mostName is how many bytes a name has that is noted.
const mostName = 200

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

// about returns a request for the audit log, without its secrets, or its digest if it is too long.
func about(body []byte) string {
	if !json.Valid(body) {
		return fmt.Sprintf("%d bytes that are no JSON", len(body))
	}
	body = withoutSecrets(body)
	if len(body) > mostAbout {
		return fmt.Sprintf("a request of %d bytes with the digest sha256:%s", len(body), record.Hash(body))
	}
	return string(body)
}
