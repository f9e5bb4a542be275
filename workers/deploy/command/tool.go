package command

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/exec"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/internal/secret"
	"github.com/penstock-cd/penstock/workers/proc"
)

// Actions, one for each command that a target can configure.
const (
	actionApply  = "apply"
	actionShift  = "shift"
	actionUndo   = "undo"
	actionStatus = "status"
)

const codeBadStatus = "bad_status"

// commandInput is the JSON that a command receives on standard input.
type commandInput struct {
	Action      string       `json:"action"` // apply, shift, undo or status
	Environment string       `json:"environment"`
	Run         string       `json:"run"`
	Task        string       `json:"task"`
	Fence       events.Fence `json:"fence"`
	Strategy    string       `json:"strategy"`
	Artifact    string       `json:"artifact"`         // the desired artifact, or "" for none
	Previous    string       `json:"previous"`         // the artifact that it replaces
	Weight      *int         `json:"weight,omitempty"` // percentage of the traffic, for the shift command
	File        string       `json:"file,omitempty"`   // the path of the artifact's content
	// Artifacts and the two fields after it hold Artifact, Previous and File by artifact
	// name, for a deployment with named artifacts.
	Artifacts         map[string]string `json:"artifacts,omitempty"`
	PreviousArtifacts map[string]string `json:"previousArtifacts,omitempty"`
	Files             map[string]string `json:"files,omitempty"`
	Redeploy          string            `json:"redeploy,omitempty"` // rollback or restart
	Config            map[string]any    `json:"config"`
	Settings          deploy.Settings   `json:"settings"`
}

// commandOutput is the JSON that a command may print as its last line.
type commandOutput struct {
	versions
	Known      bool            `json:"-"`         // whether the output names an artifact
	Unknown    bool            `json:"unknown"`   // status cannot tell what is deployed
	HasPartial bool            `json:"-"`         // whether the output has the key "partial", even if it is false
	Artifacts  json.RawMessage `json:"artifacts"` // artifacts by name; decoded by parseOutput
	Previous   *driver.Version `json:"previous"`
	URL        string          `json:"url"`
	Instances  int             `json:"instances"`
	Changed    *bool           `json:"changed"` // false if the command failed before it changed anything
}

// tool runs a target's commands for one task.
type tool struct {
	config
	request       deploy.Request
	to            deploy.Reporter
	primary       string            // the name of the request's artifact
	dir           string            // the working directory
	env           []string          // the task's environment variables
	marker        string            // see envState.processMarker
	files         map[string]string // local paths, by artifact
	touched       bool              // a command that may change the environment has started
	url           string            // the last URL that a command reported
	instanceCount int               // the last instance count that a command reported
}

func newTool(c config, t driver.Task, m *envState, work string) *tool {
	return &tool{primary: driver.Primary(t.Request), config: c, marker: m.processMarker(t.Attempt), dir: work, request: t.Request, to: t.To, files: map[string]string{}, url: c.URL, instanceCount: c.Instances}
}

// prepare sets up the commands' environment variables and working directory.
func (t *tool) prepare(ctx context.Context) (err error) {
	job := t.request.Job
	env, err := job.Environ(ctx, t.Env)
	if err != nil {
		return err
	}
	if t.env, err = proc.EnvIn(job.Dir, env...); err != nil {
		return err
	}
	if t.Repository == "" {
		t.dir, err = filepath.Abs(t.dir)
		return err
	}
	t.dir = filepath.Join(job.Dir, "source")
	t.to.Progress("fetching " + t.Commit)
	_, err = gitsrc.Clone(ctx, gitsrc.Request{Repository: t.Repository, Commit: t.Commit, Dir: t.dir, Note: job.Note})
	return err
}

// fetch downloads an artifact from the artifact store. It skips artifacts that are
// stored elsewhere.
func (x *change) fetch(ctx context.Context, artifact string) error {
	hex, stored := strings.CutPrefix(artifact, "sha256:")
	if _, tried := x.files[artifact]; !stored || tried {
		return nil
	}
	x.files[artifact] = ""
	path := filepath.Join(x.request.Job.Dir, "artifact-"+hex)
	f, err := os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY, 0o700)
	if err != nil {
		return err
	}
	err = x.from.Get(ctx, artifact, f)
	err = errors.Join(err, f.Close())
	if errors.Is(err, workers.ErrNoArtifact) { // the artifact is stored elsewhere, and the commands fetch it themselves
		return os.Remove(path)
	}
	if err != nil {
		return driver.ArtifactUnavailable(artifact, err)
	}
	x.files[artifact] = path
	return nil
}

