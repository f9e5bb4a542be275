package workflows

import (
	"strings"

	"github.com/penstock-cd/penstock/workflows/internal/keys"
)

// Wait is a sleep, or a wait for an event. Exactly one of For, Until and Event is set.
type Wait struct {
	For     Duration `yaml:"for" json:"for,omitempty"`         // how long to wait
	Until   *Expr    `yaml:"until" json:"until,omitempty"`     // CEL: a timestamp
	Event   string   `yaml:"event" json:"event,omitempty"`     // event type; a trailing * matches any suffix
	When    *Expr    `yaml:"when" json:"when,omitempty"`       // with event: CEL over event, inputs, run and states
	Timeout Duration `yaml:"timeout" json:"timeout,omitempty"` // with event: how long to wait before the outcome is timedOut
}

// Words describes what the state waits for.
func (w *Wait) Words() string {
	switch {
	case w.Until != nil:
		return "until " + w.Until.Source
	case w.Event != "" && w.Timeout > 0:
		return "for " + w.Event + ", up to " + w.Timeout.String()
	case w.Event != "":
		return "for " + w.Event
	}
	return w.For.String()
}

func (w *Wait) kind() string      { return "wait" }
func (w *Wait) summary() []string { return []string{w.Words()} }

func (w *Wait) outcomes() []string {
	if w.Event != "" && w.Timeout > 0 {
		return []string{"succeeded", "timedOut", "cancelled"}
	}
	return []string{"succeeded", "cancelled"}
}

func (w *Wait) check(k *docChecker, _ *Workflow, path string) {
	path += ".wait"
	switch has := keys.Given(w, "for", "until", "event"); {
	case len(has) == 0:
		k.errorAtKey(path, "missing", "use {for: 10m}, {until: timestamp(inputs.at)} or {event: com.acme.ready, timeout: 1h}", "wait needs for, until or event")
	case len(has) > 1:
		k.errorAtKey(path+"."+has[1], "two-waits", "split it into two consecutive states", "a wait can have only one of for, until and event, but this one has %s", strings.Join(has, " and "))
	case w.Event == "" && w.When != nil:
		k.errorAtKey(path+".when", "misplaced-key", "it is valid only with event", "when is not allowed in a wait with %s", has[0])
	case w.Event == "" && w.Timeout != 0:
		k.errorAtKey(path+".timeout", "misplaced-key", "it is valid only with event", "timeout is not allowed in a wait with %s", has[0])
	}
	k.checkEventPattern(path+".event", w.Event)
}

// checkEventPattern checks a pattern of event types.
func (k *docChecker) checkEventPattern(path, pattern string) {
	if i := strings.IndexByte(pattern, '*'); i >= 0 && i < len(pattern)-1 {
		k.errorAtValue(path, "bad-pattern", "", "* is allowed only at the end of an event type")
	}
	if pattern == "*" {
		k.errorAtValue(path, "bad-pattern", "use a prefix, such as com.acme.*", "this pattern matches every event")
	}
}
