package events

import "time"

// Verbs for feature flags.
const (
	VerbFlags    = "flag.list" // ListFlags → Flags
	VerbFlagOff  = "flag.off"  // SwitchFlag → nothing
	VerbFlagOn   = "flag.on"   // SwitchFlag → nothing
	VerbFlagEval = "flag.eval" // EvalFlag → FlagEvaluation
)

// ListFlags selects feature flags and their environments. The zero value lists every
// flag in every environment.
type ListFlags struct {
	Flag        string `json:"flag,omitempty" validate:"max=200"`        // only flags with this name, in which * matches any string
	Environment string `json:"environment,omitempty" validate:"max=200"` // only environments with this name, in which * matches any string
	Used        bool   `json:"used,omitempty"`                           // only environments in which the flag has a share or a release, or is turned off
	Limit       int    `json:"limit,omitempty" validate:"gte=0"`         // maximum number of flags; a page has fewer if they have many environments. If omitted, all flags are listed
	Cursor      string `json:"cursor,omitempty" validate:"max=200"`      // the value of next from the previous page
}

// Flags lists the feature flags.
type Flags struct {
	Flags []FlagView `json:"flags"`          // the flags, sorted by name
	Next  string     `json:"next,omitempty"` // set if there are more flags; pass it as cursor in the next request
}

// FlagView is a feature flag and its status in each environment.
type FlagView struct {
	Name        string   `json:"name"`
	Description string   `json:"description,omitempty"` // description from its definition, if the caller may read that
	Released    string   `json:"released"`              // the variant that a release serves to users
	Default     string   `json:"default"`               // the variant that all other users get
	Targeting   []string `json:"targeting,omitempty"`   // rules that serve a variant to specific users, if the caller may read its definition
	// Debt explains why the flag should be removed from the code: it has served the same
	// variant to all users for a month.
	Debt         string          `json:"debt,omitempty"`
	Environments []FlagPlaceView `json:"environments"` // its status in each environment
}

// FlagPlaceView is the status of a flag in one environment.
type FlagPlaceView struct {
	Environment string     `json:"environment"`
	Share       int        `json:"share"`                 // percentage of users who get the released variant, unless the flag is off
	Since       *time.Time `json:"since,omitempty"`       // when a run set that percentage; omitted if it comes from the definition
	Run         string     `json:"run,omitempty"`         // ID of the run that released the flag
	Holder      string     `json:"holder,omitempty"`      // ID of the run that is releasing the flag now
	Unfinished  bool       `json:"unfinished,omitempty"`  // whether that run ended without finishing the release, so that the flag must be unlocked
	Off         *FlagOff   `json:"off,omitempty"`         // set if the flag is turned off, in which case all users get the default
	Unavailable bool       `json:"unavailable,omitempty"` // whether applications get no value, because the partition with this status is stopped
	May         []string   `json:"may,omitempty"`         // the actions that the caller may perform: off or on
}

// FlagOff records who turned a flag off.
type FlagOff struct {
	By     string    `json:"by"`
	Reason string    `json:"reason,omitempty"`
	At     time.Time `json:"at"`
}

// SwitchFlag turns a flag off or on in an environment.
type SwitchFlag struct {
	ID          string `json:"id" validate:"required,max=100"`
	Flag        string `json:"flag" validate:"required,max=200"`
	Environment string `json:"environment" validate:"required,max=200"` // name of the environment
	Reason      string `json:"reason,omitempty" validate:"max=2000"`    // the reason for the change, which is recorded and shown to users who try to release the flag
}

// EvalFlag evaluates a flag for a user.
type EvalFlag struct {
	Flag        string         `json:"flag" validate:"required,max=200"`
	Environment string         `json:"environment" validate:"required,max=200"` // name of the environment
	Context     map[string]any `json:"context,omitempty"`                       // the evaluation context that the application would send, including targetingKey
}

// FlagEvaluation is the result of evaluating a flag for a user.
type FlagEvaluation struct {
	Flag    string `json:"flag"`
	Variant string `json:"variant,omitempty"` // name of the variant that the user gets
	Value   any    `json:"value,omitempty"`
	Reason  string `json:"reason,omitempty"` // "STATIC", "TARGETING_MATCH" or "SPLIT"
	Error   string `json:"error,omitempty"`  // an OpenFeature error code, if there is no value
	Why     string `json:"why"`              // human-readable explanation
}
