package deploy

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/internal/address"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/internal/secret"
)

// Request describes the deployment that a task asks for.
type Request struct {
	Attempt     string         `json:"attempt"` // Task.ID; unchanged if the task is redelivered
	Run         string         `json:"run"`
	Environment string         `json:"environment"`
	Fence       events.Fence   `json:"fence"`
	Timeout     Span           `json:"timeout,omitzero"` // for the whole deployment; 0 lets the driver choose
	Strategy    string         `json:"strategy"`
	Artifact    string         `json:"artifact"`         // sha256:<64 hex digits>
	Undo        string         `json:"undo,omitempty"`   // in a rollback, the artifact to roll back; Artifact is then the previous one, or "" for none
	Step        int            `json:"step,omitempty"`   // the canary step, from 1; 0 for a full deployment
	Weight      int            `json:"weight,omitempty"` // the percentage of the traffic that the step gives
	Action      string         `json:"action,omitempty"` // ActionStop or ActionRemove, requested by a user; Undo is then set too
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
	// Target is the driver's part of the environment's target, including Settings. With
	// holds the task's overrides of those settings.
	Target map[string]any `json:"target,omitempty"`
	With   Settings       `json:"with"`
	// Secrets holds secret references by name. Values holds the values that the worker
	// resolved, which must never be written to a file.
	Secrets map[string]string `json:"secrets,omitempty"`
	Values  map[string]string `json:"-"`
	// Cursor is where a call of Watch or Match starts: the cursor of an earlier result.
	// If it is empty, the call covers its window.
	Cursor string `json:"-"`
	// Options are settings of Target that only its driver knows; it moves them here.
	Options map[string]any `json:"options,omitempty"`
	// PortOptional means that the driver chose the port in Target, not the user, so the
	// program need not listen on one.
	PortOptional bool `json:"portOptional,omitempty"`
	// Plan is the digest of the plan that the deployment must match, or "".
	Plan string `json:"plan,omitempty"`
	// Once is set if the request runs the application once instead of deploying it.
	Once *Once `json:"once,omitempty"`
	// Job is the task on this worker, for a driver that runs programs here.
	Job *workers.Job `json:"-"`
}

// Actions that leave nothing live.
const (
	ActionStop   = "stop"   // keeps what is needed to start it again
	ActionRemove = "remove" // also deletes its files
)

// Settings configure how a release runs. They come from the environment's target and
// from the task's inputs, which take precedence. A zero value means unset.
type Settings struct {
	Instances     int               `json:"instances,omitempty"`
	Args          []string          `json:"args,omitempty"`
	Env           map[string]string `json:"env,omitempty"`
	Health        string            `json:"health,omitempty"`        // a path that responds with 2xx or 3xx, or "tcp"
	HealthCommand []string          `json:"healthCommand,omitempty"` // replaces Health: a command that must exit with 0
	HealthTimeout Span              `json:"healthTimeout,omitzero"`
	Bake          Span              `json:"bake,omitzero"`     // how long it must stay up under traffic before the old release is stopped
	Drain         Span              `json:"drain,omitzero"`    // how long requests in flight may take to finish
	Sticky        bool              `json:"sticky,omitempty"`  // route each client to the same instance
	Preview       string            `json:"preview,omitempty"` // a header, "X-Preview: yes", that chooses the new version
	// HealthHeaders are sent with each request for the Health path. They may include Host.
	HealthHeaders map[string]string `json:"healthHeaders,omitempty"`
	// HealthStatus is the only status of the Health path that is healthy, if it is set.
	HealthStatus int `json:"healthStatus,omitempty"`
	// HealthInterval is the time between health checks after startup.
	HealthInterval Span `json:"healthInterval,omitzero"`
	// TrustedProxies are the addresses and CIDR ranges whose forwarding headers the
	// router keeps. Nil means loopback, and an empty list means none.
	TrustedProxies []string `json:"trustedProxies,omitzero"`
	// Workers are background processes that run next to the instances, by name.
	Workers map[string]Worker `json:"workers,omitempty"`
}

// Worker is a background process of a release. It runs the same artifact with other
// arguments, and gets no traffic.
type Worker struct {
	Args          []string `json:"args"`
	Instances     int      `json:"instances,omitempty"`     // 0 means 1
	HealthCommand []string `json:"healthCommand,omitempty"` // without it, a running process is healthy
}

