package events

import (
	"fmt"
	"strconv"
	"time"
)

// VerbMeasures asks how deployments went, and where the time of changes went:
// ReadMeasures → Measures; of the runs that one may read.
const VerbMeasures = "measures.read"

// ReadMeasures asks for a period. Without an environment or a service, the total is
// that of production.
type ReadMeasures struct {
	Environment string    `json:"environment,omitempty" validate:"max=200"` // only this environment
	Service     string    `json:"service,omitempty" validate:"max=200"`     // only environments with this label service
	From        time.Time `json:"from,omitzero"`                            // 90 days before its end, where it is empty
	To          time.Time `json:"to,omitzero"`                              // not included; now, where it is empty
	// By is "week", or nothing. By week, the period begins with the week of From.
	By   string `json:"by,omitempty" validate:"omitempty,oneof=week"`
	Zone string `json:"zone,omitempty" validate:"max=100"` // time zone in which days and weeks begin
}

// Measures tell how deployments went. docs/measures.md says how each is counted.
type Measures struct {
	From         time.Time `json:"from"`         // when the period begins: not before the first run
	To           time.Time `json:"to"`           // when it ends
	Zone         string    `json:"zone"`         // in which its weeks begin
	Total        Measure   `json:"total"`        // of all environments that are asked for; without a filter, of production
	Services     []Measure `json:"services"`     // the same by service
	Environments []Measure `json:"environments"` // each environment that is asked for
	// Time tells where that of the changes went which the total counts, in the order of
	// the way that they took.
	Time  []TimeSpent `json:"time"`
	Waits []Wait      `json:"waits"` // what was waited for, the longest first
	// Before is the time from a commit to the start of its run, where it is known.
	Before Span `json:"before"`
	// Hidden counts deployments that are left out, since who asks may not read their runs.
	Hidden int `json:"hidden,omitempty"`
	// Pending is how many runs are not counted yet: ask again in a moment.
	Pending int `json:"pending,omitempty"`
}

// Measure has the figures of a period, or of a week of it.
type Measure struct {
	Service     string     `json:"service,omitempty"` // label of the environment, or its name
	Stage       string     `json:"stage,omitempty"`   // label stage or tier of the environment
	Environment string     `json:"environment,omitempty"`
	Production  bool       `json:"production,omitempty"` // it counts as production
	Week        string     `json:"week,omitempty"`       // "2026-W52"
	Begins      *time.Time `json:"begins,omitempty"`     // when that begins

	Deployments int     `json:"deployments"`         // how many there were
	PerWeek     float64 `json:"perWeek"`             // how many a week
	LeadTime    Span    `json:"leadTime"`            // from commit to live, once for each commit that a deployment added
	FromStart   int     `json:"fromStart,omitempty"` // how many lead times begin with a run, since nobody knows when the commit was made
	Failed      int     `json:"failed"`              // how many were taken back or had to be repaired
	FailRate    float64 `json:"failRate"`            // their part of all deployments, 0 to 1
	Recovery    Span    `json:"recovery"`            // how long it took until they were taken back or repaired
	Rework      int     `json:"rework"`              // how many were not planned, but repaired something
	ReworkRate  float64 `json:"reworkRate"`          // their part of all deployments, 0 to 1
	NeverLive   int     `json:"neverLive,omitempty"` // attempts that failed before they changed anything. They are no deployments
	// UntimedCommits is how many deployed commits have no lead time, because no build reported their times.
	UntimedCommits int `json:"untimedCommits,omitempty"`
	// Few says that there are too few deployments for a rate to say anything.
	Few bool `json:"few,omitempty"`

	Weeks []Measure `json:"weeks,omitempty"` // the figures of each week, oldest first
}

// Span is how long something took, in seconds: half of all times are not longer
// than Median, and nine of ten not longer than Slow.
type Span struct {
	Of     int   `json:"of"`            // how many there are
	Median int64 `json:"median"`        // half of them are not longer
	Slow   int64 `json:"slow"`          // nine of ten are not longer
	Few    bool  `json:"few,omitempty"` // there are too few to say anything
}

// TimeSpent is what a state of a workflow took in each run, by what it was spent on.
type TimeSpent struct {
	Workflow    string `json:"workflow"`
	State       string `json:"state"`
	Environment string `json:"environment,omitempty"` // what it was about
	People      Span   `json:"people"`                // waiting for people
	Queue       Span   `json:"queue"`                 // waiting for locks, windows, holds, rules, timers or workers
	Tasks       Span   `json:"tasks"`                 // work
}

// Wait is something that runs waited for.
type Wait struct {
	Environment string `json:"environment,omitempty"` // what it was about
	What        string `json:"what"`                  // what was waited for, as in why
	Kind        string `json:"kind"`                  // people or queue
	Span
}

// WaitQueue is the kind of measured wait for a lock or key. The other kind is WaitPeople.
const WaitQueue = "queue"

// Since reads a period: how long it is, as "90d" or "12w", or its first day, and its
// last day, which may be empty. Days are those of UTC; a length counts from the
// beginning of a day.
func Since(since, until string, now time.Time) (from, to time.Time, err error) {
	unit := map[string]int{"d": 1, "w": 7}[since[max(0, len(since)-1):]]
	n, fault := strconv.ParseUint(since[:max(0, len(since)-1)], 10, 16)
	if unit == 0 || fault != nil || n == 0 {
		if from, to, err = Period(since, until); err != nil {
			err = fmt.Errorf("%w; write a duration as 90d or 12w", err)
		}
		return from, to, err
	}
	if _, to, err = Period("", until); err != nil {
		return from, to, err
	}
	end := now
	if !to.IsZero() && to.Before(now) {
		end = to
	}
	return end.UTC().Truncate(24*time.Hour).AddDate(0, 0, -int(n)*unit), to, nil
}
