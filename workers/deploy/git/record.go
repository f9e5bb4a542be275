package git

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/forgeapi"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// commitRecord describes the deployment that made a commit. It is stored in the
// commit's trailers.
type commitRecord struct {
	Commit       string // the commit ID; "" if no commit was needed
	Installation string
	Run, Task    string
	Fence        events.Fence
	Artifact     string            // the deployed artifact; "" for a rollback
	Version      driver.Version    // the artifacts that the commit sets, by location name
	Was, Now     map[string]string // the old and new values, by location name
	// Reverts is set if the attempt ended with no effect. It holds the ID of the
	// reverted commit, or revertsNothing if the attempt made no commit.
	Reverts string
}

const revertsNothing = "nothing"

// Keys of the commit trailers. trailerEnvironment is used to find an environment's
// commits.
const (
	trailerEnvironment = "Penstock-Environment"
	trailerRun         = "Penstock-Run"
	trailerTask        = forgeapi.TaskTrailer
	trailerArtifact    = "Penstock-Artifact"
	trailerWas         = "Penstock-Replaces"
	trailerNow         = "Penstock-Value"
	trailerReverts     = "Penstock-Reverts"

	// namedSuffix is appended to a trailer key for named artifacts. Such a trailer
	// appears once per artifact, with the value name=value.
	namedSuffix = "-Named"
	// absentSuffix is appended to a trailer key to name a location whose key is not in
	// the file. unnamedKey stands for the location without a name.
	absentSuffix = "-Absent"
	unnamedKey   = "."
)

// commitMessage returns the full commit message for a record.
func (x *change) commitMessage(m commitRecord) string {
	r, short := x.request, events.ShortArtifact
	var subject, body string
	version := x.version(r).String()
	switch {
	case m.Reverts == revertsNothing:
		subject, body = "Abandon a deployment to "+r.Environment, "The worker was lost before it changed anything. This empty commit prevents that worker from continuing."
	case m.Reverts != "":
		subject, body = "Revert "+version+" in "+r.Environment, "This reverts commit "+m.Reverts+"."
	case r.Undo != "" && len(x.version(r)) > 0:
		subject = "Roll back " + r.Environment + " to " + version
	case r.Undo != "":
		subject = "Roll back " + r.Environment + " from " + short(r.Undo)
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
		{trailerArtifact, m.Artifact}, {trailerWas, storedValue(m.Was[""])}, {trailerNow, storedValue(m.Now[""])}, {trailerReverts, m.Reverts}} {
		if t[1] != "" {
			lines = append(lines, t[0]+": "+t[1])
		}
	}
	lines = slices.Concat(lines, namedTrailers(trailerArtifact, m.Version), namedTrailers(trailerWas, m.Was), namedTrailers(trailerNow, m.Now))
	return strings.Join(lines, "\n")
}

// storedValue returns a value as a trailer holds it. Earlier releases ignore
// absentSuffix, so they restore a missing key as an empty one.
func storedValue(value string) string {
	if value == absent {
		return ""
	}
	return value
}

// namedTrailers returns the trailer lines for the named and the absent values.
func namedTrailers(trailer string, values map[string]string) (lines []string) {
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if name != "" {
			lines = append(lines, trailer+namedSuffix+": "+name+"="+storedValue(values[name]))
		}
		if values[name] == absent {
			lines = append(lines, trailer+absentSuffix+": "+cmp.Or(name, unnamedKey))
		}
	}
	return lines
}

// recordedArtifact returns the artifact of the newest deployment that set a value at a
// location, or "".
func recordedArtifact(marks []commitRecord, p place, value string) string {
	for _, m := range marks {
		if artifact := m.Version[p.name]; artifact != "" && m.Now[p.key()] == value {
			return artifact
		}
	}
	return ""
}

// parseRecord parses the trailers of a commit message.
func parseRecord(commit, message string) commitRecord {
	m, at := commitRecord{Commit: commit}, map[string]string{}
	named := map[string]map[string]string{trailerArtifact: {}, trailerWas: {}, trailerNow: {}}
	for line := range strings.SplitSeq(message, "\n") {
		if key, value, ok := strings.Cut(line, ": "); ok {
			at[key] = value
			if trailer, ok := strings.CutSuffix(key, namedSuffix); ok && named[trailer] != nil {
				name, value, _ := strings.Cut(value, "=")
				named[trailer][name] = value
			}
			if trailer, ok := strings.CutSuffix(key, absentSuffix); ok && named[trailer] != nil {
				named[trailer][strings.TrimPrefix(value, unnamedKey)] = absent
			}
		}
	}
	for trailer, values := range named {
		if (len(values) == 0 || trailer != trailerArtifact) && at[trailer] != "" {
			values[""] = at[trailer]
		}
	}
	m.Run, m.Artifact, m.Reverts = at[trailerRun], at[trailerArtifact], at[trailerReverts]
	m.Version, m.Was, m.Now = named[trailerArtifact], named[trailerWas], named[trailerNow]
	_, _ = fmt.Sscanf(at[trailerTask], "%s %d.%d %s", &m.Task, &m.Fence.Grant, &m.Fence.Version, &m.Installation) // the error is ignored because only commits by other authors lack these fields
	return m
}

// readRecords returns the records of this environment's commits since the given
// time, newest first.
func (x *change) readRecords(ctx context.Context, since time.Time) (list []commitRecord, err error) {
	commits, messages, err := x.branch.Messages(ctx, trailerEnvironment+": "+x.request.Environment, since)
	for i, commit := range commits {
		if m := parseRecord(commit, messages[i]); m.Installation == x.engine.Installation {
			list = append(list, m)
		}
	}
	return list, err
}
