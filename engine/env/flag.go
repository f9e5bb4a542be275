package env

import (
	"fmt"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Flag is what users get of a flag, in the place of the flag in an environment
// (see workflows.FlagPlace).
type Flag struct {
	Share int    `json:"share"`         // percentage of the users who get the released variant
	Run   string `json:"run,omitempty"` // that gave it to them
	At    int64  `json:"t"`             // since when
	Off   *Off   `json:"off,omitempty"` // nobody gets it, whatever the share is
}

// Off says who has switched a flag off.
type Off struct {
	By     string `json:"by"`
	Reason string `json:"why,omitempty"`
	At     int64  `json:"t"`
}

// text returns the stored sentence for a flag that is off. It is compared with the
// one that was last sent to a run, so it must not be reworded.
func (o *Off) text() string {
	text := "it was switched off by " + o.By
	if o.Reason != "" {
		text += ": " + o.Reason
	}
	return text
}

// Users is the percentage of the users who get the flag of a place now. e is its
// state, nil for one that nobody has asked for yet.
func (e *Environment) Users(cat *workflows.Catalog, place string) int {
	if e == nil {
		return shareOfFile(cat, place)
	}
	return e.Flag.users(shareOfFile(cat, place))
}

// users is Users, where the file of the flag says something of the environment.
func (f *Flag) users(file int) int {
	switch {
	case f == nil:
		return file
	case f.Off != nil:
		return 0
	case f.Run == "": // no run has released it
		return file
	}
	return f.Share
}

func shareOfFile(cat *workflows.Catalog, place string) int {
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

// there is what a run finds that gets the lock: what is deployed, or what users
// have of the flag.
func (e *Environment) there() *record.Deployment {
	flag, _, ok := workflows.CutFlagPlace(e.Name)
	switch {
	case !ok:
		return e.Deployed
	case e.Flag == nil || e.Flag.Run == "":
		return nil
	}
	return &record.Deployment{Run: e.Flag.Run, Artifact: flag, At: e.Flag.At, Share: e.Flag.Share}
}

// share gives the flag to a share of the users, as the run says that has the lock.
// Of a flag that is off, nobody gets it before it is on again.
func (e *Environment) share(s *record.FlagShare, t *Transition, v int64) (status, reason string) {
	_, _, ok := workflows.CutFlagPlace(e.Name)
	switch {
	case !ok:
		return events.StatusRefused, "no flag found in " + e.called
	case e.Holder == nil || e.Holder.Run != s.Run || e.Holder.Grant != s.Grant:
		return events.StatusStale, "the run does not hold this flag's lock"
	case s.Undo && (e.Flag == nil || e.Flag.Run != s.Run):
		return events.StatusAlready, "" // it has nothing of this run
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
	e.flagChanged(t, v, "", "")
	return events.StatusApplied, ""
}

// switchedOff says who has switched off the flag of a place, and why; "" where it is on.
func (e *Environment) switchedOff() string {
	if e.Flag == nil || e.Flag.Off == nil {
		return ""
	}
	return e.Flag.Off.text()
}

// switchOff gives everybody the default at once, until somebody switches the flag
// on again.
func (e *Environment) switchOff(in record.Input, t *Transition, v int64) string {
	flag, _, ok := workflows.CutFlagPlace(e.Name)
	now := Flag{At: e.Now}
	if e.Flag != nil {
		now = *e.Flag
	}
	switch {
	case !ok:
		return "no flag found in " + e.called
	case now.Off != nil:
		return fmt.Sprintf("flag %s is already off: %s", flag, now.Off.text())
	}
	now.Off = &Off{By: in.By, Reason: in.Hold.Reason, At: e.onWall()}
	e.Flag = &now
	e.flagChanged(t, v, in.By, in.Hold.Reason)
	return ""
}

// switchOn gives users back what they had when the flag was switched off.
func (e *Environment) switchOn(in record.Input, t *Transition, v int64) string {
	if e.Flag == nil || e.Flag.Off == nil {
		return "flag " + e.called + " is not turned off"
	}
	now := *e.Flag
	now.Off = nil
	e.Flag = &now
	e.flagChanged(t, v, in.By, in.Hold.Reason)
	return ""
}

func (e *Environment) flagChanged(t *Transition, v int64, by, reason string) {
	flag, in, _ := workflows.CutFlagPlace(e.Name)
	share := e.Flag.users(e.inFile)
	t.Events = append(t.Events, record.Emitted{Type: events.FlagChanged,
		Data: events.Happening{Flag: flag, Environment: in, Share: &share, Run: e.Flag.Run, By: by, Reason: reason, Record: v}})
}