// Defaults of Settings.
const (
	DefaultHealth        = "/healthz"
	DefaultHealthTimeout = Span(10 * time.Second)
	DefaultBake          = Span(3 * time.Second)
	DefaultDrain         = Span(5 * time.Second)
)

// HealthTCP is the value of Settings.Health that treats an instance as healthy if it
// accepts a connection and keeps it open.
const HealthTCP = "tcp"

// Over returns s overridden by the fields that are set in top. Env is merged by name;
// other fields are replaced.
func (s Settings) Over(top Settings) Settings {
	s.Instances, s.Health, s.Preview = cmp.Or(top.Instances, s.Instances), cmp.Or(top.Health, s.Health), cmp.Or(top.Preview, s.Preview)
	s.HealthTimeout, s.Bake, s.Drain = cmp.Or(top.HealthTimeout, s.HealthTimeout), cmp.Or(top.Bake, s.Bake), cmp.Or(top.Drain, s.Drain)
	s.HealthStatus, s.HealthInterval = cmp.Or(top.HealthStatus, s.HealthStatus), cmp.Or(top.HealthInterval, s.HealthInterval)
	if top.Workers != nil {
		s.Workers = top.Workers
	}
	if top.HealthHeaders != nil {
		s.HealthHeaders = top.HealthHeaders
	}
	s.Sticky = s.Sticky || top.Sticky
	if top.Args != nil {
		s.Args = top.Args
	}
	if top.TrustedProxies != nil {
		s.TrustedProxies = top.TrustedProxies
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

// Complete fills in the defaults and returns all validation errors. Health has no
// default if HealthCommand is set.
func (s Settings) Complete() (Settings, error) {
	s = Settings{Instances: 1, HealthTimeout: DefaultHealthTimeout, Bake: DefaultBake, Drain: DefaultDrain}.Over(s)
	if s.HealthCommand == nil {
		s.Health = cmp.Or(s.Health, DefaultHealth)
	}
	errs := slices.Concat(s.validateHealth(), s.validateWorkers())
	if s.Instances < 1 || s.Instances > 100 {
		errs = append(errs, fmt.Errorf("instances: %d is not between 1 and 100", s.Instances))
	}
	if s.HealthTimeout < 0 || s.Bake < 0 || s.Drain < 0 {
		errs = append(errs, errors.New("healthTimeout, bake and drain must not be negative"))
	}
	if name, value, ok := strings.Cut(s.Preview, ":"); s.Preview != "" && (!ok || strings.TrimSpace(name) == "" || strings.TrimSpace(value) == "") {
		errs = append(errs, fmt.Errorf("preview: %q must be a header with a value, such as \"X-Preview: yes\"", s.Preview))
	}
	for _, proxy := range s.TrustedProxies {
		if _, err := address.ParseRange(proxy); err != nil {
			errs = append(errs, fmt.Errorf("trustedProxies: %w", err))
		}
	}
	for _, name := range slices.Sorted(maps.Keys(s.Env)) {
		if name == "" || strings.ContainsAny(name, "=\x00") || strings.Contains(s.Env[name], "\x00") {
			errs = append(errs, fmt.Errorf("env: %q is not a valid environment variable name", name))
		}
	}
	return s, errors.Join(errs...)
}

// validateHealth returns all errors in the settings of the health check.
func (s Settings) validateHealth() (errs []error) {
	isPath := strings.HasPrefix(s.Health, "/")
	if !isPath && s.Health != HealthTCP && s.Health != "" {
		errs = append(errs, fmt.Errorf("health: %q must be a path that starts with /, or %q", s.Health, HealthTCP))
	}
	if s.HealthCommand != nil && (len(s.HealthCommand) == 0 || s.HealthCommand[0] == "") {
		errs = append(errs, errors.New("healthCommand: the program name is empty"))
	}
	if !isPath && (len(s.HealthHeaders) > 0 || s.HealthStatus != 0) {
		errs = append(errs, errors.New("healthHeaders and healthStatus apply only to HTTP checks; set health to a path, or remove them"))
	}
	if s.HealthStatus != 0 && (s.HealthStatus < 200 || s.HealthStatus > 599) {
		errs = append(errs, fmt.Errorf("healthStatus: %d is not an HTTP status between 200 and 599", s.HealthStatus))
	}
	if s.HealthInterval < 0 {
		errs = append(errs, errors.New("healthInterval must not be negative"))
	}
	for _, name := range slices.Sorted(maps.Keys(s.HealthHeaders)) {
		switch value := s.HealthHeaders[name]; {
		case !httpguts.ValidHeaderFieldName(name):
			errs = append(errs, fmt.Errorf("healthHeaders: %q is not a valid header name", name))
		case strings.HasPrefix(value, "secret:"):
			errs = append(errs, fmt.Errorf("healthHeaders.%s: secrets are not supported here; use healthCommand for a check that needs one", name))
		case !httpguts.ValidHeaderFieldValue(value), strings.EqualFold(name, "Host") && (value == "" || !httpguts.ValidHostHeader(value)):
			errs = append(errs, fmt.Errorf("healthHeaders.%s: %q is not a valid value for this header", name, value))
		}
	}
	return errs
}

var workerNamePattern = regexp.MustCompile(`^[a-z][a-z0-9-]{0,39}$`)

// validateWorkers returns all errors in the settings of the background workers.
func (s Settings) validateWorkers() (errs []error) {
	for _, name := range slices.Sorted(maps.Keys(s.Workers)) {
		w := s.Workers[name]
		if !workerNamePattern.MatchString(name) {
			errs = append(errs, fmt.Errorf("workers: %q is not a valid name; use up to 40 lowercase letters, digits and dashes, starting with a letter", name))
		}
		if len(w.Args) == 0 {
			errs = append(errs, fmt.Errorf("workers.%s.args is required; set it to the arguments that start the worker", name))
		}
		if w.Instances < 0 || w.Instances > 100 {
			errs = append(errs, fmt.Errorf("workers.%s.instances: %d is not between 1 and 100", name, w.Instances))
		}
		if w.HealthCommand != nil && (len(w.HealthCommand) == 0 || w.HealthCommand[0] == "") {
			errs = append(errs, fmt.Errorf("workers.%s.healthCommand: the program name is empty", name))
		}
	}
	return errs
}

// artifactPattern matches a digest, optionally preceded by an image name.
var artifactPattern = regexp.MustCompile(`^([^\s@]+@)?sha256:[0-9a-f]{64}$`)

var artifactNamePattern = regexp.MustCompile(`^[A-Za-z0-9_.-]+$`)

// newRequest returns a request with the fields that do not depend on the job's inputs.
func newRequest(job *workers.Job, target map[string]any) Request {
	return Request{Attempt: job.ID, Run: job.Run, Environment: job.Environment.Name, Fence: job.Fence, Redeploy: job.Redeploy,
		Timeout: Span(time.Duration(job.Timeout) * time.Millisecond), Config: job.Environment.Config, Secrets: job.Environment.Secrets, Target: target, Job: job}
}

// Lost reconstructs the full request of an attempt whose worker was lost. The request
// passed to Settle lacks the task's inputs.
func (r Request) Lost() (Request, error) {
	with := maps.Clone(r.Job.With)
	delete(with, "attempt")
	err := r.readInputs(with)
	return r, err
}

// readInputs parses the task's inputs into r and returns all validation errors.
func (r *Request) readInputs(with map[string]any) error {
	var in struct {
		Artifact  string            `json:"artifact"`
		Artifacts map[string]string `json:"artifacts"`
		Keep      []string          `json:"keep"`
		Strategy  string            `json:"strategy"`
		Undo      string            `json:"undo"`
		Action    string            `json:"action"`
		Weight    int               `json:"weight"`
		Step      int               `json:"step"`
		Plan      string            `json:"plan"` // see readPlan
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
	case ActionStop, ActionRemove: // a rollback with no previous artifact
		r.Action, r.Undo, r.Artifact = in.Action, in.Artifact, ""
	default:
		errs = append(errs, fmt.Errorf("with.action: %q is neither %q nor %q", in.Action, ActionStop, ActionRemove))
	}
	if err := r.readPlan(with); err != nil {
		errs = append(errs, err)
	}
	if in.Weight < 0 || in.Weight > 100 {
		errs = append(errs, fmt.Errorf("with.weight: %d is not a percentage", in.Weight))
	}
	if r.Undo != "" && !artifactPattern.MatchString(r.Undo) {
		errs = append(errs, fmt.Errorf("with.undo: %q is not a digest (sha256: and 64 hex digits)", r.Undo))
	}
	if !artifactPattern.MatchString(r.Artifact) && !r.Removes() {
		errs = append(errs, fmt.Errorf("with.artifact: %q is not a digest (sha256: and 64 hex digits); use the digest that a build returned", r.Artifact))
	}
	if Strategies()[r.Strategy] == nil {
		errs = append(errs, fmt.Errorf("with.strategy: %q is not one of: %s", r.Strategy, strings.Join(slices.Sorted(maps.Keys(Strategies())), ", ")))
	}
	return errors.Join(errs...)
}

// readKeep sets the kept names and returns all validation errors. Only a rollback may
// keep all names: it then removes those that its deployment added.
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
			listed = listed || sameArtifact(r.Artifact, artifacts[name])
		}
	}
	if !listed && r.Undo == "" {
		errs = append(errs, errors.New("with.artifact: must be one of with.artifacts whose name is not in with.keep"))
	}
	return errs
}

