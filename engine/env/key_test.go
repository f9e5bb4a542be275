package env_test

import (
	"encoding/json"
	"fmt"
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// roundTripState encodes a state and decodes it again, as if read from a record.
func roundTripState[T any](t interface{ Fatal(...any) }, state any, load func([]byte) (*T, error)) *T {
	p, err := json.Marshal(state)
	if err != nil {
		t.Fatal(err)
	}
	out, err := load(p)
	if err != nil {
		t.Fatal(err)
	}
	return out
}

// keyFixture drives a concurrency key. Its state is encoded and decoded after every
// input.
type keyFixture struct {
	t interface {
		Fatal(...any)
		Fatalf(string, ...any)
	}
	state *env.Key
	now   int64
}

func (k *keyFixture) applyInput(in record.Input) record.Answer {
	k.now++
	tr := env.StepKey("checkout", k.state, in, k.now)
	if tr.Record {
		k.state = roundTripState(k.t, tr.State, env.LoadKey)
	}
	return tr.Answer
}

func (k *keyFixture) requestKey(run, policy string) record.Answer {
	return k.applyInput(record.Input{Kind: record.InKeyRequest, Key: &record.Claim{Key: "checkout", Run: run, Policy: policy}})
}

func (k *keyFixture) releaseKey(run string, grant int64) record.Answer {
	return k.applyInput(record.Input{Kind: record.InKeyRelease, Key: &record.Claim{Key: "checkout", Run: run, Grant: grant}})
}

// deliverNext responds to the first message in the key's outbox and returns a
// summary of that message.
func (k *keyFixture) deliverNext(accepted bool) string {
	m := k.state.Outbox[0]
	status := events.StatusApplied
	if !accepted {
		status = events.StatusRefused
	}
	k.applyInput(record.Input{Kind: record.InSendAnswer, Sent: &record.Sent{ID: m.Input.ID, Status: status}})
	text := m.ID + " " + m.Input.Kind
	if m.Input.Key.Reason != "" {
		text += " " + m.Input.Key.Reason + " by " + m.Input.Key.Holder
	}
	return text
}

func (k *keyFixture) expectMessages(want ...string) {
	for _, w := range want {
		if len(k.state.Outbox) == 0 {
			k.t.Fatalf("nobody is told, want %q", w)
		}
		if got := k.deliverNext(true); got != w {
			k.t.Fatalf("told: %s, want %s", got, w)
		}
	}
	if len(k.state.Outbox) > 0 {
		k.t.Fatalf("told besides: %+v", k.state.Outbox)
	}
}

func TestKey_GrantsInRequestOrder(t *testing.T) {
	k := &keyFixture{t: t}
	k.requestKey("a", "queue")
	k.requestKey("b", "queue")
	k.requestKey("c", "queue")
	if k.state.Place("b") != 1 || k.state.Place("c") != 2 || k.state.Place("a") != 0 {
		t.Errorf("places %+v", k.state)
	}
	k.expectMessages("a key.granted")
	if a := k.requestKey("c", "queue"); a.Status != events.StatusAlready {
		t.Errorf("asked twice: %+v", a)
	}
	if a := k.releaseKey("b", 1); a.Status != events.StatusStale {
		t.Errorf("given back by another one: %+v", a)
	}
	k.releaseKey("b", 0) // b withdraws its request
	k.releaseKey("a", 1)
	k.expectMessages("c key.granted")
	if k.state.Holder.Grant != 2 {
		t.Errorf("grant %d", k.state.Holder.Grant)
	}
}

func TestKey_SupersedeReplacesWaitingRuns(t *testing.T) {
	k := &keyFixture{t: t}
	k.requestKey("a", "supersede")
	k.expectMessages("a key.granted")
	k.requestKey("b", "queue")
	k.requestKey("c", "queue")
	k.requestKey("d", "supersede")
	k.expectMessages("b key.denied superseded by d", "c key.denied superseded by d")
	if k.state.Holder.Run != "a" || k.state.Place("d") != 1 {
		t.Errorf("%+v", k.state)
	}
	k.releaseKey("a", 1)
	k.expectMessages("d key.granted")
}

func TestKey_RejectPolicyDeniesWhenHeld(t *testing.T) {
	k := &keyFixture{t: t}
	k.requestKey("a", "reject")
	k.expectMessages("a key.granted")
	k.requestKey("b", "reject")
	k.expectMessages("b key.denied taken by a")
	k.releaseKey("a", 1)
	k.requestKey("c", "reject")
	k.expectMessages("c key.granted")
}

func TestKey_DeclinedGrantGoesToNextRun(t *testing.T) {
	k := &keyFixture{t: t}
	k.requestKey("a", "queue")
	k.requestKey("b", "queue")
	if got := k.deliverNext(false); got != "a key.granted" {
		t.Fatal(got)
	}
	k.expectMessages("b key.granted")
	if k.state.Holder.Run != "b" || k.state.Holder.Grant != 2 {
		t.Errorf("%+v", k.state.Holder)
	}
}

// TestKey_MatchesFIFOModel compares a key with a simple queue model.
func TestKey_MatchesFIFOModel(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		k := &keyFixture{t: t}
		var holder string
		var queue []string
		var grant int64
		move := func() {
			if holder == "" && len(queue) > 0 {
				holder, queue = queue[0], queue[1:]
				grant++
			}
		}
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			run := fmt.Sprint("r", rapid.IntRange(0, 5).Draw(t, "run"))
			switch rapid.SampledFrom([]string{"queue", "queue", "supersede", "reject", "give", "leave", "answer"}).Draw(t, "what") {
			case "queue":
				k.requestKey(run, "queue")
				if run != holder && !slices.Contains(queue, run) {
					queue = append(queue, run)
				}
			case "supersede":
				if known := run == holder || slices.Contains(queue, run); !known && holder != "" {
					queue = []string{run}
				} else if !known {
					queue = append(queue, run)
				}
				k.requestKey(run, "supersede")
			case "reject":
				k.requestKey(run, "reject")
				if holder == "" && len(queue) == 0 {
					queue = append(queue, run)
				}
			case "give":
				k.releaseKey(run, grant)
				if run == holder {
					holder = ""
				}
			case "leave":
				if k.state != nil {
					k.releaseKey(run, 0)
					queue = slices.DeleteFunc(queue, func(q string) bool { return q == run })
				}
			case "answer":
				if k.state != nil && len(k.state.Outbox) > 0 {
					k.deliverNext(true)
				}
			}
			move()
			if k.state == nil {
				continue
			}
			var names []string
			for _, h := range k.state.Queue {
				names = append(names, h.Run)
			}
			has := ""
			if k.state.Holder != nil {
				has = k.state.Holder.Run
			}
			again := k.state.Holder != nil && k.state.Holder.Again // the holder requested the key again before it responded to its grant
			if has != holder || !again && !slices.Equal(names, queue) || k.state.Last != grant {
				t.Fatalf("holder %s, queue %v, grant %d; want %s, %v, %d", has, names, k.state.Last, holder, queue, grant)
			}
		}
	})
}
