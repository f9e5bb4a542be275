package docker

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// storeRuns holds the staged commits of run tasks, by container name.
const storeRuns = storeDir + "/runs"

// stagedCommit is a temporary copy of a commit's files, for a run task whose commit is
// not the one in the stack's directory. The copy is at the directory's own path under
// root, and links to the user's files, so that Compose resolves relative paths as it
// will in a deployment.
type stagedCommit struct {
	commit string
	root   string
	live   string   // the stack's directory
	files  manifest // of the commit
	// current has the files of the commits that are checked out in the stack's directory.
	current manifest
	// changedMounts maps a service to a path that it mounts and that the commit changes.
	changedMounts map[string]string
}

// selectRunFiles loads the Compose files of the version that the task runs, and selects
// the project. It never changes the files of a live stack. The result is nil unless the
// files had to be staged.
func (c stackRun) selectRunFiles(ctx context.Context, live serviceSet, service string, wasStopped bool) (*stagedCommit, error) {
	commit, err := c.runCommit(live)
	if err != nil {
		return nil, err
	}
	var staged *stagedCommit
	if commit != "" {
		projects, err := c.listProjects(ctx)
		if err != nil {
			return nil, err
		}
		if len(live) > 0 || projects[projects.findOwn(c.envScope)].adopted {
			staged, err = c.stageCommit(ctx, commit)
		} else { // dependencies that start now keep their mounts after the task
			c.commitFiles, err = c.checkOutCommit(ctx, commit, false, c.reporter)
		}
		if err != nil {
			return nil, err
		}
	}
	if err := c.loadModel(ctx); err != nil {
		return nil, err
	}
	if err := c.checkMountsAreLocal(); err != nil {
		return nil, err
	}
	if err := c.selectProject(ctx, wasStopped); err != nil || staged == nil {
		return nil, err
	}
	return staged, c.loadStagedModel(ctx, staged, service)
}

// runCommit returns the commit whose files the task runs with, or "" for the files that
// are in the stack's directory.
func (c stackRun) runCommit(live serviceSet) (string, error) {
	switch {
	case c.config.Repository == "":
		return "", nil
	case c.request.Artifact == "" && len(live) == 0:
		return "", driver.NothingLive(c.environment)
	case c.request.Artifact == "":
		return newestCommit(liveCommits(live)), nil
	}
	variables, missing := c.commitVariables(), ""
	os.Expand(c.config.Commit, func(name string) string {
		if _, ok := variables[name]; !ok {
			missing = name
		}
		return ""
	})
	if missing != "" {
		return "", &deploy.Failure{Code: "invalid_input", Message: fmt.Sprintf("environment %s takes its Compose files from the released commit, so a run task with an artifact needs that commit; set with.env.%s as in the deployment", c.environment, missing)}
	}
	return c.requestedCommit()
}

// stageCommit copies a commit's files for the attempt. It returns nil if the commit is
// the one in the stack's directory.
func (c stackRun) stageCommit(ctx context.Context, commit string) (_ *stagedCommit, err error) {
	defer func() { err = c.checkoutFailure(ctx, commit, err) }()
	dir, err := openStackDirectory(c.config.Directory, c.envScope)
	if err != nil {
		return nil, err
	}
	defer dir.close()
	if slices.Equal(dir.state.Commits, []string{commit}) {
		return nil, nil
	}
	s := &stagedCommit{commit: commit, live: filepath.Clean(c.config.Directory), current: manifest{}, changedMounts: map[string]string{}}
	if s.files, err = c.loadCommit(ctx, dir, commit, c.reporter); err != nil {
		return nil, err
	}
	for _, earlier := range dir.state.Commits {
		files, err := dir.readManifest(earlier)
		if err != nil {
			return nil, err
		}
		maps.Copy(s.current, files)
	}
	if err := os.MkdirAll(c.stagingDir(), 0o700); err != nil {
		return nil, err
	}
	if s.root, err = os.MkdirTemp(c.stagingDir(), ""); err != nil { // another worker may be preparing the same attempt
		return nil, err
	}
	copyDir := path.Join(storeRuns, c.containerName(), filepath.Base(s.root), filepath.ToSlash(s.live))
	if err := dir.createDirectory(copyDir); err != nil {
		return nil, err
	}
	for name, file := range s.files {
		if err := dir.restoreFile(path.Join(copyDir, name), file); err != nil {
			return nil, err
		}
	}
	c.reporter.Note(fmt.Sprintf("using a temporary copy of the files of commit %.12s", commit))
	s.root = realPath(s.root)
	return s, s.linkUserFiles(string(filepath.Separator))
}

