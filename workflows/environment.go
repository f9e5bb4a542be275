package workflows

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
)

// Environment is a deployment destination, such as staging or production.
type Environment struct {
	Metadata Metadata        `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     EnvironmentSpec `yaml:"spec" json:"spec"`
	Origin   Origin          `yaml:"-" json:"origin"`
}

// EnvironmentSpec is the body of an Environment.
type EnvironmentSpec struct {
	Target       map[string]any    `yaml:"target" json:"target,omitempty"`       // a single key, which names the kind of target: {local: {…}}
	Config       map[string]any    `yaml:"config" json:"config,omitempty"`       // settings that expressions read as env.config
	Secrets      map[string]string `yaml:"secrets" json:"secrets,omitempty"`     // references to secrets, resolved by the worker
	SecretEnv    map[string]string `yaml:"secretEnv" json:"secretEnv,omitempty"` // variable → reference to a secret; every deployment gets these variables, without listing them in the workflow
	Lock         *Lock             `yaml:"lock" json:"lock,omitempty"`
	Windows      *Windows          `yaml:"windows" json:"windows,omitempty"` // when runs may enter
	Require      []*Rule           `yaml:"require" json:"require,omitempty" validate:"dive"`
	Signers      []*Signer         `yaml:"signers" json:"signers,omitempty" validate:"dive"` // the keys whose signatures count in attestations
	PromotesFrom string            `yaml:"promotesFrom" json:"promotesFrom,omitempty"`       // accept only digests that succeeded in this environment; if there are several, this is the first and Promotion has all
	Promotion    *Promotion        `yaml:"promotesFrom,whole" json:"promotion,omitempty"`    // the long form of promotesFrom
	BreakGlass   *BreakGlass       `yaml:"breakGlass" json:"breakGlass,omitempty"`
	Rollback     *Rollback         `yaml:"rollback" json:"rollback,omitempty"` // who may roll back without waiting, or whether rollback is disabled

	CustomTarget bool `yaml:"customTarget" json:"customTarget,omitempty"` // your own worker implements the target, so its kind and settings are not checked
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

// Promotes returns the promotion requirement, or nil if there is none.
func (e *EnvironmentSpec) Promotes() *Promotion {
	switch {
	case e.Promotion != nil:
		return e.Promotion
	case e.PromotesFrom != "":
		return &Promotion{Environments: []string{e.PromotesFrom}}
	}
	return nil
}

// Promotion lists the environments in which an artifact's digest must have
// succeeded. In a file, a plain list is shorthand for Environments.
type Promotion struct {
	Environments []string `yaml:"environments" json:"environments" validate:"min=1"`             // environments in which the artifact must have succeeded
	Join         string   `yaml:"join" json:"join,omitempty" validate:"omitempty,oneof=all any"` // all (default): in every environment; any: in at least one
	Soak         Duration `yaml:"soak" json:"soak,omitempty"`                                    // how long the artifact must have run there without interruption
}

// Any reports whether one of several environments is enough.
func (p *Promotion) Any() bool { return p.Join == "any" && len(p.Environments) > 1 }

// Places returns the environments as a phrase: "staging and canary".
func (p *Promotion) Places() string {
	if p.Any() {
		return render.Or(p.Environments)
	}
	return render.And(p.Environments)
}

// Words describes the requirement as a plural predicate: "have succeeded in
// staging".
func (p *Promotion) Words() string {
	if p.Soak > 0 {
		return "have run in " + p.Places() + " for " + p.Soak.String()
	}
	return "have succeeded in " + p.Places()
}

// Lock controls how runs share the environment: one at a time, in request order.
type Lock struct {
	Mode  string `yaml:"mode" json:"mode,omitempty" validate:"omitempty,oneof=exclusive"` // exclusive: one run at a time
	Queue string `yaml:"queue" json:"queue,omitempty" validate:"omitempty,oneof=fifo"`    // fifo: in request order
}

// Windows controls when a run may enter an environment: during an Allow window, if
// there are any, and never during a Freeze.
type Windows struct {
	Timezone string          `yaml:"timezone" json:"timezone,omitempty"` // IANA name; default: UTC
	Allow    []*AllowWindow  `yaml:"allow" json:"allow,omitempty" validate:"dive"`
	Freeze   []*FreezeWindow `yaml:"freeze" json:"freeze,omitempty" validate:"dive"`
	AtEnd    string          `yaml:"atEnd" json:"atEnd,omitempty" validate:"omitempty,oneof=finish hold undo"` // what happens to work in progress when a window closes; default: finish
}

// AllowWindow is a weekly deployment window. If To is not after From, it ends on the
// next day.
type AllowWindow struct {
	Days []string `yaml:"days" json:"days,omitempty" validate:"dive,oneof=mon tue wed thu fri sat sun"` // days on which the window opens; default: every day
	From string   `yaml:"from" json:"from,omitempty"`                                                   // start time, such as "09:00"; default: the start of the day
	To   string   `yaml:"to" json:"to,omitempty"`                                                       // end time (exclusive), such as "16:00"; default: the end of the day
}

// FreezeWindow is a period in which no run may enter. It is either a range of days
// (From and To, inclusive) or recurring (RRule and For). With RRule, From is the
// first day, from which INTERVAL counts.
type FreezeWindow struct {
	From   string   `yaml:"from" json:"from,omitempty"`     // first day, such as "2026-12-18"
	To     string   `yaml:"to" json:"to,omitempty"`         // last day, such as "2027-01-04"
	RRule  string   `yaml:"rrule" json:"rrule,omitempty"`   // RFC 5545, without DTSTART: "FREQ=MONTHLY;BYMONTHDAY=-1"
	For    Duration `yaml:"for" json:"for,omitempty"`       // length of each occurrence, from the start of its day
	Except []string `yaml:"except" json:"except,omitempty"` // with rrule: days on which no occurrence starts
	Reason string   `yaml:"reason" json:"reason,omitempty"` // explanation shown to users
}

// BreakGlass lets users bypass the rules and windows of an environment in an
// emergency.
type BreakGlass struct {
	Roles        []string `yaml:"roles" json:"roles" validate:"required,min=1"` // roles that may use the override
	ReviewWithin Duration `yaml:"reviewWithin" json:"reviewWithin,omitempty"`   // how soon another person must review the override
}

// Rule is a named condition with a message for users.
type Rule struct {
	Name       string `yaml:"name" json:"name" validate:"required"` // name of the rule, shown to users
	Expression *Expr  `yaml:"expression" json:"expression" validate:"required"`
	Message    *Data  `yaml:"message" json:"message,omitempty"`
}

// Policy is a set of rules that apply to every environment that it matches, in
// addition to the environment's own rules.
type Policy struct {
	Metadata Metadata   `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     PolicySpec `yaml:"spec" json:"spec"`
	Origin   Origin     `yaml:"-" json:"origin"`
}

