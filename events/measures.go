package events

import (
	"fmt"
	"strconv"
	"time"
)

// VerbMeasures returns DORA metrics and a breakdown of lead time: ReadMeasures →
// Measures. It covers the runs that the caller may read.
const VerbMeasures = "measures.read"

// ReadMeasures requests the DORA metrics of a period. Without an environment or a
// service, the total covers production.
type ReadMeasures struct {
	Environment string    `json:"environment,omitempty" validate:"max=200"` // only this environment
	Service     string    `json:"service,omitempty" validate:"max=200"`     // only environments with this service label
	From        time.Time `json:"from,omitzero"`                            // start of the period; defaults to 90 days before its end
	To          time.Time `json:"to,omitzero"`                              // end of the period, exclusive; defaults to now
	// By is "week" or empty. With "week", the period starts at the beginning of the week
	// that contains its start.
	By   string `json:"by,omitempty" validate:"omitempty,oneof=week"`
	Zone string `json:"zone,omitempty" validate:"max=100"` // time zone in which days and weeks start
	// OnlyTotalByWeek omits the weeks of each service and environment, which are most of
	// the response in a large installation.
	OnlyTotalByWeek bool `json:"onlyTotalByWeek,omitempty"`
}

// Measures holds the DORA metrics of a period. docs/dora.md defines each of
// them.
type Measures struct {
	From         time.Time `json:"from"`         // start of the period, no earlier than the first run
	To           time.Time `json:"to"`           // end of the period
	Zone         string    `json:"zone"`         // time zone in which weeks start
	Total        Measure   `json:"total"`        // total of the requested environments; without a filter, of production
	Services     []Measure `json:"services"`     // the same metrics by service
	Environments []Measure `json:"environments"` // the metrics of each requested environment
	// Time breaks down the lead time of the changes in the total by state, in workflow
	// order.
	Time  []TimeSpent `json:"time"`
	Waits []Wait      `json:"waits"` // what runs waited for, longest first
	// Before is the time from a commit to the start of its run, if known.
	Before Span `json:"before"`
	// Hidden is the number of deployments that are omitted because the caller may not
	// read their runs.
	Hidden int `json:"hidden,omitempty"`
	// Pending is the number of runs that have not been counted yet. Repeat the request
	// shortly to include them.
	Pending int `json:"pending,omitempty"`
}

// Measure holds the metrics of a period or of one week.
type Measure struct {
	Service     string     `json:"service,omitempty"` // the environment's service label, or its name
	Stage       string     `json:"stage,omitempty"`   // the environment's stage or tier label
	Environment string     `json:"environment,omitempty"`
	Production  bool       `json:"production,omitempty"` // whether the environment counts as production
	Week        string     `json:"week,omitempty"`       // ISO week, such as "2026-W52"
	Begins      *time.Time `json:"begins,omitempty"`     // start of that week

	Deployments int     `json:"deployments"`         // number of deployments
	PerWeek     float64 `json:"perWeek"`             // deployments per week
	LeadTime    Span    `json:"leadTime"`            // time from commit to live, measured for each commit that a deployment added
	FromStart   int     `json:"fromStart,omitempty"` // number of lead times measured from the start of the run, because the commit time is unknown
	Failed      int     `json:"failed"`              // number of deployments that were rolled back or needed a fix
	FailRate    float64 `json:"failRate"`            // failed deployments as a fraction of all deployments, from 0 to 1
	Recovery    Span    `json:"recovery"`            // time until a failed deployment was rolled back or fixed
	Rework      int     `json:"rework"`              // number of unplanned deployments that fixed a problem
	ReworkRate  float64 `json:"reworkRate"`          // rework as a fraction of all deployments, from 0 to 1
	NeverLive   int     `json:"neverLive,omitempty"` // number of attempts that failed before they changed anything. They do not count as deployments
	// UntimedCommits is the number of deployed commits without a lead time, because no
	// build reported their times.
	UntimedCommits int `json:"untimedCommits,omitempty"`
	// Few is true if there are too few deployments for the rates to be meaningful.
	Few bool `json:"few,omitempty"`

	Weeks []Measure `json:"weeks,omitempty"` // the metrics of each week, oldest first
}

// Span summarizes a set of durations, in seconds, by their median and 90th
// percentile.
type Span struct {
	Of     int   `json:"of"`            // number of durations
	Median int64 `json:"median"`        // the median
	Slow   int64 `json:"slow"`          // the 90th percentile
	Few    bool  `json:"few,omitempty"` // whether there are too few durations to be meaningful
}

// TimeSpent is the time that runs spent in one state of a workflow, by activity.
type TimeSpent struct {
	Workflow    string `json:"workflow"`
	State       string `json:"state"`
	Environment string `json:"environment,omitempty"` // the environment that the time was spent on
	People      Span   `json:"people"`                // waiting for users
	Queue       Span   `json:"queue"`                 // waiting for locks, windows, holds, rules, timers or workers
	Tasks       Span   `json:"tasks"`                 // running tasks
}

// Wait is the time that runs spent waiting for one thing.
type Wait struct {
	Environment string `json:"environment,omitempty"` // the environment that the runs waited for
	What        string `json:"what"`                  // what the runs waited for, with the same values as WaitReason.What
	Kind        string `json:"kind"`                  // people or queue
	Span
}

// WaitQueue is the kind of measured wait for a lock or key. The other kind is WaitPeople.
const WaitQueue = "queue"

// Since parses a period. since is a length, such as "90d" or "12w", or the first
// day. until is the last day and may be empty. Days are in UTC, and a length is
// counted from the start of a day.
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
