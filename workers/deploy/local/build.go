package local

import (
	"cmp"
	"context"
	"debug/buildinfo"
	"errors"
	"net/http"
	"os"
	"os/exec"
	"time"
)

// buildID identifies the executable of a supervisor. The zero value stands for a release
// that does not report one, and is older than any other.
type buildID struct {
	Commit    string `json:"commit,omitempty"`    // "" if unknown, or if the source had uncommitted changes
	Committed int64  `json:"committed,omitempty"` // the commit time in Unix nanoseconds; 0 if unknown
	Modified  int64  `json:"modified"`            // the file's modification time in Unix nanoseconds
}

// readBuildID returns the build of a program.
func readBuildID(program string) (b buildID, err error) {
	path, err := exec.LookPath(program)
	if err != nil {
		return b, err
	}
	file, err := os.Stat(path)
	if err != nil {
		return b, err
	}
	b.Modified = max(1, file.ModTime().UnixNano()) // reproducible packages use the epoch
	info, err := buildinfo.ReadFile(path)
	if err != nil {
		return b, nil // a wrapper script
	}
	settings := map[string]string{}
	for _, s := range info.Settings {
		settings[s.Key] = s.Value
	}
	if at, err := time.Parse(time.RFC3339, settings["vcs.time"]); err == nil {
		b.Committed = at.UnixNano()
	}
	if settings["vcs.modified"] == "false" {
		b.Commit = settings["vcs.revision"]
	}
	return b, nil
}

// ownBuildID returns the build of this program. Call it at startup, because an upgrade
// replaces the file.
func ownBuildID() buildID {
	self, _ := os.Executable() // readBuildID fails if it is unknown
	b, _ := readBuildID(self)
	b.Modified = max(1, b.Modified)
	return b
}

// isNewerThan orders builds by commit time, or by the time of the file where that does
// not decide. No two builds are newer than each other, so two workers cannot take turns
// replacing a supervisor.
func (b buildID) isNewerThan(other buildID) bool {
	if b.Commit != "" && b.Commit == other.Commit {
		return false
	}
	return cmp.Or(cmp.Compare(cmp.Or(b.Committed, b.Modified), cmp.Or(other.Committed, other.Modified)), cmp.Compare(b.Modified, other.Modified)) > 0
}

// canHandOver reports whether a supervisor of this build supports a handover.
func (b buildID) canHandOver() bool { return b != buildID{} }

// build returns the build of the supervisor.
func (c *client) build(ctx context.Context) (b buildID, err error) {
	if err = c.call(ctx, http.MethodGet, "/v1/build", nil, &b); isNotFound(err) {
		return buildID{}, nil
	}
	return b, err
}

func isNotFound(err error) bool {
	r, ok := errors.AsType[*statusError](err)
	return ok && r.status == http.StatusNotFound
}

// hasOutdatedSupervisor reports whether this driver would start a newer supervisor than
// the one that is running in dir.
func (d *Driver) hasOutdatedSupervisor(dir string) bool {
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	c, _, err := connect(ctx, dir)
	if err != nil {
		return false
	}
	defer c.close()
	running, err := c.build(ctx)
	return err == nil && d.isNewerThan(running)
}

// isNewerThan reports whether the supervisors that d starts are newer than a build.
func (d *Driver) isNewerThan(running buildID) bool {
	if !running.canHandOver() {
		return true
	}
	command, err := d.command()
	if err != nil {
		return false
	}
	own, err := readBuildID(command[0])
	return err == nil && own.isNewerThan(running)
}