// PolicySpec is the body of a Policy. All selectors must match; an empty selector
// matches everything.
type PolicySpec struct {
	Environments []string          `yaml:"environments" json:"environments,omitempty"` // patterns with *
	Labels       map[string]string `yaml:"labels" json:"labels,omitempty"`             // labels that the environment must have
	Workflows    []string          `yaml:"workflows" json:"workflows,omitempty"`       // patterns with *
	Require      []*Rule           `yaml:"require" json:"require" validate:"required,min=1,dive"`
	Signers      []*Signer         `yaml:"signers" json:"signers,omitempty" validate:"dive"` // the only keys whose signatures count in attestations for these rules
}

// Matches reports whether the policy applies when the workflow enters environment e.
func (p *Policy) Matches(e *Environment, workflow string) bool {
	some := func(patterns []string, name string) bool {
		return len(patterns) == 0 || slices.ContainsFunc(patterns, func(pat string) bool { return Match(pat, name) })
	}
	return (len(p.Spec.Environments) == 0 || e.matchesAnyName(p.Spec.Environments)) && some(p.Spec.Workflows, workflow) && HasLabels(e.Metadata.Labels, p.Spec.Labels)
}

// HasLabels reports whether labels contains all of want.
func HasLabels(labels, want map[string]string) bool {
	for k, v := range want {
		if got, ok := labels[k]; !ok || got != v {
			return false
		}
	}
	return true
}

