package workflows

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// Environment is a place that changes are deployed to.
type Environment struct {
	Metadata Metadata        `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     EnvironmentSpec `yaml:"spec" json:"spec"`
	Origin   Origin          `yaml:"-" json:"origin"`
}

// EnvironmentSpec is the body of an Environment.
type EnvironmentSpec struct {
	Target       map[string]any    `yaml:"target" json:"target,omitempty"`   // one key names the target's kind: {local: {…}}
	Config       map[string]any    `yaml:"config" json:"config,omitempty"`   // env.config in CEL
	Secrets      map[string]string `yaml:"secrets" json:"secrets,omitempty"` // references, resolved in the worker
	Lock         *Lock             `yaml:"lock" json:"lock,omitempty"`
	Windows      *Windows          `yaml:"windows" json:"windows,omitempty"` // when something may enter
	Require      []*Rule           `yaml:"require" json:"require,omitempty" validate:"dive"`
	PromotesFrom string            `yaml:"promotesFrom" json:"promotesFrom,omitempty"`    // only what succeeded in that environment, by digest; of several the first, and Promotion has all
	Promotion    *Promotion        `yaml:"promotesFrom,whole" json:"promotion,omitempty"` // promotesFrom where it is more than a name
	BreakGlass   *BreakGlass       `yaml:"breakGlass" json:"breakGlass,omitempty"`
	Rollback     *Rollback         `yaml:"rollback" json:"rollback,omitempty"` // who may roll back without waiting, or that nobody may
}

// Rollback controls rollbacks and restarts of an environment.
type Rollback struct {
	Disabled     bool     `yaml:"disabled" json:"disabled,omitempty"`         // reject every rollback and restart
	Reason       string   `yaml:"reason" json:"reason,omitempty"`             // with disabled: why, and what to do instead
	Roles        []string `yaml:"roles" json:"roles,omitempty"`               // these roles roll back to the previous version without waiting for approvals or windows
	ReviewWithin Duration `yaml:"reviewWithin" json:"reviewWithin,omitempty"` // with roles: how soon another person must review such a rollback
}

// describe explains the settings for the environment name, one line each.
func (r *Rollback) describe(name string) []string {
	switch {
	case r.Disabled && r.Reason != "":
		return []string{name + " cannot be rolled back or restarted: " + strings.Join(strings.Fields(r.Reason), " ")}
	case r.Disabled:
		return []string{name + " cannot be rolled back or restarted"}
	case len(r.Roles) == 0:
		return nil
	}
	line := fmt.Sprintf("%s may roll %s back to its previous version without waiting for approvals or windows", strings.Join(r.Roles, " or "), name)
	if r.ReviewWithin > 0 {
		line += ", with a review within " + r.ReviewWithin.String()
	}
	return []string{line}
}

// expeditedRoles returns the roles that roll back without approvals or windows.
// r may be nil.
func (r *Rollback) expeditedRoles() []string {
	if r == nil || r.Disabled {
		return nil
	}
	return r.Roles
}

// Promotes gives what an artifact must have done before it enters, nil for nothing.
func (e *EnvironmentSpec) Promotes() *Promotion {
	switch {
	case e.Promotion != nil:
		return e.Promotion
	case e.PromotesFrom != "":
		return &Promotion{Environments: []string{e.PromotesFrom}}
	}
	return nil
}

// Promotion says in which environments an artifact must have succeeded, by
// digest. In a file the list of Environments may stand for it.
type Promotion struct {
	Environments []string `yaml:"environments" json:"environments" validate:"min=1"`             // in which it must have succeeded
	Join         string   `yaml:"join" json:"join,omitempty" validate:"omitempty,oneof=all any"` // all: in each of them; any: one is enough; all
	Soak         Duration `yaml:"soak" json:"soak,omitempty"`                                    // it must have run there for so long without a break
}

// Any reports whether one of several environments is enough.
func (p *Promotion) Any() bool { return p.Join == "any" && len(p.Environments) > 1 }

// Places names the environments: "staging and canary".
func (p *Promotion) Places() string {
	if p.Any() {
		return strings.Join(p.Environments, " or ")
	}
	return strings.Join(p.Environments, " and ")
}

// Words says what an artifact must have done: "succeeded in staging".
func (p *Promotion) Words() string {
	if p.Soak > 0 {
		return "ran in " + p.Places() + " for " + p.Soak.String()
	}
	return "succeeded in " + p.Places()
}

// Lock says how runs share the environment: one at a time, in the order of asking.
type Lock struct {
	Mode  string `yaml:"mode" json:"mode,omitempty" validate:"omitempty,oneof=exclusive"` // exclusive: one run at a time
	Queue string `yaml:"queue" json:"queue,omitempty" validate:"omitempty,oneof=fifo"`    // fifo: in the order of asking
}

// Windows say when a run may enter an environment: within one of Allow where
// there are any, and within no Freeze.
type Windows struct {
	Timezone string          `yaml:"timezone" json:"timezone,omitempty"` // IANA name; UTC
	Allow    []*AllowWindow  `yaml:"allow" json:"allow,omitempty" validate:"dive"`
	Freeze   []*FreezeWindow `yaml:"freeze" json:"freeze,omitempty" validate:"dive"`
	AtEnd    string          `yaml:"atEnd" json:"atEnd,omitempty" validate:"omitempty,oneof=finish hold undo"` // what an ending window does to work in progress; finish
}

// AllowWindow is a time of the week. A window whose To is not after its From
// ends on the next day.
type AllowWindow struct {
	Days []string `yaml:"days" json:"days,omitempty" validate:"dive,oneof=mon tue wed thu fri sat sun"` // every day where empty
	From string   `yaml:"from" json:"from,omitempty"`                                                   // "09:00"; the beginning of the day
	To   string   `yaml:"to" json:"to,omitempty"`                                                       // "16:00", which is outside; the end of the day
}

// FreezeWindow is a time in which nothing enters: From and To (days, both
// included), or RRule and For. Beside RRule, From is the first day, from which an
// INTERVAL counts.
type FreezeWindow struct {
	From   string   `yaml:"from" json:"from,omitempty"`     // "2026-12-18"
	To     string   `yaml:"to" json:"to,omitempty"`         // "2027-01-04"
	RRule  string   `yaml:"rrule" json:"rrule,omitempty"`   // RFC 5545, without DTSTART: "FREQ=MONTHLY;BYMONTHDAY=-1"
	For    Duration `yaml:"for" json:"for,omitempty"`       // from each occurrence, which is at the beginning of its day
	Except []string `yaml:"except" json:"except,omitempty"` // of rrule: days on which it does not begin
	Reason string   `yaml:"reason" json:"reason,omitempty"` // what people read
}

// BreakGlass lets people pass the rules and windows of an environment at once.
type BreakGlass struct {
	Roles        []string `yaml:"roles" json:"roles" validate:"required,min=1"` // who may: holders of one of these roles
	ReviewWithin Duration `yaml:"reviewWithin" json:"reviewWithin,omitempty"`   // until when somebody else must have looked at it
}

// Rule is a named condition with a text for people.
type Rule struct {
	Name       string `yaml:"name" json:"name" validate:"required"` // what people call the rule
	Expression *Expr  `yaml:"expression" json:"expression" validate:"required"`
	Message    *Data  `yaml:"message" json:"message,omitempty"`
}

// Policy is a set of rules that hold in all environments that it matches,
// beside their own.
type Policy struct {
	Metadata Metadata   `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     PolicySpec `yaml:"spec" json:"spec"`
	Origin   Origin     `yaml:"-" json:"origin"`
}

