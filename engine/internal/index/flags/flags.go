// Package flags evaluates feature flags in memory, from the active definitions and
// from the flag's state in each environment. Runs and users change that state, and
// the index holds it.
//
// A flag that is turned off serves its default to all users. Otherwise the first
// matching targeting rule decides, and then the user's bucket. A rollout
// percentage covers the buckets from 0 upward, so no user loses the feature as the
// percentage grows.
package flags

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Buckets is the number of buckets. They are numbered from 0.
const Buckets = 10_000

// Bucket returns a user's bucket for a flag. The algorithm must never change, or
// users would gain and lose features.
func Bucket(flag, user string) int {
	sum := sha256.Sum256([]byte(flag + "\x00" + user))
	return int(binary.BigEndian.Uint64(sum[:]) % Buckets)
}

// Evaluation reasons, as named by OpenFeature.
const (
	// Static means that all users get the value. It is also used for a flag that is
	// turned off, because on DISABLED some SDKs use the default in the application's
	// code instead.
	Static   = "STATIC"
	Targeted = "TARGETING_MATCH" // a targeting rule matched
	Split    = "SPLIT"           // decided by the rollout percentage
)

// Evaluation error codes, as named by OpenFeature.
const (
	NotFound   = "FLAG_NOT_FOUND"
	KeyMissing = "TARGETING_KEY_MISSING"
	General    = "GENERAL"
)

// Answer is the result of evaluating a flag: a variant or an error code.
type Answer struct {
	*Flag
	Variant *Variant
	Reason  string
	Rule    int // 1-based index of the matching targeting rule
	Bucket  int // the user's bucket, or -1 if it was not used
	Error   string
	// Mistyped lists the 1-based indexes of the rules that were skipped because they
	// cannot use the values in the context. A missing attribute does not count.
	Mistyped []int
}

// Problem describes the evaluation error, or returns "" if there is none.
func (a Answer) Problem() string {
	switch a.Error {
	case NotFound:
		return "flag " + a.Name + " not found"
	case KeyMissing:
		return fmt.Sprintf("a targetingKey is required: %d%% of users get %s", a.Share, a.Name)
	case General:
		if a.Unavailable {
			return "the state of " + a.Name + " may be out of date, because its partition is stopped; see penstock status"
		}
		return "the definition of " + a.Name + " does not include the variant selected for this user"
	}
	return ""
}

// Source provides flag definitions and state.
type Source struct {
	Definitions func() *workflows.Catalog
	Place       func(name string) *env.Environment // returns the state, or nil if there is none
	Changed     func() uint64                      // increases when any state changes
	// Stopped reports which partitions are stopped. It may be nil.
	Stopped func() [events.Partitions]bool
	Queue   *Queue // may be nil
}

// Flags holds the feature flags of an installation.
type Flags struct {
	from Source
	in   sync.Map // caches each environment's *Set, keyed by the environment's original name
}

// New returns Flags that read from the given source.
func New(from Source) *Flags { return &Flags{from: from} }

// In returns the current flags of an environment, given its current or a former
// name. It returns nil if there is no such environment.
func (f *Flags) In(environment string) *Set {
	at, cat := f.version(), f.from.Definitions()
	e := cat.Environments[environment]
	if e == nil {
		return nil
	}
	if s, ok := f.in.Load(e.Known()); ok && s.(*Set).at == at && s.(*Set).cat == cat {
		return s.(*Set)
	}
	s := &Set{at: at, cat: cat, environment: e, byName: map[string]*Flag{}}
	for name, def := range cat.Flags {
		flag := newFlag(def, f.State(cat, name, environment))
		flag.Unavailable = at.stopped[partitionOf(cat, name, environment)]
		s.All, s.byName[name] = append(s.All, flag), flag
	}
	slices.SortFunc(s.All, func(a, b *Flag) int { return strings.Compare(a.Name, b.Name) })
	s.Made, s.Tag = time.Now(), s.tag()
	f.in.Store(e.Known(), s)
	return s
}

// version identifies everything but the definitions that a Set was built from.
type version struct {
	states, queue uint64
	stopped       [events.Partitions]bool
}

func (f *Flags) version() version {
	v := version{states: f.from.Changed(), queue: f.from.Queue.version()}
	if f.from.Stopped != nil {
		v.stopped = f.from.Stopped()
	}
	return v
}

func partitionOf(cat *workflows.Catalog, flag, environment string) int {
	return events.Partition(record.Environment, cat.Known(workflows.FlagPlace(flag, environment)))
}

// Unavailable reports whether a flag has no value in an environment, because the
// partition with its state is stopped.
func (f *Flags) Unavailable(cat *workflows.Catalog, flag, environment string) bool {
	return f.from.Stopped != nil && f.from.Stopped()[partitionOf(cat, flag, environment)]
}

// Queue returns the queue of flags to turn off.
func (f *Flags) Queue() *Queue { return f.from.Queue }

// State is like Place, but a flag that is queued to be turned off is already off.
func (f *Flags) State(cat *workflows.Catalog, flag, environment string) env.Flag {
	queued := f.from.Queue.off(cat.Known(workflows.FlagPlace(flag, environment))) // read first, because the queue drops a switch after it is recorded
	at := Place(cat, f.from.Place, flag, environment)
	at.Off = cmp.Or(at.Off, queued)
	return at
}

