package deploy

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// Request is one deployment, as a task asks for it.
type Request struct {
	Attempt     string         `json:"attempt"` // Task.ID: the same for a repeat
	Run         string         `json:"run"`
	Environment string         `json:"environment"`
	Fence       events.Fence   `json:"fence"`
	Timeout     Span           `json:"timeout,omitzero"` // how long all of it may take; 0 leaves it to the driver
	Strategy    string         `json:"strategy"`
	Artifact    string         `json:"artifact"`         // sha256:<64 hex digits>
	Undo        string         `json:"undo,omitempty"`   // of an undo: the artifact that is taken back; Artifact is what was there before, "" for nothing
	Step        int            `json:"step,omitempty"`   // of a canary, from 1; 0 is a whole deployment
	Weight      int            `json:"weight,omitempty"` // the percentage of the traffic that the step gives
	Action      string         `json:"action,omitempty"` // ActionStop or ActionRemove, as a person wants it; then it is an undo too
	Config      map[string]any `json:"config,omitempty"` // of the environment
	// Artifacts has every artifact that is to be live by name, including those that
	// do not change. Artifact is one of them. It is nil for a deployment without names.
	Artifacts map[string]string `json:"artifacts,omitempty"`
	// Keep has the names in Artifacts that the deployment does not list. The driver
	// leaves what the target has for them, and uses their value in Artifacts only if
	// the target has none.
	Keep []string `json:"keep,omitempty"`
	// Redeploy is events.KindRollback or events.KindRestart if the version was live
	// before. The driver must then run no migrations or other one-time jobs.
	Redeploy string `json:"redeploy,omitempty"`
	// Target is the driver's part of the environment's target, Settings
	// included; With are the settings that the task gives on top of it.
	Target map[string]any `json:"target,omitempty"`
	With   Settings       `json:"with"`
	// Secrets are references by name, and Values what the worker has read there,
	// which no file may have.
	Secrets map[string]string `json:"secrets,omitempty"`
	Values  map[string]string `json:"-"`
	// Options are settings of Target that only its driver knows; it moves them here.
	Options map[string]any `json:"options,omitempty"`
	// Job is the task on this worker, for a driver that runs programs here.
	Job *workers.Job `json:"-"`
}

// Actions that leave nothing live.
const (
	ActionStop   = "stop"   // what is needed to start it again stays
	ActionRemove = "remove" // its files go too
)

// Settings say how a release is to run. They stand in the environment's
// target and, with precedence, in the task's inputs. Zero means not given.
type Settings struct {
	Instances     int               `json:"instances,omitempty"`
	Args          []string          `json:"args,omitempty"`
	Env           map[string]string `json:"env,omitempty"`
	Health        string            `json:"health,omitempty"`        // a path that answers 2xx or 3xx, or "tcp"
	HealthCommand []string          `json:"healthCommand,omitempty"` // instead of Health: a program that ends with 0
	HealthTimeout Span              `json:"healthTimeout,omitzero"`
	Bake          Span              `json:"bake,omitzero"`     // how long it must live with the traffic before the old release is stopped
	Drain         Span              `json:"drain,omitzero"`    // how long requests in flight may take to end
	Sticky        bool              `json:"sticky,omitempty"`  // who has been at an instance comes back to it
	Preview       string            `json:"preview,omitempty"` // a header, "X-Preview: yes", that chooses the new version
}

// Defaults of Settings.
const (
	DefaultHealth        = "/healthz"
	DefaultHealthTimeout = Span(10 * time.Second)
	DefaultBake          = Span(3 * time.Second)
	DefaultDrain         = Span(5 * time.Second)
)

// HealthTCP as Settings.Health means that a connection which is accepted, and
// stays open, is health enough.
const HealthTCP = "tcp"

// Over gives s with everything that top has on top of it. Env is merged by
// name, everything else replaced.
func (s Settings) Over(top Settings) Settings {
	s.Instances, s.Health, s.Preview = cmp.Or(top.Instances, s.Instances), cmp.Or(top.Health, s.Health), cmp.Or(top.Preview, s.Preview)
	s.HealthTimeout, s.Bake, s.Drain = cmp.Or(top.HealthTimeout, s.HealthTimeout), cmp.Or(top.Bake, s.Bake), cmp.Or(top.Drain, s.Drain)
	s.Sticky = s.Sticky || top.Sticky
	if top.Args != nil {
		s.Args = top.Args
	}
	if top.HealthCommand != nil {
		s.HealthCommand = top.HealthCommand
	}
	env := maps.Clone(s.Env)
	if env == nil {
		env = map[string]string{}
	}
	maps.Copy(env, top.Env)
	s.Env = env
	return s
}