// PolicySpec is the body of a Policy. It matches where all of its selectors do;
// one that is empty matches everything.
type PolicySpec struct {
	Environments []string          `yaml:"environments" json:"environments,omitempty"` // patterns with *
	Labels       map[string]string `yaml:"labels" json:"labels,omitempty"`             // of the environment
	Workflows    []string          `yaml:"workflows" json:"workflows,omitempty"`       // patterns with *
	Require      []*Rule           `yaml:"require" json:"require" validate:"required,min=1,dive"`
}

// Matches reports whether the policy is for a workflow that enters an environment.
func (p *Policy) Matches(e *Environment, workflow string) bool {
	some := func(patterns []string, name string) bool {
		return len(patterns) == 0 || slices.ContainsFunc(patterns, func(pat string) bool { return Match(pat, name) })
	}
	return (len(p.Spec.Environments) == 0 || e.fits(p.Spec.Environments)) && some(p.Spec.Workflows, workflow) && HasLabels(e.Metadata.Labels, p.Spec.Labels)
}

// HasLabels reports whether labels holds all of want.
func HasLabels(labels, want map[string]string) bool {
	for k, v := range want {
		if got, ok := labels[k]; !ok || got != v {
			return false
		}
	}
	return true
}

// An environment can get another name. Records, runs and workers go on to know
// it by its first one, and people by the present one.

