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

// The commands of a target.
const (
	doesApply  = "apply"
	doesShift  = "shift"
	doesUndo   = "undo"
	doesStatus = "status"
)

const codeBadStatus = "bad_status"

// call is what a command is told, on its standard input.
type call struct {
	Action      string       `json:"action"` // apply, shift, undo or status
	Environment string       `json:"environment"`
	Run         string       `json:"run"`
	Task        string       `json:"task"`
	Fence       events.Fence `json:"fence"`
	Strategy    string       `json:"strategy"`
	Artifact    string       `json:"artifact"`         // that is to be there, "" for nothing
	Previous    string       `json:"previous"`         // that it replaces
	Weight      *int         `json:"weight,omitempty"` // of shift
	File        string       `json:"file,omitempty"`   // with the artifact's content
	// The same three by name, for a deployment with named artifacts.
	Artifacts         map[string]string `json:"artifacts,omitempty"`
	PreviousArtifacts map[string]string `json:"previousArtifacts,omitempty"`
	Files             map[string]string `json:"files,omitempty"`
	Redeploy          string            `json:"redeploy,omitempty"` // rollback or restart
	Config            map[string]any    `json:"config"`
	Settings          deploy.Settings   `json:"settings"`
}

// said is what a command may print as its last line.
type said struct {
	versions
	Known     bool            `json:"-"`         // whether it names an artifact
	Artifacts json.RawMessage `json:"artifacts"` // see parse
	Previous  *driver.Version `json:"previous"`
	URL       string          `json:"url"`
	Instances int             `json:"instances"`
	Changed   *bool           `json:"changed"` // false: it failed before it changed anything
}

// tool are the commands of a target, for one task.
type tool struct {
	config
	request deploy.Request
	to      deploy.Reporter
	primary string            // the name of the request's artifact
	dir     string            // where they run
	env     []string          // of the task
	mark    string            // see memory
	files   map[string]string // content of artifacts
	touched bool              // a command that changes something has begun
	url     string            // that a command has told last
	count   int               // of instances, too
}

func newTool(c config, t driver.Task, m *memory, work string) *tool {
	return &tool{primary: driver.Primary(t.Request), config: c, mark: m.mark(t.Attempt), dir: work, request: t.Request, to: t.To, files: map[string]string{}, url: c.URL, count: c.Instances}
}

// prepare gets what the commands need.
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

// fetch gets the content of an artifact that a build has stored. Others have none here.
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
	if errors.Is(err, workers.ErrNoArtifact) { // it is somewhere else, and the commands know where
		return os.Remove(path)
	}
	if err != nil {
		return driver.ArtifactUnavailable(artifact, err)
	}
	x.files[artifact] = path
	return nil
}

// run runs a command of the target.
func (t *tool) run(ctx context.Context, action string, command []string, version, previous driver.Version, weight *int) (said, error) {
	r, job := t.request, t.request.Job
	c := call{Action: action, Environment: r.Environment, Run: r.Run, Task: r.Attempt, Fence: r.Fence, Strategy: r.Strategy, Redeploy: r.Redeploy,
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
		return said{}, err
	}
	var tail proc.Tail
	var last proc.LastLine
	out := io.MultiWriter(job.Stdout, &tail, &last)
	if action == doesStatus {
		out = io.MultiWriter(&tail, &last) // it is asked often, and answers for the worker
	} else {
		t.to.Note("running " + strings.Join(command, " "))
		if len(version) == 0 {
			version = previous
		}
		t.to.Progress(action + " " + version.String())
	}
	err = proc.Run(ctx, proc.Command{Args: command, Dir: t.dir, Env: append(slices.Clip(t.env), t.variables(c)...), Stdin: strings.NewReader(string(text) + "\n"),
		Stdout: out, Stderr: io.MultiWriter(job.Stderr, &tail), Grace: time.Duration(t.StopTimeout)})
	answer, bad := parse(last.Object(), len(r.Artifacts) > 0)
	_, never := errors.AsType[*proc.StartError](err)
	nothing := action == doesStatus || never || err != nil && answer.Changed != nil && !*answer.Changed
	t.touched = t.touched || !nothing
	if err != nil {
		return said{}, problem(action, err, &tail)
	}
	if bad != nil && action == doesStatus {
		return said{}, &deploy.Failure{Code: codeBadStatus, Message: "the last line of status: " + bad.Error()}
	}
	t.url, t.count = cmp.Or(answer.URL, t.url), cmp.Or(answer.Instances, t.count)
	return answer, nil
}

// variables are the main values of a call. Nothing of a definition replaces them.
func (t *tool) variables(c call) []string {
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
	list := append(exec.Variables(&r.Job.Task), t.mark)
	for name, value := range env {
		list = append(list, name+"="+value)
	}
	return list
}

// problem says why a command did not end well, with the last that it printed.
func problem(action string, err error, tail *proc.Tail) error {
	e := kind.Exited(err, tail)
	return &deploy.Failure{Code: e.Code, Message: action + ": " + e.Message}
}

// parse reads the object of a last line, in which others than status need not mean
// the worker. Without named artifacts, artifact has precedence over artifacts, which
// a command may print for its own reasons.
func parse(object map[string]any, named bool) (s said, err error) {
	text, err := json.Marshal(object)
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if wrong, ok := errors.AsType[*json.UnmarshalTypeError](err); ok {
		return said{}, fmt.Errorf("%s is a %s", cmp.Or(wrong.Field, "an artifact"), wrong.Value)
	}
	_, s.Known = object["artifact"].(string)
	var byName driver.Version
	if _, ok := object["artifacts"].(map[string]any); ok && json.Unmarshal(s.Artifacts, &byName) == nil && (!s.Known || named && len(byName) > 0) {
		s.Live, s.Known = byName, true
	}
	return s, err
}
