package env

import (
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Flag is the status of a feature flag in one environment (see workflows.FlagPlace).
type Flag struct {
	Share int    `json:"share"`         // percentage of users who get the released variant
	Run   string `json:"run,omitempty"` // the run that set the percentage
	At    int64  `json:"t"`             // when it was set
	Off   *Off   `json:"off,omitempty"` // if set, no user gets the released variant, regardless of Share
}

// Off records who turned a flag off.
type Off struct {
	By     string `json:"by"`
	Reason string `json:"why,omitempty"`
	At     int64  `json:"t"`
}

// describe returns a sentence that says who turned the flag off and why. The
// sentence is stored and later compared to detect changes, so it must not be
// reworded.
func (o *Off) describe() string {
	text := "it was switched off by " + o.By
	if o.Reason != "" {
		text += ": " + o.Reason
	}
	return text
}

// Users returns the percentage of users who currently get a feature flag in an
// environment. place is FLAG@ENVIRONMENT, and e is its state, which may be nil.
func (e *Environment) Users(cat *workflows.Catalog, place string) int {
	if e == nil {
		return definedFlagPercentage(cat, place)
	}
	return e.Flag.effectivePercentage(definedFlagPercentage(cat, place))
}

// effectivePercentage is like Users, given the percentage in the flag's definition.
func (f *Flag) effectivePercentage(defined int) int {
	switch {
	case f == nil:
		return defined
	case f.Off != nil:
		return 0
	case f.Run == "": // no run has released the flag yet
		return defined
	}
	return f.Share
}

func definedFlagPercentage(cat *workflows.Catalog, place string) int {
	flag, in, ok := workflows.CutFlagPlace(place)
	if f := cat.Flags[flag]; ok && f != nil {
		for name, share := range f.Spec.Shares {
			if cat.Known(name) == in {
				return share
			}
		}
	}
	return 0
}

// currentDeployment returns what is reported to a run that gets the lock: the
// current deployment, or the current release of the flag.
func (e *Environment) currentDeployment() *record.Deployment {
	flag, _, ok := workflows.CutFlagPlace(e.Name)
	switch {
	case !ok:
		return e.Deployed
	case e.Flag == nil || e.Flag.Run == "":
		return nil
	}
	return &record.Deployment{Run: e.Flag.Run, Artifact: flag, At: e.Flag.At, Share: e.Flag.Share}
}

// setFlagPercentage sets the flag's percentage for the run that holds the lock. If
// the flag is off, the percentage takes effect once it is turned on.
func (e *Environment) setFlagPercentage(s *record.FlagShare, t *Transition, v int64) (status, reason string) {
	_, _, ok := workflows.CutFlagPlace(e.Name)
	switch {
	case !ok:
		return events.StatusRefused, "no flag found in " + e.displayName
	case e.Holder == nil || e.Holder.Run != s.Run || e.Holder.Grant != s.Grant:
		return events.StatusStale, "the run does not hold this flag's lock"
	case s.Undo && (e.Flag == nil || e.Flag.Run != s.Run):
		return events.StatusAlready, "" // this run did not set the current percentage, so there is nothing to undo
	case !s.Undo && e.Flag != nil && e.Flag.Share == s.Share && e.Flag.Run == s.Run:
		return events.StatusAlready, ""
	}
	now := Flag{Share: s.Share, Run: s.Run, At: e.Now}
	if s.Undo {
		now.Run = s.Before
	}
	if e.Flag != nil {
		now.Off = e.Flag.Off
	}
	e.Flag = &now
	e.emitFlagChanged(t, v, "", "")
	return events.StatusApplied, ""
}

// flagOffReason describes who turned the flag off and why, or returns "" if it is
// on.
func (e *Environment) flagOffReason() string {
	if e.Flag == nil || e.Flag.Off == nil {
		return ""
	}
	return e.Flag.Off.describe()
}

// turnFlagOff immediately serves the default to all users, until the flag is turned
// on again.
func (e *Environment) turnFlagOff(in record.Input, t *Transition, v int64) string {
	flag, _, ok := workflows.CutFlagPlace(e.Name)
	now := Flag{At: e.Now}
	if e.Flag != nil {
		now = *e.Flag
	}
	switch {
	case !ok:
		return "no flag found in " + e.displayName
	case now.Off != nil:
		return fmt.Sprintf("flag %s is already off: %s", flag, now.Off.describe())
	}
	now.Off = &Off{By: in.By, Reason: in.Hold.Reason, At: e.wallClock()}
	e.Flag = &now
	e.emitFlagChanged(t, v, in.By, in.Hold.Reason)
	return ""
}

// turnFlagOn restores the percentage of a flag that was turned off.
func (e *Environment) turnFlagOn(in record.Input, t *Transition, v int64) string {
	if e.Flag == nil || e.Flag.Off == nil {
		return "flag " + e.displayName + " is not turned off"
	}
	now := *e.Flag
	now.Off = nil
	e.Flag = &now
	e.emitFlagChanged(t, v, in.By, in.Hold.Reason)
	return ""
}

func (e *Environment) emitFlagChanged(t *Transition, v int64, by, reason string) {
	flag, in, _ := workflows.CutFlagPlace(e.Name)
	share := e.Flag.effectivePercentage(e.definedPercentage)
	t.Events = append(t.Events, record.Emitted{Type: events.FlagChanged,
		Data: events.Happening{Flag: flag, Environment: in, Share: &share, Run: e.Flag.Run, By: by, Reason: reason, Record: v}})
}
