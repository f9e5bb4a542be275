package docker

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/gitsrc"
)

// commitSource is the settings of a stack whose files come from a commit.
type commitSource struct {
	Repository string `json:"repository,omitempty"`
	Commit     string `json:"commit,omitempty"`    // may contain variables
	Directory  string `json:"directory,omitempty"` // where the files are checked out on the worker's host
}

// deployedCommit is a commit and the run that deployed its files.
type deployedCommit struct {
	Commit string `json:"commit"`
	Run    string `json:"run"`
}

// maxCommitHistory limits how many deployments in a row a run can undo with their files.
const maxCommitHistory = 10

// labelFiles is the digest of the commit's files that a service mounts. Compose
// recreates the service when it changes.
const labelFiles = "penstock.files"

var fullCommitPattern = regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})$`)

// resolveCommitSource validates the commit settings and makes the Compose paths
// absolute.
func (c *config) resolveCommitSource(with deploy.Settings) error {
	if c.Repository == "" || c.Commit == "" || !filepath.IsAbs(c.Directory) || len(c.Compose.paths) == 0 {
		return errors.New("to use the Compose file of a commit, set repository, commit, compose (its path in the repository) and directory (the absolute path on the worker's host to check out to)")
	}
	for i, path := range c.Compose.paths {
		if !filepath.IsLocal(path) {
			return fmt.Errorf("compose: %q is not a relative path inside the repository", path)
		}
		c.Compose.paths[i] = filepath.Join(c.Directory, path)
	}
	unused := maps.Clone(c.Settings.Over(with).Env)
	os.Expand(c.Commit, func(name string) string { delete(unused, name); return "" })
	if len(unused) > 0 {
		return fmt.Errorf("env: %s not used by commit; set the variables of containers in the Compose file", strings.Join(slices.Sorted(maps.Keys(unused)), ", "))
	}
	return nil
}

// commitVariables returns the variables that the commit setting can use.
func (c *stackDeployment) commitVariables() map[string]string {
	variables := c.request.Environ()
	maps.Copy(variables, c.effectiveSettings(c.request).Env)
	if once := c.request.Once; once != nil {
		maps.Copy(variables, once.Env)
	}
	return variables
}

// requestedCommit returns the commit that the target and the task's variables name.
func (c *stackDeployment) requestedCommit() (string, error) {
	commit, err := driver.Expand(c.config.Commit, c.commitVariables())
	if err == nil && !fullCommitPattern.MatchString(commit) {
		err = invalidTargetf("commit: %q is not a full commit hash, which a rollback needs to find the same files; use the commit that the build returned", commit)
	}
	return commit, err
}

// liveCommits returns the commit of the live services, followed by those that it
// replaced.
func liveCommits(live serviceSet) []deployedCommit {
	return recordFromLabels(live.newestLabels()).plan.Commits
}

// newestCommit returns the first commit of a history, or "".
func newestCommit(history []deployedCommit) string {
	if len(history) == 0 {
		return ""
	}
	return history[0].Commit
}

// selectCommit checks out the files that the attempt deploys. An undo has the settings
// of the deployment that it undoes, so it takes the earlier commit from the live
// containers.
func (c *stackDeployment) selectCommit(ctx context.Context) error {
	if c.config.Repository == "" {
		return nil
	}
	live, err := c.liveServices(ctx)
	if err != nil {
		return err
	}
	r, history := c.request, liveCommits(live)
	commit, err := c.requestedCommit()
	requested := deployedCommit{commit, r.Run}
	switch {
	case r.Undo == "" && err != nil:
		return err
	case r.Undo == "":
		history = slices.Concat([]deployedCommit{requested}, history[:min(len(history), maxCommitHistory)])
	case len(history) > 0 && history[0].Run == r.Run && (err != nil || history[0] == requested):
		history = history[1:]
	}
	c.commits = history
	c.commitFiles, err = c.checkOutCommit(ctx, newestCommit(history), r.Undo != "" || r.Redeploy != "", c.reporter)
	return err
}

// checkOutCommit puts the files of a commit into the stack's directory and returns them.
// For "", a version that was deployed without a commit, it keeps the current files.
func (s *composeStack) checkOutCommit(ctx context.Context, commit string, keepEdits bool, to deploy.Reporter) (files manifest, err error) {
	if commit == "" {
		return nil, nil
	}
	defer func() { err = s.checkoutFailure(ctx, commit, err) }()
	dir, err := openStackDirectory(s.config.Directory, s.envScope)
	if err != nil {
		return nil, err
	}
	defer dir.close()
	if files, err = s.loadCommit(ctx, dir, commit, to); err != nil {
		return nil, err
	}
	to.Note(fmt.Sprintf("checking out commit %.12s in %s", commit, s.config.Directory))
	return files, dir.checkOut(commit, files, keepEdits)
}

// checkoutFailure gives an error the code checkout_failed, unless it has a code.
func (s *composeStack) checkoutFailure(ctx context.Context, commit string, err error) error {
	_, isFailure := errors.AsType[*deploy.Failure](err)
	_, isTaskError := errors.AsType[*events.TaskError](err)
	if err == nil || isFailure || isTaskError || ctx.Err() != nil {
		return err
	}
	return &deploy.Failure{Code: "checkout_failed", Message: fmt.Sprintf("cannot check out commit %.12s in %s: %v", commit, s.config.Directory, err)}
}

// loadCommit returns the files of a commit, and fetches them if they are not stored.
func (s *composeStack) loadCommit(ctx context.Context, dir *stackDirectory, commit string, to deploy.Reporter) (manifest, error) {
	files, err := dir.readManifest(commit)
	if errors.Is(err, fs.ErrNotExist) {
		to.Progress(fmt.Sprintf("fetching the Compose files of commit %.12s", commit))
		files, err = fetchCommit(ctx, dir, s.config.Repository, commit)
	}
	if err != nil {
		return nil, err
	}
	main, err := filepath.Rel(s.config.Directory, s.config.Compose.mainFile())
	if _, ok := files[filepath.ToSlash(main)]; err != nil || !ok {
		return nil, invalidTargetf("commit %.12s has no file %s; set compose to the path of the Compose file in the repository", commit, main)
	}
	return files, nil
}

func fetchCommit(ctx context.Context, dir *stackDirectory, repository, commit string) (manifest, error) {
	temp, err := os.MkdirTemp("", "penstock-compose-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(temp)
	checkout, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: repository, Commit: commit, Dir: filepath.Join(temp, "source")})
	if err != nil {
		return nil, err
	}
	return dir.storeCommit(commit, checkout.Dir)
}

// restorePreviousCommit checks out and loads the files that were live before the
// attempt.
func (c *stackDeployment) restorePreviousCommit(ctx context.Context) (err error) {
	commit := newestCommit(liveCommits(c.previous))
	if c.config.Repository == "" || commit == "" {
		return nil
	}
	if err := c.checkFence(ctx, c.record.fence); err != nil {
		return err
	}
	if c.commitFiles, err = c.checkOutCommit(ctx, commit, true, c.reporter); err != nil {
		return err
	}
	return c.loadModel(ctx)
}

// restoreLiveFiles checks out the commit of the live containers after an attempt that
// left them in place, because a container that restarts reads the files again.
func (s *composeStack) restoreLiveFiles(ctx context.Context, r deploy.Request, result events.Result, to deploy.Reporter) {
	if s.config.Repository == "" || result.Facts[deploy.FactUndone] != true {
		return
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), deploy.UndoTime)
	defer cancel()
	live, err := s.liveServices(ctx)
	if err == nil {
		err = s.checkFence(ctx, r.Fence)
	}
	if err == nil {
		_, err = s.checkOutCommit(ctx, newestCommit(liveCommits(live)), true, to)
	}
	if err != nil && !errors.Is(err, errStale) {
		to.Note("cannot restore the files of the live version: " + err.Error())
	}
}

// mountedFilesDigest returns a digest of the commit's files that a service mounts, or ""
// if it mounts none.
func (c *stackDeployment) mountedFilesDigest(service string) string {
	sum, found, names := sha256.New(), false, slices.Sorted(maps.Keys(c.commitFiles))
	for _, source := range c.model.mountSources(service) {
		mounted, err := filepath.Rel(realPath(c.config.Directory), realPath(source))
		if err != nil {
			continue
		}
		mounted = filepath.ToSlash(mounted)
		for _, name := range names {
			if mounted == "." || name == mounted || strings.HasPrefix(name, mounted+"/") {
				fmt.Fprintf(sum, "%q %s %d\n", name, c.commitFiles[name].Digest, c.commitFiles[name].Mode)
				found = true
			}
		}
	}
	if !found {
		return ""
	}
	return fmt.Sprintf("%x", sum.Sum(nil)[:16])
}

func realPath(path string) string {
	if resolved, err := filepath.EvalSymlinks(path); err == nil {
		return resolved
	}
	return path
}

// checkMountsAreLocal returns an error if a service on a remote Docker host mounts files
// of the commit. Docker would mount an empty directory instead.
func (c *stackDeployment) checkMountsAreLocal() error {
	for _, service := range slices.Sorted(maps.Keys(c.model.Services)) {
		if err := c.checkMountIsLocal(service); err != nil && c.mountedFilesDigest(service) != "" {
			return err
		}
	}
	return nil
}

// checkMountIsLocal is like checkMountsAreLocal, for a service that is known to mount
// files of the commit.
func (c *stackDeployment) checkMountIsLocal(service string) error {
	if host := c.endpoint.hostname(); host != loopback && host != "localhost" && host != "::1" {
		return invalidTargetf("service %s mounts files of the commit, which are on the worker's host and not on %s; run the worker on the Docker host, or put the files in the image", service, host)
	}
	return nil
}

// mountSources returns the host paths of a service's bind mounts, configs and secrets.
func (m composeModel) mountSources(service string) (paths []string) {
	source := func(entry any) string {
		text, _ := entry.(string)
		if long, ok := entry.(map[string]any); ok {
			text, _ = long["source"].(string)
		}
		return text
	}
	s := m.Services[service]
	for _, mount := range s.Volumes {
		path := source(mount)
		if _, isShort := mount.(string); isShort {
			path, _, _ = strings.Cut(path, ":")
		}
		paths = append(paths, path)
	}
	for _, entry := range s.Configs {
		paths = append(paths, m.Configs[source(entry)].File)
	}
	for _, entry := range s.Secrets {
		paths = append(paths, m.Secrets[source(entry)].File)
	}
	return slices.DeleteFunc(paths, func(path string) bool { return !filepath.IsAbs(path) })
}