// readArtifacts sets the named artifacts and returns all validation errors.
func (r *Request) readArtifacts(artifacts map[string]string) (errs []error) {
	if len(artifacts) == 0 {
		return nil
	}
	r.Artifacts = artifacts
	found := false
	for _, name := range slices.Sorted(maps.Keys(artifacts)) {
		r.Artifact = cmp.Or(r.Artifact, artifacts[name])
		found = found || sameArtifact(r.Artifact, artifacts[name])
		if !artifactNamePattern.MatchString(name) {
			errs = append(errs, fmt.Errorf("with.artifacts: %q is not a valid name; use letters, digits, dots, dashes and underscores", name))
		}
		if !artifactPattern.MatchString(artifacts[name]) {
			errs = append(errs, fmt.Errorf("with.artifacts.%s: %q is not a digest (sha256: and 64 hex digits); use the digest that a build returned", name, artifacts[name]))
		}
	}
	if !found {
		errs = append(errs, fmt.Errorf("with.artifact: %q is not one of with.artifacts", r.Artifact))
	}
	return errs
}

// Removes reports whether r is a rollback that leaves nothing live.
func (r *Request) Removes() bool { return r.Undo != "" && r.Artifact == "" }

// Decode decodes a map of JSON values into dst, a pointer to a struct. An unknown key
// is an error. An error for a value of the wrong type names the setting, not Go types.
func Decode(from map[string]any, dst any) error {
	text, err := json.Marshal(from)
	if err != nil {
		return err
	}
	d := json.NewDecoder(bytes.NewReader(text))
	d.DisallowUnknownFields()
	err = d.Decode(dst)
	if err != nil {
		return errors.New(strings.TrimPrefix(kind.DescribeTypeError(err, dst).Error(), "json: "))
	}
	return nil
}