func (c stackRun) stagingDir() string {
	return filepath.Join(c.config.Directory, storeRuns, c.containerName())
}

// removeStagedFiles removes the attempt's copy of a commit, if it has one.
func (c stackRun) removeStagedFiles() {
	if c.config.Repository == "" {
		return
	}
	if err := os.RemoveAll(c.stagingDir()); err != nil {
		c.reporter.Note("cannot remove temporary files: " + err.Error())
	}
}

// nameOf returns the name that a path on the host has in a commit. It starts with ".."
// if the path is outside the stack's directory.
func (s *stagedCommit) nameOf(hostPath string) string {
	name, _ := filepath.Rel(s.live, hostPath) // both paths are absolute
	return filepath.ToSlash(name)
}

// linkUserFiles adds a symlink to the copy for each file in dir that is in no commit,
// such as .env.
func (s *stagedCommit) linkUserFiles(dir string) error {
	entries, err := os.ReadDir(dir)
	if err != nil && !isMissing(err) && !errors.Is(err, fs.ErrPermission) {
		return err
	}
	staged, err := os.ReadDir(filepath.Join(s.root, dir))
	if err != nil {
		return err
	}
	for _, entry := range staged {
		if entry.IsDir() {
			if err := s.linkUserFiles(filepath.Join(dir, entry.Name())); err != nil {
				return err
			}
		}
	}
	for _, entry := range entries {
		file := filepath.Join(dir, entry.Name())
		if _, tracked := s.current[s.nameOf(file)]; tracked || s.nameOf(file) == storeDir {
			continue
		}
		if err := os.Symlink(file, filepath.Join(s.root, file)); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
	}
	return nil
}

// loadStagedModel replaces the live model with that of a staged commit. Mounts point to
// the stack's directory, where the data is, unless the commit changes their files.
func (c stackRun) loadStagedModel(ctx context.Context, s *stagedCommit, service string) error {
	liveNetworks := c.model.Networks
	c.config.Compose.paths = slices.Clone(c.config.Compose.paths)
	for i, file := range c.config.Compose.paths {
		c.config.Compose.paths[i] = filepath.Join(s.root, file)
	}
	if err := c.loadModel(ctx); err != nil {
		return err
	}
	for _, name := range slices.Sorted(maps.Keys(c.model.Networks)) {
		if live, ok := liveNetworks[name]; ok && !reflect.DeepEqual(live, c.model.Networks[name]) { // Compose would recreate it
			return s.needsDeployment("changes network %s, which the live stack uses", name)
		}
	}
	for name := range c.model.Services {
		for _, source := range c.model.mountSources(name) {
			live, isStaged := strings.CutPrefix(source, s.root)
			if !isStaged || !s.changes(live) {
				continue
			}
			s.changedMounts[name] = s.nameOf(live)
			if name != service {
				continue
			}
			if err := c.checkMountIsLocal(service); err != nil {
				return err
			}
			if own, err := s.findUserFile(live); err != nil {
				return err
			} else if own != "" {
				return s.needsDeployment("changes files in %s, which service %s mounts and which also contains %s from outside the repository", live, service, own)
			}
		}
	}
	text, err := json.Marshal(s.mountOverrides(c.model, service))
	if err != nil {
		return err
	}
	file := filepath.Join(s.root, "penstock-mounts.yaml")
	c.files = append(slices.Clip(c.files), file)
	return os.WriteFile(file, text, 0o600)
}