// An environment can be renamed. Records, runs and workers keep using its original
// name, while users see the current one.

// Known returns the original name of the environment, which records, runs and
// workers use.
func (e *Environment) Known() string {
	if len(e.Metadata.Formerly) > 0 {
		return e.Metadata.Formerly[0]
	}
	return e.Metadata.Name
}

// matchesAnyName reports whether a pattern matches the current name or a former
// name, so that settings survive a rename.
func (e *Environment) matchesAnyName(patterns []string) bool {
	return matchesAny(patterns, e.Metadata.Name) || slices.ContainsFunc(e.Metadata.Formerly, func(name string) bool { return matchesAny(patterns, name) })
}

// matchesFlagPlace reports whether a pattern matches FLAG@NAME for the flag in place
// and any name of the environment.
func (e *Environment) matchesFlagPlace(patterns []string, place string) bool {
	flag, _, ok := CutFlagPlace(place)
	return ok && slices.ContainsFunc(append([]string{e.Metadata.Name}, e.Metadata.Formerly...), func(name string) bool { return matchesAny(patterns, FlagPlace(flag, name)) })
}

// Known returns the original name of an environment, given any of its names. Unknown
// names are returned unchanged.
func (c *Catalog) Known(name string) string {
	if flag, in, ok := CutFlagPlace(name); ok {
		return FlagPlace(flag, c.Known(in))
	}
	if e := c.Environments[name]; e != nil {
		return e.Known()
	}
	return name
}

// Called returns the current name of an environment, given any of its names.
func (c *Catalog) Called(name string) string {
	if flag, in, ok := CutFlagPlace(name); ok {
		return FlagPlace(flag, c.Called(in))
	}
	if e := c.Environments[name]; e != nil {
		return e.Metadata.Name
	}
	return name
}

// Words describes the conditions under which a workflow enters the environment, one
// per line.
func (e *Environment) Words(c *Catalog, workflow string) []string {
	name, lines := e.Metadata.Name, e.describeRules(c, workflow)
	if p := e.Spec.Promotes(); p != nil {
		lines = append(lines, fmt.Sprintf("%s accepts only artifacts that %s", name, p.Words()))
	}
	if w := e.Spec.Windows; w != nil {
		lines = append(lines, w.describe(name)...)
	}
	if b := e.Spec.BreakGlass; b != nil {
		lines = append(lines, fmt.Sprintf("%s may use break-glass access to %s", strings.Join(b.Roles, " or "), name))
	}
	if r := e.Spec.Rollback; r != nil {
		lines = append(lines, r.describe(name)...)
	}
	return append(lines, name+" allows one run at a time, in request order")
}

// describeRules describes the rules of the environment and of the policies that
// apply when the workflow enters it, one per line.
func (e *Environment) describeRules(c *Catalog, workflow string) []string {
	name := e.Metadata.Name
	var lines []string
	for _, r := range e.Spec.Require {
		lines = append(lines, fmt.Sprintf("%s requires %s: %s", name, r.Name, singleLineSource(r.Expression)))
	}
	for _, p := range sortedKeys(c.Policies) {
		if policy := c.Policies[p]; policy.Matches(e, workflow) {
			for _, r := range policy.Spec.Require {
				lines = append(lines, fmt.Sprintf("%s requires %s (policy %s): %s", name, r.Name, p, singleLineSource(r.Expression)))
			}
		}
	}
	return lines
}

func (w *Windows) describe(name string) (lines []string) {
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