// Complete fills in the defaults and reports everything that is wrong.
func (s Settings) Complete() (Settings, error) {
	s = Settings{Instances: 1, Health: DefaultHealth, HealthTimeout: DefaultHealthTimeout, Bake: DefaultBake, Drain: DefaultDrain}.Over(s)
	var errs []error
	if s.Instances < 1 || s.Instances > 100 {
		errs = append(errs, fmt.Errorf("instances: %d is not between 1 and 100", s.Instances))
	}
	if s.Health != HealthTCP && !strings.HasPrefix(s.Health, "/") {
		errs = append(errs, fmt.Errorf("health: %q is neither a path that starts with / nor %q", s.Health, HealthTCP))
	}
	if s.HealthTimeout < 0 || s.Bake < 0 || s.Drain < 0 {
		errs = append(errs, errors.New("healthTimeout, bake and drain must not be negative"))
	}
	if name, value, ok := strings.Cut(s.Preview, ":"); s.Preview != "" && (!ok || strings.TrimSpace(name) == "" || strings.TrimSpace(value) == "") {
		errs = append(errs, fmt.Errorf("preview: %q is not a header with a value, such as \"X-Preview: yes\"", s.Preview))
	}
	if s.HealthCommand != nil && (len(s.HealthCommand) == 0 || s.HealthCommand[0] == "") {
		errs = append(errs, errors.New("healthCommand: it names no program"))
	}
	for _, name := range slices.Sorted(maps.Keys(s.Env)) {
		if name == "" || strings.ContainsAny(name, "=\x00") || strings.Contains(s.Env[name], "\x00") {
			errs = append(errs, fmt.Errorf("env: %q is not a valid name for an environment variable", name))
		}
	}
	return s, errors.Join(errs...)
}

// artifactForm is a digest, with the name of an image before it or without.
var artifactForm = regexp.MustCompile(`^([^\s@]+@)?sha256:[0-9a-f]{64}$`)

var artifactName = regexp.MustCompile(`^[A-Za-z0-9_.-]+$`)

// newRequest takes from the job what does not depend on its inputs.
func newRequest(job *workers.Job, target map[string]any) Request {
	return Request{Attempt: job.ID, Run: job.Run, Environment: job.Environment.Name, Fence: job.Fence, Redeploy: job.Redeploy,
		Timeout: Span(time.Duration(job.Timeout) * time.Millisecond), Config: job.Environment.Config, Secrets: job.Environment.Secrets, Target: target, Job: job}
}

// Lost gives the request of an attempt whose worker was lost as that worker had
// it. Settle gets less.
func (r Request) Lost() (Request, error) {
	with := maps.Clone(r.Job.With)
	delete(with, "attempt")
	err := r.read(with)
	return r, err
}

// read takes the task's inputs and reports everything that is wrong.
func (r *Request) read(with map[string]any) error {
	var in struct {
		Artifact  string            `json:"artifact"`
		Artifacts map[string]string `json:"artifacts"`
		Keep      []string          `json:"keep"`
		Strategy  string            `json:"strategy"`
		Undo      string            `json:"undo"`
		Action    string            `json:"action"`
		Weight    int               `json:"weight"`
		Step      int               `json:"step"`
		Settings
	}
	if err := Decode(with, &in); err != nil {
		return fmt.Errorf("with: %w", err)
	}
	r.Artifact, r.Strategy, r.Undo, r.With = in.Artifact, in.Strategy, in.Undo, in.Settings
	r.Step, r.Weight = in.Step, in.Weight
	var errs []error
	switch in.Action {
	case "":
		errs = slices.Concat(r.readKeep(in.Keep, in.Artifacts), r.readArtifacts(in.Artifacts))
	case ActionStop, ActionRemove: // an undo before which nothing was
		r.Action, r.Undo, r.Artifact = in.Action, in.Artifact, ""
	default:
		errs = append(errs, fmt.Errorf("with.action: %q is neither %q nor %q", in.Action, ActionStop, ActionRemove))
	}
	if in.Weight < 0 || in.Weight > 100 {
		errs = append(errs, fmt.Errorf("with.weight: %d is not a percentage", in.Weight))
	}
	if r.Undo != "" && !artifactForm.MatchString(r.Undo) {
		errs = append(errs, fmt.Errorf("with.undo: %q is not a digest (sha256: and 64 hex digits)", r.Undo))
	}
	if !artifactForm.MatchString(r.Artifact) && !r.Removes() {
		errs = append(errs, fmt.Errorf("with.artifact: %q is not a digest (sha256: and 64 hex digits); use the digest that a build returned", r.Artifact))
	}
	if Strategies()[r.Strategy] == nil {
		errs = append(errs, fmt.Errorf("with.strategy: %q is not one of: %s", r.Strategy, strings.Join(slices.Sorted(maps.Keys(Strategies())), ", ")))
	}
	return errors.Join(errs...)
}

