package workflows

import (
	"cmp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
)

// Flag is a feature flag, which controls which users see a feature after its code is
// deployed. Runs release it in an environment to a growing share of users.
type Flag struct {
	Metadata Metadata `yaml:"metadata" json:"metadata" validate:"required"`
	Spec     FlagSpec `yaml:"spec" json:"spec"`
	Origin   Origin   `yaml:"-" json:"origin"`
}

// FlagSpec is the body of a Flag.
type FlagSpec struct {
	Variants map[string]any `yaml:"variants" json:"variants,omitempty"` // name → value, all of one type; default: {on: true, off: false}
	Released string         `yaml:"released" json:"released,omitempty"` // the variant that a release rolls out; default: on
	Default  string         `yaml:"default" json:"default,omitempty"`   // the variant for all other users; default: off
	// Targeting assigns variants to specific users, regardless of the progress of a
	// release. The first matching rule wins.
	Targeting []*FlagRule `yaml:"targeting" json:"targeting,omitempty" validate:"dive"`
	// Shares are the initial percentages by environment, used until a run releases the
	// flag there: {staging: 100}.
	Shares map[string]int `yaml:"shares" json:"shares,omitempty" validate:"dive,min=0,max=100"`
	Keep   bool           `yaml:"keep" json:"keep,omitempty"` // the flag is permanent, such as a kill switch, and is never reported as stale
}

// FlagRule assigns a variant to the users who match a condition.
type FlagRule struct {
	When    *Expr  `yaml:"when" json:"when" validate:"required"`       // CEL over now and the context that the application sends
	Variant string `yaml:"variant" json:"variant" validate:"required"` // the variant that matching users get
}

// Values returns the variants and their values.
func (f *FlagSpec) Values() map[string]any {
	if len(f.Variants) == 0 {
		return map[string]any{"on": true, "off": false}
	}
	return f.Variants
}

// On returns the variant that a release rolls out.
func (f *FlagSpec) On() string { return cmp.Or(f.Released, "on") }

// Off returns the variant for users outside the release.
func (f *FlagSpec) Off() string { return cmp.Or(f.Default, "off") }

// A flag place, such as new-checkout@production, is a flag in one environment. The
// environment's rules and windows apply to it, but it has its own lock and holds, so
// versions can be deployed while a flag is being released.

// FlagPlace returns the name FLAG@ENVIRONMENT.
func FlagPlace(flag, environment string) string { return flag + "@" + environment }

// CutFlagPlace splits FLAG@ENVIRONMENT. ok is false for any other name.
func CutFlagPlace(place string) (flag, environment string, ok bool) { return strings.Cut(place, "@") }

// PlaceInWords formats an environment or a FLAG@ENVIRONMENT for use in a sentence:
// "environment production" or "flag new-checkout in production".
func PlaceInWords(name string) string {
	if _, _, isFlag := CutFlagPlace(name); isFlag {
		return render.Target(name)
	}
	return "environment " + name
}

// Environment returns an environment by any of its names. For FLAG@ENVIRONMENT it
// returns a copy of the environment whose target is the flag and that promotes from
// the same flag in other environments. It returns nil if the environment or the flag
// is not defined.
func (c *Catalog) Environment(name string) *Environment {
	flag, in, ok := CutFlagPlace(name)
	if !ok {
		return c.Environments[name]
	}
	e := c.Environments[in]
	if e == nil || c.Flags[flag] == nil {
		return nil
	}
	place := *e
	place.Spec.Target = map[string]any{"flag": map[string]any{"name": flag}}
	place.Spec.Secrets, place.Spec.SecretEnv = nil, nil
	if p := e.Spec.Promotes(); p != nil {
		from := *p
		from.Environments = nil
		for _, name := range p.Environments {
			from.Environments = append(from.Environments, FlagPlace(flag, name))
		}
		place.Spec.PromotesFrom, place.Spec.Promotion = from.Environments[0], &from
	}
	return &place
}

func (k *docChecker) checkFlag(f *Flag) {
	variants := f.Spec.Values()
	kind := ""
	for _, name := range sortedKeys(variants) {
		path := Join("spec.variants", name)
		is := variantType(variants[name])
		switch {
		case is == "":
			k.errorAtValue(path, "bad-variant", "use a boolean, a string, a number or a mapping", "unsupported variant value")
		case kind == "":
			kind = is
		case is != kind:
			k.errorAtValue(path, "mixed-variants", "use the same type for all variants", "variant %q is a %s, but another variant is a %s", name, is, kind)
		}
	}
	for _, at := range []struct{ path, variant string }{{"spec.released", f.Spec.On()}, {"spec.default", f.Spec.Off()}} {
		requireKnownKey(k, at.path, refVariant, at.variant, variants)
	}
	if f.Spec.On() == f.Spec.Off() {
		k.errorAtValue("spec.released", "same-variant", "choose a different variant", "released and default are both %q, so a release would change nothing", f.Spec.On())
	}
	for i, rule := range f.Spec.Targeting {
		requireKnownKey(k, indexPath("spec.targeting", i)+".variant", refVariant, rule.Variant, variants)
	}
	for _, name := range sortedKeys(f.Spec.Shares) {
		requireKnownKey(k, Join("spec.shares", name), refEnvironment, name, k.catalog.Environments)
	}
}

// requireEnvironmentOrFlag checks a name that is an environment or a
// FLAG@ENVIRONMENT, and reports whether it exists.
func (k *docChecker) requireEnvironmentOrFlag(path, name string) bool {
	flag, in, ok := CutFlagPlace(name)
	if !ok {
		in = name
	}
	return requireKnownKey(k, path, refEnvironment, in, k.catalog.Environments) && (!ok || requireKnownKey(k, path, refFlag, flag, k.catalog.Flags))
}

// requireFlagPlace checks a name that must be a FLAG@ENVIRONMENT.
func (k *docChecker) requireFlagPlace(path, name string) {
	if _, _, ok := CutFlagPlace(name); !ok && name != "" {
		k.errorAtValue(path, "no-flag", "use FLAG@ENVIRONMENT", "%q is not a flag in an environment", name)
		return
	}
	k.requireEnvironmentOrFlag(path, name)
}

// flagIfOnlyReleased returns FLAG@ENVIRONMENT if the workflow uses the environment
// only to release a flag, and "" otherwise.
func (k *docChecker) flagIfOnlyReleased(w *Workflow, environment string) (place string) {
	for _, s := range w.Ordered() {
		for _, b := range s.Bodies() {
			places, open := k.catalog.bodyEnvironments(b, s.ForEach)
			if open || b.Workflow != nil || slices.Contains(places, environment) {
				return ""
			}
			for _, name := range places {
				if _, in, ok := CutFlagPlace(name); ok && in == environment {
					place = name
				}
			}
		}
	}
	return place
}

// variantType returns the OpenFeature type of a value, or "" if OpenFeature does not
// support it.
func variantType(v any) string {
	switch v.(type) {
	case bool:
		return "boolean"
	case string:
		return "string"
	case int, int64, uint64, float64:
		return "number"
	case map[string]any:
		return "mapping"
	}
	return ""
}
