package git

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// mark is what a commit says of the deployment that made it.
type mark struct {
	Commit       string // its name; "" where none was needed
	Installation string
	Run, Task    string
	Fence        events.Fence
	Artifact     string            // that a deployment brings; "" for an undo
	Version      driver.Version    // the artifacts that it sets, by the name of their place
	Was, Now     map[string]string // the values before and since, likewise
	// Reverts says that the attempt is over without an effect: it is the commit that
	// is taken back, or nothing if there was none.
	Reverts string
}

const nothing = "nothing"

// trailers of a commit. The first one is how commits of an environment are found.
const (
	trailerEnvironment = "Penstock-Environment"
	trailerRun         = "Penstock-Run"
	trailerTask        = "Penstock-Task"
	trailerArtifact    = "Penstock-Artifact"
	trailerWas         = "Penstock-Replaces"
	trailerNow         = "Penstock-Value"
	trailerReverts     = "Penstock-Reverts"

	// namedSuffix turns a trailer into one that is repeated with name=value.
	namedSuffix = "-Named"
)

// message is the whole message of the commit.
func (x *change) message(m mark) string {
	r, short := x.request, events.ShortArtifact
	var subject, body string
	version := x.version(r).String()
	switch {
	case m.Reverts == nothing:
		subject, body = "Give up a deployment to "+r.Environment, "Its worker was lost before it had changed anything. This commit is empty: it keeps that worker from going on."
	case m.Reverts != "":
		subject, body = "Take "+version+" back from "+r.Environment, "This reverts commit "+m.Reverts+"."
	case r.Undo != "" && len(x.version(r)) > 0:
		subject = "Roll " + r.Environment + " back to " + version
	case r.Undo != "":
		subject = "Roll " + r.Environment + " back from " + short(r.Undo)
	default:
		subject = "Deploy " + version + " to " + r.Environment
	}
	lines := []string{subject, ""}
	if body != "" {
		lines = append(lines, body, "")
	}
	if x.engine.HTTP != "" {
		lines = append(lines, strings.TrimSuffix(x.engine.HTTP, "/")+"/runs/"+url.PathEscape(m.Run), "")
	}
	for _, t := range [][2]string{{trailerEnvironment, r.Environment}, {trailerRun, m.Run}, {trailerTask, fmt.Sprintf("%s %d.%d %s", m.Task, m.Fence.Grant, m.Fence.Version, m.Installation)},
		{trailerArtifact, m.Artifact}, {trailerWas, m.Was[""]}, {trailerNow, m.Now[""]}, {trailerReverts, m.Reverts}} {
		if t[1] != "" {
			lines = append(lines, t[0]+": "+t[1])
		}
	}
	lines = slices.Concat(lines, namedTrailers(trailerArtifact, m.Version), namedTrailers(trailerWas, m.Was), namedTrailers(trailerNow, m.Now))
	return strings.Join(lines, "\n")
}

// namedTrailers returns one trailer for each value that has a name.
func namedTrailers(trailer string, values map[string]string) (lines []string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if name != "" {
			lines = append(lines, trailer+namedSuffix+": "+name+"="+values[name])
		}
	}
	return lines
}

// recorded returns the artifact that the newest deployment of a value at a place had, or "".
func recorded(marks []mark, p place, value string) string {
	for _, m := range marks {
		if artifact := m.Version[p.name]; artifact != "" && m.Now[p.name] == value {
			return artifact
		}
	}
	return ""
}

// parseMark reads the trailers of a message.
func parseMark(commit, message string) mark {
	m, at := mark{Commit: commit}, map[string]string{}
	named := map[string]map[string]string{trailerArtifact: {}, trailerWas: {}, trailerNow: {}}
	for line := range strings.SplitSeq(message, "\n") {
		if key, value, ok := strings.Cut(line, ": "); ok {
			at[key] = value
			if trailer, ok := strings.CutSuffix(key, namedSuffix); ok && named[trailer] != nil {
				name, value, _ := strings.Cut(value, "=")
				named[trailer][name] = value
			}
		}
	}
	for trailer, values := range named {
		if len(values) == 0 && at[trailer] != "" {
			values[""] = at[trailer]
		}
	}
	m.Run, m.Artifact, m.Reverts = at[trailerRun], at[trailerArtifact], at[trailerReverts]
	m.Version, m.Was, m.Now = named[trailerArtifact], named[trailerWas], named[trailerNow]
	_, _ = fmt.Sscanf(at[trailerTask], "%s %d.%d %s", &m.Task, &m.Fence.Grant, &m.Fence.Version, &m.Installation) // what is missing is no mark of ours
	return m
}

// marks gives those of this environment since a time, the newest first.
func (x *change) marks(ctx context.Context, since time.Time) (list []mark, err error) {
	commits, messages, err := x.branch.Messages(ctx, trailerEnvironment+": "+x.request.Environment, since)
	for i, commit := range commits {
		if m := parseMark(commit, messages[i]); m.Installation == x.engine.Installation {
			list = append(list, m)
		}
	}
	return list, err
}