// Known is the name by which records, runs and workers know the environment.
func (e *Environment) Known() string {
	if len(e.Metadata.Formerly) > 0 {
		return e.Metadata.Formerly[0]
	}
	return e.Metadata.Name
}

// fits reports whether a pattern fits any name of the environment: what is said
// of it goes on when it gets another one.
func (e *Environment) fits(patterns []string) bool {
	return matches(patterns, e.Metadata.Name) || slices.ContainsFunc(e.Metadata.Formerly, func(name string) bool { return matches(patterns, name) })
}

// fitsFlag reports whether a pattern fits the place of a flag in the environment, by
// any name of the environment.
func (e *Environment) fitsFlag(patterns []string, place string) bool {
	flag, _, ok := CutFlagPlace(place)
	return ok && slices.ContainsFunc(append([]string{e.Metadata.Name}, e.Metadata.Formerly...), func(name string) bool { return matches(patterns, FlagPlace(flag, name)) })
}

// Known gives the name by which records, runs and workers know an environment
// that has, or had, a name. What is no environment stays as it is.
func (c *Catalog) Known(name string) string {
	if flag, in, ok := CutFlagPlace(name); ok {
		return FlagPlace(flag, c.Known(in))
	}
	if e := c.Environments[name]; e != nil {
		return e.Known()
	}
	return name
}

// Called gives the present name of an environment, by any of its names.
func (c *Catalog) Called(name string) string {
	if flag, in, ok := CutFlagPlace(name); ok {
		return FlagPlace(flag, c.Called(in))
	}
	if e := c.Environments[name]; e != nil {
		return e.Metadata.Name
	}
	return name
}

// Words says what holds where a workflow enters the environment, one line each.
func (e *Environment) Words(c *Catalog, workflow string) []string {
	name := e.Metadata.Name
	var lines []string
	for _, r := range e.Spec.Require {
		lines = append(lines, fmt.Sprintf("%s requires %s: %s", name, r.Name, oneLine(r.Expression)))
	}
	for _, p := range names(c.Policies) {
		if policy := c.Policies[p]; policy.Matches(e, workflow) {
			for _, r := range policy.Spec.Require {
				lines = append(lines, fmt.Sprintf("%s requires %s by the policy %s: %s", name, r.Name, p, oneLine(r.Expression)))
			}
		}
	}
	if p := e.Spec.Promotes(); p != nil {
		lines = append(lines, fmt.Sprintf("%s takes only what %s", name, p.Words()))
	}
	if w := e.Spec.Windows; w != nil {
		lines = append(lines, w.words(name)...)
	}
	if b := e.Spec.BreakGlass; b != nil {
		lines = append(lines, fmt.Sprintf("%s may use break-glass access to %s", strings.Join(b.Roles, " or "), name))
	}
	if r := e.Spec.Rollback; r != nil {
		lines = append(lines, r.describe(name)...)
	}
	return append(lines, name+" has one run at a time, in the order of asking")
}

func (w *Windows) words(name string) (lines []string) {
	var open []string
	for _, a := range w.Allow {
		open = append(open, cmp.Or(strings.Join(a.Days, ", "), "every day")+" "+cmp.Or(a.From, "00:00")+" to "+cmp.Or(a.To, "24:00"))
	}
	if len(open) > 0 {
		lines = append(lines, fmt.Sprintf("%s is open %s (%s)", name, strings.Join(open, "; "), cmp.Or(w.Timezone, "UTC")))
	}
	for _, f := range w.Freeze {
		when := f.From + " to " + f.To
		if f.RRule != "" {
			when = f.RRule + " for " + f.For.String()
		}
		line := name + " is frozen " + when
		if f.Reason != "" {
			line += ", " + f.Reason
		}
		lines = append(lines, line)
	}
	return lines
}
