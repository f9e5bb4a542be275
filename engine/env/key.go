package env

import (
	"encoding/json"
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Key is the state of a concurrency key, which one run holds at a time. Runs wait in
// request order. A run with the supersede policy replaces all waiting runs, but
// never the holder. A run with the reject policy does not wait. In both cases, the
// denied runs are notified immediately.
type Key struct {
	Name string `json:"name"`
	Now  int64  `json:"t"`
	Line
}

// Summary returns the parts of the state that are stored in the record header.
func (k *Key) Summary() record.Summary { return record.Summary{Busy: len(k.Messages()) > 0} }

// LoadKey decodes the state stored in a record.
func LoadKey(p []byte) (*Key, error) {
	var k Key
	return &k, json.Unmarshal(p, &k)
}

// StepKey applies an input to the concurrency key with the given name. prev is nil
// if it has no record yet.
func StepKey(name string, prev *Key, in record.Input, now int64) Transition {
	k := &Key{Name: name}
	if prev != nil {
		k = new(*prev)
		k.Line = prev.Line.clone()
	}
	k.Now = max(now, k.Now)
	t := Transition{Record: true, Answer: record.Answer{Status: events.StatusApplied}, State: k}
	skip := func(status, code, reason string) {
		t = Transition{Answer: record.Answer{Status: status, Code: code, Reason: reason}, State: prev}
	}
	switch {
	case !in.Complete():
		skip(events.StatusError, events.CodeInvalid, fmt.Sprintf("incomplete %q request", in.Kind))
	case in.Kind == record.InKeyRequest:
		if !k.handleRequest(in.Key) {
			skip(events.StatusAlready, "", "")
		}
	case in.Kind == record.InKeyRelease:
		if _, ok := k.releaseOrDequeue(in.Key.Run, in.Key.Grant); !ok {
			skip(events.StatusStale, "", "the run does not hold this key")
		}
	case in.Kind == record.InSendAnswer:
		if !k.handleResponse(in.Sent, k.Now, keyGrant) {
			skip(events.StatusAlready, "", "")
		}
	default:
		skip(events.StatusError, events.CodeInvalid, fmt.Sprintf("a concurrency key does not accept %q requests", in.Kind))
	}
	if t.Record {
		k.grantNext()
	}
	return t
}

// keyGrant returns the grant number in a message from a key, if it has one.
func keyGrant(in *record.Input) (int64, bool) {
	if in.Kind != record.InKeyGranted {
		return 0, false
	}
	return in.Key.Grant, true
}

// handleRequest processes a run's request for the key. It returns false for a
// duplicate.
func (k *Key) handleRequest(c *record.Claim) bool {
	waits := len(k.Queue) > 0 || k.Holder != nil && k.Holder.Run != c.Run
	if c.Policy == workflows.PolicyReject && waits && k.Place(c.Run) == 0 {
		k.sendDenial(Holder{Run: c.Run, Asked: c.Asked}, record.Taken, k.holderOrNext())
		return true
	}
	if !k.enqueue(c.Run, "", k.Now, keyGrant) {
		return false
	}
	if at := k.Place(c.Run); at > 0 {
		k.Queue[at-1].Asked = c.Asked
	}
	if c.Policy == workflows.PolicySupersede && k.Place(c.Run) > 0 {
		for _, h := range k.Queue {
			if h.Run != c.Run {
				k.sendDenial(h, record.Superseded, c.Run)
			}
		}
		k.Queue = []Holder{k.Queue[k.Place(c.Run)-1]}
	}
	return true
}

// holderOrNext returns the run that holds the key, or else the first in the queue.
func (k *Key) holderOrNext() string {
	if k.Holder != nil {
		return k.Holder.Run
	}
	return k.Queue[0].Run
}

func (k *Key) sendDenial(h Holder, reason, holder string) {
	k.send(record.Key, k.Name, h.Run, record.Input{Kind: record.InKeyDenied,
		Key: &record.Claim{Key: k.Name, Run: h.Run, Asked: h.Asked, Reason: reason, Holder: holder}})
}

// grantNext grants a free key to the run that has waited longest.
func (k *Key) grantNext() {
	if h := k.promoteNext(k.Now, nil); h != nil {
		k.send(record.Key, k.Name, h.Run, record.Input{Kind: record.InKeyGranted, Key: &record.Claim{Key: k.Name, Run: h.Run, Grant: h.Grant}})
	}
}
