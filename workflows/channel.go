package workflows

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"time"
)

// Channel is a destination for notifications.
type Channel struct {
	Metadata Metadata    `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     ChannelSpec `yaml:"spec" json:"spec"`
	Origin   Origin      `yaml:"-" json:"origin"`
}

// ChannelSpec is the body of a Channel.
type ChannelSpec struct {
	URL       string           `yaml:"url" json:"url"`             // shoutrrr URL, or env:NAME or file:PATH, resolved by the worker; if empty, only subscribers are notified
	Chat      *Chat            `yaml:"chat" json:"chat,omitempty"` // instead of url: a channel in a connected chat service
	Templates map[string]*Data `yaml:"templates" json:"templates,omitempty"`
	About     []*Interest      `yaml:"about" json:"about,omitempty" validate:"dive"` // runs to report on, regardless of their workflows' notify rules
	Quiet     []*Quiet         `yaml:"quiet" json:"quiet,omitempty" validate:"dive"` // quiet hours, during which messages are held; a single entry needs no list
	Digest    *Digest          `yaml:"digest" json:"digest,omitempty"`               // combine messages into one scheduled summary
}

// Chat is a channel in a chat service that Penstock is connected to.
type Chat struct {
	Connection string `yaml:"connection" json:"connection,omitempty"` // name of the connection; default: slack
	To         string `yaml:"to" json:"to" validate:"required"`       // ID of the chat channel, such as C0123ABC
}

// Through returns the name of the connection.
func (c *Chat) Through() string { return cmp.Or(c.Connection, "slack") }

// Interest selects runs and which of their events a channel receives: completions
// and approval requests. An empty Interest selects everything.
type Interest struct {
	Labels       map[string]string `yaml:"labels" json:"labels,omitempty"`             // each label must be set on the workflow or on one of the run's environments
	Workflows    []string          `yaml:"workflows" json:"workflows,omitempty"`       // patterns with *
	Environments []string          `yaml:"environments" json:"environments,omitempty"` // patterns with *; matches runs that have entered, or want to enter, such an environment
	Outcomes     []string          `yaml:"outcomes" json:"outcomes,omitempty"`         // report only runs that end with one of these outcomes
	Waiting      Duration          `yaml:"waiting" json:"waiting,omitempty"`           // report only approvals that have been pending this long
	Urgent       bool              `yaml:"urgent" json:"urgent,omitempty"`             // send immediately, ignoring quiet hours and the digest
}

// Chooses reports whether i selects a run with the given workflow, workflow labels
// and environments.
func (i *Interest) Chooses(workflow string, labels map[string]string, concerns []*Environment) bool {
	if len(i.Workflows) > 0 && !matchesAny(i.Workflows, workflow) {
		return false
	}
	if len(i.Environments) > 0 {
		concerns = slices.DeleteFunc(slices.Clone(concerns), func(e *Environment) bool { return !e.matchesAnyName(i.Environments) })
		if len(concerns) == 0 {
			return false
		}
	}
	for key, value := range i.Labels {
		one := map[string]string{key: value}
		if !HasLabels(labels, one) && !slices.ContainsFunc(concerns, func(e *Environment) bool { return HasLabels(e.Metadata.Labels, one) }) {
			return false
		}
	}
	return true
}

// Ends reports whether i subscribes to runs that end with the outcome.
func (i *Interest) Ends(outcome string) bool {
	return slices.Contains(i.Outcomes, outcome) || len(i.Outcomes) == 0 && i.Waiting == 0
}

// Asks reports whether i subscribes to approval requests.
func (i *Interest) Asks() bool { return i.Waiting > 0 || len(i.Outcomes) == 0 }

// Quiet is a weekly period during which messages are held. If To is not after From,
// it ends on the next day.
type Quiet struct {
	From     string   `yaml:"from" json:"from,omitempty"`                                                   // start time, such as "18:00"; default: the start of the day
	To       string   `yaml:"to" json:"to,omitempty"`                                                       // end time, such as "08:00"; default: the end of the day
	Days     []string `yaml:"days" json:"days,omitempty" validate:"dive,oneof=mon tue wed thu fri sat sun"` // days on which the period starts; default: every day
	Timezone string   `yaml:"timezone" json:"timezone,omitempty"`                                           // IANA name; default: UTC
}

// Digest sends a channel one scheduled summary of everything since the previous one.
type Digest struct {
	At       string   `yaml:"at" json:"at" validate:"required"`                                             // time of day, such as "09:00"
	Days     []string `yaml:"days" json:"days,omitempty" validate:"dive,oneof=mon tue wed thu fri sat sun"` // days on which it is sent; default: every day
	Timezone string   `yaml:"timezone" json:"timezone,omitempty"`                                           // IANA name; default: UTC
}

var weekdays = []string{"sun", "mon", "tue", "wed", "thu", "fri", "sat"}

func includesWeekday(days []string, day time.Weekday) bool {
	return len(days) == 0 || slices.Contains(days, weekdays[day])
}

// contains reports whether at is within the quiet period. It is false if the time
// zone is invalid.
func (q *Quiet) contains(at time.Time) bool {
	loc, err := Zone(q.Timezone)
	if err != nil {
		return false
	}
	at = at.In(loc)
	clock, from, to := at.Format("15:04"), cmp.Or(q.From, "00:00"), cmp.Or(q.To, "24:00")
	today, yesterday := includesWeekday(q.Days, at.Weekday()), includesWeekday(q.Days, (at.Weekday()+6)%7)
	if to > from {
		return today && from <= clock && clock < to
	}
	return today && from <= clock || yesterday && clock < to
}

// maxQuietPeriod is the longest uninterrupted quiet period.
const maxQuietPeriod = 8 * 24 * time.Hour

// QuietUntil returns the end of the quiet period that contains at, or the zero time
// if there is none. It advances minute by minute to handle daylight saving changes.
func (c *ChannelSpec) QuietUntil(at time.Time) time.Time {
	quiet := func(at time.Time) bool {
		return slices.ContainsFunc(c.Quiet, func(q *Quiet) bool { return q.contains(at) })
	}
	if !quiet(at) {
		return time.Time{}
	}
	end := at.Truncate(time.Minute)
	for last := at.Add(maxQuietPeriod); quiet(end) && end.Before(last); {
		end = end.Add(time.Minute)
	}
	return end
}

// Latest returns the last scheduled digest time that is not after at, or the zero
// time if there is none.
func (d *Digest) Latest(at time.Time) time.Time {
	loc, err := Zone(d.Timezone)
	clock, bad := time.Parse("15:04", d.At)
	if err != nil || bad != nil {
		return time.Time{}
	}
	for back := range 8 {
		y, m, day := at.In(loc).Date()
		t := time.Date(y, m, day-back, clock.Hour(), clock.Minute(), 0, 0, loc)
		if !t.After(at) && includesWeekday(d.Days, t.Weekday()) {
			return t.UTC()
		}
	}
	return time.Time{}
}

// AboutRuns reports whether any channel subscribes to runs or has a digest.
func (c *Catalog) AboutRuns() bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(c.Channels)), func(ch *Channel) bool { return len(ch.Spec.About) > 0 || ch.Spec.Digest != nil })
}

// slackChannelIDPattern matches Slack channel IDs.
var slackChannelIDPattern = regexp.MustCompile(`^[A-Z][A-Z0-9]+$`)

func (k *docChecker) checkChannel(c *Channel) {
	if urlHasCredentials(c.Spec.URL) || urlLikelyHasSecret(c.Spec.URL) {
		k.warnAtValue("spec.url", "secret-in-clear", "use a reference instead: env:NAME or file:PATH", "the URL contains a secret")
	}
	if c.Spec.Chat != nil && c.Spec.URL != "" {
		k.errorAtValue("spec.url", "two-ways", "remove url or chat", "url and chat cannot both be set")
	}
	if c.Spec.Chat != nil && c.Spec.Chat.To != "" && !slackChannelIDPattern.MatchString(c.Spec.Chat.To) {
		k.warnAtKey("spec.chat.to", "not-an-id", "Slack shows the ID, such as C0123ABC, at the bottom of the channel details", "%s is not a channel ID, so its messages cannot be updated", c.Spec.Chat.To)
	}
	for i, about := range c.Spec.About {
		k.checkInterest(indexPath("spec.about", i), about)
	}
	k.checkQuietHours(&c.Spec)
	if d := c.Spec.Digest; d != nil {
		k.checkTimeOfDay("spec.digest.at", d.At)
		k.checkTimezone("spec.digest.timezone", d.Timezone)
	}
}

func (k *docChecker) checkInterest(path string, i *Interest) {
	for n, outcome := range i.Outcomes {
		k.requireKnownName(indexPath(path+".outcomes", n), refOutcome, outcome, RunOutcomes())
	}
	k.warnUnmatchedPatterns(path+".workflows", "workflow", i.Workflows, sortedKeys(k.catalog.Workflows))
	k.warnUnmatchedPatterns(path+".environments", "environment", i.Environments, sortedKeys(k.catalog.Environments))
	for _, key := range sortedKeys(i.Labels) {
		one := map[string]string{key: i.Labels[key]}
		if len(k.catalog.Workflows) > 0 && !slices.ContainsFunc(slices.Collect(maps.Values(k.catalog.Workflows)), func(w *Workflow) bool { return HasLabels(w.Metadata.Labels, one) }) &&
			len(k.catalog.Selected(&Selector{Labels: one})) == 0 {
			k.warnAtKey(Join(path+".labels", key), "matches-nothing", "", "no workflow or environment has the label %s: %s", key, i.Labels[key])
		}
	}
}

// warnUnmatchedPatterns warns about patterns that match no name in all, unless all
// is empty.
func (k *docChecker) warnUnmatchedPatterns(path, what string, patterns, all []string) {
	for i, pattern := range patterns {
		if len(all) > 0 && !slices.ContainsFunc(all, func(name string) bool { return Match(pattern, name) }) {
			k.warnAtKey(indexPath(path, i), "matches-nothing", suggestName(pattern, all), "no %s matches %q", what, pattern)
		}
	}
}

func (k *docChecker) checkQuietHours(c *ChannelSpec) {
	for i, q := range c.Quiet {
		path := indexPath("spec.quiet", i)
		k.checkTimeOfDay(path+".from", q.From)
		k.checkTimeOfDay(path+".to", q.To)
		k.checkTimezone(path+".timezone", q.Timezone)
	}
	if end := c.QuietUntil(referenceDate); end.Sub(referenceDate) >= maxQuietPeriod-time.Minute {
		k.errorAtKey("spec.quiet", "never-comes", "leave part of the week open for sending messages", "the quiet hours cover the whole week")
	}
	if len(c.Quiet) > 0 && c.Digest != nil {
		k.warnAtKey("spec.quiet", "no-effect", "remove it", "quiet has no effect with digest, because digests follow their own schedule and urgent messages are sent immediately")
	}
}
