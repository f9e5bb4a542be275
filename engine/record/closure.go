package record

import (
	"cmp"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// Prefixes of the stored sentence for an environment that is closed by a freeze or
// by a hold. Programs should read events.Closure instead of matching them.
const (
	Frozen = "frozen: "
	HeldBy = "held by "
)

const (
	outsideWindows = "outside its windows ("
	invalidWindows = "its windows cannot be read: "
	noReason       = "no reason is given"
)

// EncodeClosure returns the stored sentence that explains why an environment is
// closed. Environments compare it with the sentence that they last sent to a run, so
// it is part of the data format and must not be reworded. Package render has the
// text for display.
func EncodeClosure(c events.Closure) string {
	switch c.Kind {
	case events.ClosedByFreeze:
		return Frozen + cmp.Or(c.Reason, noReason)
	case events.ClosedByHold:
		return HeldBy + c.By + ": " + cmp.Or(c.Reason, noReason)
	case events.ClosedByWindow:
		return outsideWindows + c.Reason + ")"
	case events.ClosedByInvalid:
		return invalidWindows + c.Reason
	}
	return c.Reason
}

// DecodeClosure parses the stored sentence that explains why an environment is
// closed, for records that have no structured form. An unrecognized sentence becomes
// the reason of a Closure without a kind.
func DecodeClosure(sentence string) events.Closure {
	c := events.Closure{Reason: sentence}
	if rest, ok := strings.CutPrefix(sentence, Frozen); ok {
		c.Kind, c.Reason = events.ClosedByFreeze, rest
	} else if rest, ok := strings.CutPrefix(sentence, HeldBy); ok {
		c.Kind = events.ClosedByHold
		c.By, c.Reason, _ = strings.Cut(rest, ": ")
	} else if rest, ok := strings.CutPrefix(sentence, outsideWindows); ok {
		c.Kind, c.Reason = events.ClosedByWindow, strings.TrimSuffix(rest, ")")
	} else if rest, ok := strings.CutPrefix(sentence, invalidWindows); ok {
		c.Kind, c.Reason = events.ClosedByInvalid, rest
	}
	if c.Reason == noReason {
		c.Reason = ""
	}
	return c
}
