// Package measures computes DORA metrics and where changes spend their time.
//
// Read reduces the records of a run to a Run, and Count computes metrics from any
// number of Runs. Neither uses a clock or a store, so every rule can be tested
// with a synthetic history. The rules are in docs/dora.md.
package measures

import (
	"slices"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// Run holds the data of a run that metrics need. Times are Unix milliseconds. It
// is stored, so fields may be added but never renamed.
type Run struct {
	ID          string       `json:"id"`
	V           int64        `json:"v"` // version of the last record read
	Workflow    string       `json:"wf"`
	Parent      string       `json:"up,omitempty"`
	Started     int64        `json:"t0"`
	Hotfix      bool         `json:"fix,omitempty"` // whether the run's workflow is labeled as a hotfix
	Builds      []Build      `json:"b,omitempty"`
	Deployments []Deployment `json:"d,omitempty"`
	Spent       []Spent      `json:"s,omitempty"`
}

// Build is a commit that was built.
type Build struct {
	Repository string `json:"r,omitempty"`
	Commit     string `json:"c"`
	Artifact   string `json:"a,omitempty"`
	At         int64  `json:"t,omitempty"` // commit time; 0 if unknown
	Depth      int    `json:"n,omitempty"` // see events.CommitAncestry.Depth
	Graph      string `json:"g,omitempty"` // the newest commits in the build's ancestry; see encodeGraph
}

// Deployment is one attempt to put a version into an environment. Artifact,
// Repository and Commit describe its first artifact.
type Deployment struct {
	Environment string `json:"e"`
	Artifact    string `json:"a,omitempty"`
	Repository  string `json:"r,omitempty"`
	Commit      string `json:"c,omitempty"`
	Began       int64  `json:"b,omitempty"`     // when a worker started the deployment
	Served      int64  `json:"s,omitempty"`     // when the version received traffic, or may have; 0 if the deployment changed nothing
	Live        int64  `json:"l,omitempty"`     // when the deployment completed; 0 if it never did
	Failed      bool   `json:"f,omitempty"`     // the run rolled the deployment back, or its result was unknown
	Restored    int64  `json:"z,omitempty"`     // when the deployment was rolled back or a user unlocked the environment
	Glass       bool   `json:"glass,omitempty"` // an emergency override bypassed the environment's rules

	// The remaining fields are empty for deployments made by earlier Penstock releases.

	ID       string     `json:"id,omitempty"`
	Name     string     `json:"n,omitempty"` // name of the first artifact
	Others   []Artifact `json:"o,omitempty"` // the other named artifacts
	Rollback bool       `json:"rb,omitempty"`
	Reverts  string     `json:"rv,omitempty"` // for a rollback, the ID of the deployment that it was requested to revert
	Order    string     `json:"or,omitempty"` // see record.DeploymentEntry.Order
}

// Artifact is one artifact of a deployment.
type Artifact struct {
	Name       string `json:"n,omitempty"`
	Digest     string `json:"a"`
	Repository string `json:"r,omitempty"`
	Commit     string `json:"c,omitempty"`
}

// artifacts returns all artifacts of d in a new slice.
func (d *Deployment) artifacts() []Artifact {
	return append([]Artifact{{d.Name, d.Artifact, d.Repository, d.Commit}}, d.Others...)
}

// setArtifacts sets the artifacts of d from a list that is not empty.
func (d *Deployment) setArtifacts(list []Artifact) {
	d.Name, d.Artifact, d.Repository, d.Commit, d.Others = list[0].Name, list[0].Digest, list[0].Repository, list[0].Commit, nil
	if len(list) > 1 {
		d.Others = list[1:]
	}
}

// Spent is time that a run spent in a state.
type Spent struct {
	State       string `json:"s"`
	Environment string `json:"e,omitempty"`
	What        string `json:"w"` // what the time was spent on, as returned by run.State.Spends
	Ms          int64  `json:"ms"`
}

// The label and value that mark a workflow as a hotfix workflow.
const (
	changeLabel  = "change"
	changeHotfix = "hotfix"
)

// Read builds a Run from all stored records of a run, oldest first.
func Read(stored [][]byte) (Run, error) {
	r := reader{importer: importer{known: map[effect]int{}, unsure: map[int]int64{}}, reports: reports{grants: map[grant]bool{}, seen: map[string]bool{}}}
	for _, p := range stored {
		if err := r.add(p); err != nil {
			return r.Run, err
		}
	}
	r.Deployments = append(r.importer.result(r.reports.grants), r.reports.result()...)
	return r.Run, nil
}

// reader builds a Run one record at a time.
type reader struct {
	Run
	last     *run.State
	reports  reports
	importer importer
}

func (r *reader) add(stored []byte) error {
	rec, err := record.Decode(stored)
	if err != nil {
		return err
	}
	st, err := run.Load(rec.State)
	if err != nil {
		return err
	}
	if r.last == nil {
		r.ID, r.Workflow, r.Started, r.Hotfix = st.ID, st.Workflow, st.StartedAt, st.Labels[changeLabel] == changeHotfix
		if st.Parent != nil {
			r.Parent = st.Parent.Run
		}
	} else {
		r.addElapsed(rec.T - r.last.Now)
	}
	r.addBuild(rec, st)
	r.reports.add(rec, st)
	r.importer.add(rec, st)
	r.last, r.V = st, rec.V
	return nil
}

// addElapsed attributes the time since the last record to the state that the run
// was in.
func (r *reader) addElapsed(ms int64) {
	what, environment := r.last.Spends()
	if what == "" || ms <= 0 {
		return
	}
	at := Spent{State: r.last.At, Environment: environment, What: what}
	for i := range r.Spent {
		if s := &r.Spent[i]; s.State == at.State && s.Environment == at.Environment && s.What == at.What {
			s.Ms += ms
			return
		}
	}
	at.Ms = ms
	r.Spent = append(r.Spent, at)
}

// addBuild records a commit that a worker reports having built.
func (r *reader) addBuild(rec *record.Record, st *run.State) {
	if rec.In.Attempt == nil || rec.In.Attempt.Result == nil || rec.In.Attempt.Result.Outcome != events.Succeeded {
		return
	}
	res := rec.In.Attempt.Result
	b := Build{}
	if b.Commit, _ = res.Facts["commit"].(string); b.Commit == "" {
		return
	}
	b.Artifact, _ = res.Outputs["digest"].(string)
	if text, _ := res.Facts["committedAt"].(string); text != "" {
		if at, err := time.Parse(time.RFC3339, text); err == nil {
			b.At = at.UnixMilli()
		}
	}
	b.Repository = sourceOf(st, b.Artifact).Repository
	b.Depth, b.Graph = encodeGraph(b.Commit, res.Facts)
	if !slices.Contains(r.Builds, b) {
		r.Builds = append(r.Builds, b)
	}
}

// sourceOf returns the source of an artifact, as far as its run knows it.
func sourceOf(st *run.State, artifact string) record.Source {
	if s, ok := st.Built[events.ArtifactDigest(artifact)]; ok {
		return s
	}
	return st.Source
}