// run runs a command of the target.
func (t *tool) run(ctx context.Context, action string, command []string, version, previous driver.Version, weight *int) (commandOutput, error) {
	r, job := t.request, t.request.Job
	c := commandInput{Action: action, Environment: r.Environment, Run: r.Run, Task: r.Attempt, Fence: r.Fence, Strategy: r.Strategy, Redeploy: r.Redeploy,
		Artifact: version.Pick(t.primary), Artifacts: version.Named(), Previous: previous.Pick(t.primary), PreviousArtifacts: previous.Named(),
		Weight: weight, Files: map[string]string{}, Config: r.Config, Settings: t.Settings}
	c.File = t.files[c.Artifact]
	for name, artifact := range c.Artifacts {
		if file := t.files[artifact]; file != "" {
			c.Files[name] = file
		}
	}
	text, err := json.Marshal(c)
	if err != nil {
		return commandOutput{}, err
	}
	var tail proc.Tail
	var last proc.LastLine
	out := io.MultiWriter(job.Stdout, &tail, &last)
	if action == actionStatus {
		out = io.MultiWriter(&tail, &last) // keep the output of status out of the task log, because it runs often and is only parsed
	} else {
		t.to.Note("running " + strings.Join(command, " "))
		if len(version) == 0 {
			version = previous
		}
		t.to.Progress(action + " " + version.String())
	}
	err = proc.Run(ctx, proc.Command{Args: command, Dir: t.dir, Env: append(slices.Clip(t.env), t.variables(c)...), Stdin: strings.NewReader(string(text) + "\n"),
		Stdout: out, Stderr: io.MultiWriter(job.Stderr, &tail), Grace: time.Duration(t.StopTimeout)})
	answer, bad := parseOutput(last.Object(), len(r.Artifacts) > 0)
	_, never := errors.AsType[*proc.StartError](err)
	nothing := action == actionStatus || never || err != nil && answer.Changed != nil && !*answer.Changed
	t.touched = t.touched || !nothing
	if err != nil {
		return commandOutput{}, commandFailure(action, err, &tail)
	}
	if bad != nil && action == actionStatus {
		return commandOutput{}, &deploy.Failure{Code: codeBadStatus, Message: "invalid last line of status output: " + bad.Error()}
	}
	t.url, t.instanceCount = cmp.Or(answer.URL, t.url), cmp.Or(answer.Instances, t.instanceCount)
	return answer, nil
}

// variables returns the main fields of c as environment variables. A definition cannot
// override them.
func (t *tool) variables(c commandInput) []string {
	r := t.request
	r.Artifact, r.Artifacts = c.Artifact, c.Artifacts
	env := r.Environ()
	maps.Copy(env, map[string]string{"PENSTOCK_ACTION": c.Action, "PENSTOCK_PREVIOUS": c.Previous, "PENSTOCK_STRATEGY": c.Strategy,
		"PENSTOCK_INSTANCES": strconv.Itoa(c.Settings.Instances), "PENSTOCK_REDEPLOY": c.Redeploy})
	for name, artifact := range c.PreviousArtifacts {
		env["PENSTOCK_PREVIOUS_"+secret.VariableName(name)] = artifact
	}
	for name, file := range c.Files {
		env["PENSTOCK_FILE_"+secret.VariableName(name)] = file
	}
	if c.Weight != nil {
		env["PENSTOCK_WEIGHT"] = strconv.Itoa(*c.Weight)
	}
	if c.File != "" {
		env["PENSTOCK_FILE"] = c.File
	}
	list := append(exec.Variables(&r.Job.Task), t.marker)
	for name, value := range env {
		list = append(list, name+"="+value)
	}
	return list
}

// commandFailure returns the failure for a command's error, with its last output.
func commandFailure(action string, err error, tail *proc.Tail) error {
	e := kind.Exited(err, tail)
	return &deploy.Failure{Code: e.Code, Message: action + ": " + e.Message}
}

// parseOutput parses the JSON object on the last line of a command's output. For
// commands other than status, that line may not be meant for the worker. If the
// deployment has no named artifacts, the "artifact" key takes precedence over
// "artifacts", which a command may print for its own reasons.
func parseOutput(object map[string]any, named bool) (s commandOutput, err error) {
	text, err := json.Marshal(object)
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return commandOutput{}, fmt.Errorf("%s has unexpected type %s", cmp.Or(wrong.Field, "an artifact"), wrong.Value)
	}
	_, s.Known = object["artifact"].(string)
	var byName driver.Version
	if _, ok := object["artifacts"].(map[string]any); ok && json.Unmarshal(s.Artifacts, &byName) == nil && (!s.Known || named && len(byName) > 0) {
		s.Live, s.Known = byName, true
	}
	_, s.HasPartial = object["partial"]
	return s, err
}