// needsDeployment returns the error for a commit that a task cannot use while another
// commit is live.
func (s *stagedCommit) needsDeployment(format string, args ...any) error {
	return &deploy.Failure{Code: "needs_deployment", Message: fmt.Sprintf("commit %.12s %s; the task cannot use these files without changing the live stack, so run it after the deployment", s.commit, fmt.Sprintf(format, args...))}
}

// changes reports whether checking out the commit would change a file at or under a path
// on the host.
func (s *stagedCommit) changes(hostPath string) bool {
	root, err := os.OpenRoot(s.live)
	if err != nil {
		return true
	}
	defer root.Close()
	mounted := []string{s.nameOf(hostPath)}
	if target, ok := strings.CutPrefix(realPath(filepath.Join(s.root, hostPath)), s.root); ok { // the path may be a symlink of the commit
		mounted = append(mounted, s.nameOf(target))
	}
	for _, name := range slices.AppendSeq(slices.Collect(maps.Keys(s.files)), maps.Keys(s.current)) {
		if slices.ContainsFunc(mounted, func(dir string) bool { return dir == "." || name == dir || strings.HasPrefix(name, dir+"/") }) {
			if found, _ := inspectFile(root, name); found != s.files[name] { // a missing file is the zero entry
				return true
			}
		}
	}
	return false
}

// findUserFile returns a file at or under a path on the host that is in no commit, or "".
func (s *stagedCommit) findUserFile(hostPath string) (found string, err error) {
	err = filepath.WalkDir(hostPath, func(file string, entry fs.DirEntry, err error) error {
		_, isCurrent := s.current[s.nameOf(file)]
		_, isStaged := s.files[s.nameOf(file)]
		if isMissing(err) || err == nil && (entry.IsDir() || isCurrent || isStaged) {
			return nil
		}
		found = file // an unreadable directory may contain data too
		return fs.SkipAll
	})
	return found, err
}

// mountOverrides returns a Compose file that points mounts back to the stack's
// directory. Only service mounts files of the copy, and read-only, because anything that
// it wrote there would be lost.
func (s *stagedCommit) mountOverrides(m composeModel, service string) map[string]any {
	services := map[string]any{}
	for name, model := range m.Services {
		mounts := []any{}
		for _, mount := range model.Volumes {
			if mount, ok := s.overrideMount(mount, name == service); ok {
				mounts = append(mounts, mount)
			}
		}
		services[name] = map[string]any{"volumes": mounts}
	}
	fileOverrides := func(entries map[string]struct{ File string }) map[string]any {
		overrides := map[string]any{}
		for name, entry := range entries {
			if live, ok := strings.CutPrefix(entry.File, s.root); ok && !s.changes(live) {
				overrides[name] = map[string]any{"file": live}
			}
		}
		return overrides
	}
	volumes := map[string]any{}
	for name, volume := range m.Volumes {
		device, _ := volume.Options["device"].(string)
		if live, ok := strings.CutPrefix(device, s.root); ok {
			options := maps.Clone(volume.Options)
			options["device"] = live
			volumes[name] = map[string]any{"driver_opts": options}
		}
	}
	return map[string]any{"services": services, "volumes": volumes, "configs": fileOverrides(m.Configs), "secrets": fileOverrides(m.Secrets)}
}

// overrideMount returns the replacement for a mount whose source is in the copy.
func (s *stagedCommit) overrideMount(mount any, mayUseCopy bool) (any, bool) {
	switch mount := mount.(type) {
	case string: // docker-compose 1 prints source:target:mode
		live, ok := strings.CutPrefix(mount, s.root)
		if parts := strings.Split(live, ":"); ok && len(parts) > 1 && mayUseCopy && s.changes(parts[0]) {
			return s.root + parts[0] + ":" + parts[1] + ":ro", true
		}
		return live, ok
	case map[string]any:
		source, _ := mount["source"].(string)
		live, ok := strings.CutPrefix(source, s.root)
		mount = maps.Clone(mount)
		if ok && mayUseCopy && s.changes(live) {
			mount["read_only"] = true
		} else {
			mount["source"] = live
		}
		return mount, ok
	}
	return nil, false
}