// Place returns the state of a flag in an environment. If no run has released the
// flag there, the rollout percentage comes from its definition.
func Place(cat *workflows.Catalog, state func(name string) *env.Environment, flag, environment string) env.Flag {
	place := cat.Known(workflows.FlagPlace(flag, environment))
	var at env.Flag
	if s := state(place); s != nil && s.Flag != nil {
		at = *s.Flag
	}
	if at.Run == "" {
		at.Share = (*env.Environment)(nil).Users(cat, place) // a nil environment yields the percentage from the flag's definition
	}
	return at
}

// Set is a snapshot of an environment's flags.
type Set struct {
	All  []*Flag   // sorted by name
	Tag  string    // changes when a flag's definition or state does
	Made time.Time // when the snapshot was built

	at          version
	cat         *workflows.Catalog
	environment *workflows.Environment
	byName      map[string]*Flag
}

func (s *Set) tag() string {
	h := sha256.New()
	for _, f := range s.All {
		fmt.Fprintf(h, "%s %s %d %t %t\n", f.Name, s.cat.Flags[f.Name].Origin.Digest, f.Share, f.Off != nil, f.Unavailable)
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}

// Unavailable reports whether the environment has flags and none of them has a value.
func (s *Set) Unavailable() bool {
	return len(s.All) > 0 && !slices.ContainsFunc(s.All, func(f *Flag) bool { return !f.Unavailable })
}

// Fits reports whether patterns is empty or matches a current or former name of
// the environment.
func (s *Set) Fits(patterns []string) bool {
	names := append([]string{s.environment.Metadata.Name}, s.environment.Metadata.Formerly...)
	return len(patterns) == 0 || slices.ContainsFunc(patterns, func(p string) bool {
		return slices.ContainsFunc(names, func(name string) bool { return workflows.Match(p, name) })
	})
}

// Flag is a flag in an environment.
type Flag struct {
	env.Flag
	Name  string
	Rules []*workflows.FlagRule
	// Unavailable means that the flag has no value. Its partition is stopped, so its
	// state may be out of date: it may have been turned off since a restored backup.
	Unavailable bool

	released *Variant
	others   *Variant
	variants map[string]*Variant
}

func newFlag(def *workflows.Flag, at env.Flag) *Flag {
	f := &Flag{Flag: at, Name: def.Metadata.Name, Rules: def.Spec.Targeting, variants: variantsOf(def.Spec.Values())}
	f.released, f.others = f.variants[def.Spec.On()], f.variants[def.Spec.Off()]
	return f
}

// User is the subject of a flag evaluation.
type User struct {
	Key     string // the targetingKey, which selects the bucket; may be empty
	Context map[string]any
	Now     time.Time
}

// Evaluate evaluates the named flag for a user.
func (s *Set) Evaluate(ctx context.Context, flag string, u User) Answer {
	f := s.byName[flag]
	if f == nil {
		return Answer{Flag: &Flag{Name: flag}, Error: NotFound, Bucket: -1}
	}
	return f.Evaluate(ctx, u)
}

// Evaluate evaluates the flag for a user.
func (f *Flag) Evaluate(ctx context.Context, u User) Answer {
	if f.Unavailable {
		return Answer{Flag: f, Error: General, Bucket: -1}
	}
	a := f.evaluate(ctx, u)
	if a.Variant == nil && a.Error == "" { // the definition is invalid, but an earlier version with fewer checks accepted it
		a.Reason, a.Error = "", General
	}
	return a
}

func (f *Flag) evaluate(ctx context.Context, u User) Answer {
	a := Answer{Flag: f, Variant: f.others, Reason: Static, Bucket: -1}
	if f.Off != nil {
		return a
	}
	for i, rule := range f.Rules {
		holds, err := rule.When.Bool(ctx, map[string]any{"context": u.Context, "now": u.Now})
		if err != nil && !strings.Contains(err.Error(), "no such key") { // CEL has no error type for a missing attribute
			a.Mistyped = append(a.Mistyped, i+1)
		}
		if err == nil && holds {
			a.Variant, a.Reason, a.Rule = f.variants[rule.Variant], Targeted, i+1
			return a
		}
		a.Reason = Split // other users may get a different variant
	}
	switch {
	case f.Share >= 100:
		a.Variant = f.released
	case f.Share <= 0:
	case u.Key == "":
		a.Variant, a.Reason, a.Error = nil, "", KeyMissing
	default:
		a.Reason, a.Bucket = Split, Bucket(f.Name, u.Key)
		if a.Bucket < f.Share*(Buckets/100) {
			a.Variant = f.released
		}
	}
	return a
}

// Variant is a value of a flag.
type Variant struct {
	Name  string
	Value json.RawMessage
}

// variantsOf encodes each value once for all evaluations. If any number has a
// fraction, all are written with one, because some SDKs reject 1 when the
// application requests a float such as 0.5.
func variantsOf(values map[string]any) map[string]*Variant {
	out := make(map[string]*Variant, len(values))
	fractions := false
	for name, value := range values {
		p, _ := json.Marshal(value) // values from a definition always encode
		out[name] = &Variant{name, p}
		_, float := value.(float64)
		fractions = fractions || float
	}
	for _, v := range out {
		if fractions && !bytes.ContainsAny(v.Value, ".eE") {
			v.Value = slices.Concat(v.Value, []byte(".0"))
		}
	}
	return out
}