// Environ returns the variables that tell a release where and why it runs:
// PENSTOCK_ENVIRONMENT, PENSTOCK_ARTIFACT, PENSTOCK_RUN, and the environment's
// configuration as PENSTOCK_CONFIG_<NAME>, with NAME in uppercase, strings unchanged
// and other values as JSON. Each named artifact is in PENSTOCK_ARTIFACT_<NAME>.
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
				continue // unreachable unless a caller set a value that JSON cannot encode
			}
			text = string(b)
		}
		env["PENSTOCK_CONFIG_"+secret.VariableName(name)] = text
	}
	return env
}

// Span is a duration that is encoded in JSON in Go's format ("1m30s"). Decoding also
// accepts "d" for 24 hours, and a number of seconds.
type Span time.Duration

func (s Span) String() string { return time.Duration(s).String() }

// MarshalJSON encodes s in the format of time.Duration.
func (s Span) MarshalJSON() ([]byte, error) { return json.Marshal(s.String()) }

// UnmarshalJSON accepts a string or a number of seconds.
func (s *Span) UnmarshalJSON(p []byte) error {
	var seconds float64
	if json.Unmarshal(p, &seconds) == nil {
		*s = Span(seconds * float64(time.Second))
		return nil
	}
	// encoding/json adds the name of the setting to this type of error.
	invalid := &json.UnmarshalTypeError{Value: string(p), Type: reflect.TypeFor[time.Duration]()}
	var text string
	if err := json.Unmarshal(p, &text); err != nil {
		return invalid
	}
	if days, ok := strings.CutSuffix(text, "d"); ok {
		if n, err := strconv.ParseFloat(days, 64); err == nil {
			*s = Span(n * 24 * float64(time.Hour))
			return nil
		}
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		return invalid
	}
	*s = Span(d)
	return nil
}