// readKeep takes the kept names and reports everything that is wrong. Only an undo
// may keep all names: it then removes those that its deployment added.
func (r *Request) readKeep(keep []string, artifacts map[string]string) (errs []error) {
	if len(keep) == 0 {
		return nil
	}
	r.Keep = keep
	for _, name := range keep {
		if _, ok := artifacts[name]; !ok {
			errs = append(errs, fmt.Errorf("with.keep: %q is not a name in with.artifacts", name))
		}
	}
	listed := false
	for _, name := range slices.Sorted(maps.Keys(artifacts)) {
		if !slices.Contains(keep, name) {
			r.Artifact = cmp.Or(r.Artifact, artifacts[name])
			listed = listed || same(r.Artifact, artifacts[name])
		}
	}
	if !listed && r.Undo == "" {
		errs = append(errs, errors.New("with.artifact: it must be one of with.artifacts whose name is not in with.keep"))
	}
	return errs
}

// readArtifacts takes the named artifacts and reports everything that is wrong.
func (r *Request) readArtifacts(artifacts map[string]string) (errs []error) {
	if len(artifacts) == 0 {
		return nil
	}
	r.Artifacts = artifacts
	found := false
	for _, name := range slices.Sorted(maps.Keys(artifacts)) {
		r.Artifact = cmp.Or(r.Artifact, artifacts[name])
		found = found || same(r.Artifact, artifacts[name])
		if !artifactName.MatchString(name) {
			errs = append(errs, fmt.Errorf("with.artifacts: %q is not a valid name; use letters, digits, dots, dashes and underscores", name))
		}
		if !artifactForm.MatchString(artifacts[name]) {
			errs = append(errs, fmt.Errorf("with.artifacts.%s: %q is not a digest (sha256: and 64 hex digits); use the digest that a build returned", name, artifacts[name]))
		}
	}
	if !found {
		errs = append(errs, fmt.Errorf("with.artifact: %q is not one of with.artifacts", r.Artifact))
	}
	return errs
}

// Removes reports whether an undo leaves nothing live.
func (r *Request) Removes() bool { return r.Undo != "" && r.Artifact == "" }

// Decode reads a structure of JSON values into dst, a pointer to a struct; a
// key that dst does not have is an error.
func Decode(from map[string]any, dst any) error {
	text, err := json.Marshal(from)
	if err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	err = d.Decode(dst)
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return fmt.Errorf("%s: got a %s, want %s", wrong.Field, wrong.Value, wrong.Type)
	}
	if err != nil {
		return errors.New(strings.TrimPrefix(err.Error(), "json: "))
	}
	return nil
}

// Environ gives the variables that tell a release where and why it runs:
// PENSTOCK_ENVIRONMENT, PENSTOCK_ARTIFACT, PENSTOCK_RUN, and the environment's
// configuration as PENSTOCK_CONFIG_<NAME>, NAME in capitals, text as it is and
// everything else as JSON. Each named artifact is in PENSTOCK_ARTIFACT_<NAME>.
func (r *Request) Environ() map[string]string {
	env := map[string]string{"PENSTOCK_ENVIRONMENT": r.Environment, "PENSTOCK_ARTIFACT": r.Artifact, "PENSTOCK_RUN": r.Run}
	for name, artifact := range r.Artifacts {
		env["PENSTOCK_ARTIFACT_"+secret.VariableName(name)] = artifact
	}
	for name, v := range r.Config {
		text, ok := v.(string)
		if !ok {
			b, err := json.Marshal(v)
			if err != nil {
				continue // unreachable unless a caller put a Go value there that JSON does not have
			}
			text = string(b)
		}
		env["PENSTOCK_CONFIG_"+secret.VariableName(name)] = text
	}
	return env
}

// Span is a length of time that JSON writes as in Go ("1m30s"), "d" for 24
// hours included; a number is seconds.
type Span time.Duration

func (s Span) String() string { return time.Duration(s).String() }

// MarshalJSON writes the Go form.
func (s Span) MarshalJSON() ([]byte, error) { return json.Marshal(s.String()) }

// UnmarshalJSON reads text or a number of seconds.
func (s *Span) UnmarshalJSON(p []byte) error {
	var seconds float64
	if json.Unmarshal(p, &seconds) == nil {
		*s = Span(seconds * float64(time.Second))
		return nil
	}
	var text string
	if err := json.Unmarshal(p, &text); err != nil {
		return fmt.Errorf("%s is not a duration like \"10s\"", p)
	}
	if days, ok := strings.CutSuffix(text, "d"); ok {
		if n, err := strconv.ParseFloat(days, 64); err == nil {
			*s = Span(n * 24 * float64(time.Hour))
			return nil
		}
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return fmt.Errorf("%q is not a duration like \"10s\"", text)
	}
	*s = Span(d)
	return nil
}
