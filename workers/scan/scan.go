// Package scan is the worker of kind "scan". It looks for vulnerabilities, secrets and
// denied licenses, and reports the findings by severity. It applies no policy: the
// task succeeds when every tool completes, and a gate evaluates the counts. Anything
// that could not be scanned is never reported as clean; it either fails the task or
// becomes a finding.
//
// Inputs: artifact (a digest, or an image with its digest; trivy and grype scan the
// whole image, other tools only the program that it runs), repository and commit
// (either an artifact or a repository is required), and:
//
//   - tools: builtin, gitleaks, trivy, grype, osv-scanner, govulncheck; auto
//     selects builtin and every tool installed on this worker. Default:
//     builtin, or none if sarif is set.
//   - sarif: path in the checkout of a SARIF report from any other tool.
//   - database: directory of OSV files, absolute or in the checkout, for builtin
//     (and for govulncheck, if it has that tool's index).
//   - licences: denied SPDX identifiers, for builtin.
//   - config: tools that may load configuration from the checkout, such as
//     .gitleaks.toml, .trivyignore or osv-scanner.toml. By default none do, so
//     that a change cannot control how it is scanned. Inline comments that allow
//     a single line, which gitleaks and builtin support, always apply.
//
// The builtin check needs no installed tools and no network. It reads the modules,
// their versions and the Go version from the binary (or, without an artifact, from the
// checkout's go.mod files) and matches them against the database by module, not by
// function. It also compares the binary's commit with the requested one, and searches
// the checkout's text files for a few unmistakable secret formats. The Go version of a
// go.mod is its toolchain line, or else the minimum that its go line allows.
//
// A report is accepted only if its tool completed. A report with no results array or
// with an error notification fails the task with the tool's reason.
//
// Outputs: critical, high, medium, low and total (exact counts), findings (most severe
// first, at most 200 in 46 KiB, each with tool, rule, severity, title, location,
// package, version, fixed, fingerprint), tools (those that ran), report (the digest of
// a SARIF report with all findings), checked (whether the packages were looked up in a
// vulnerability database), unchecked (why not, unless no tool was meant to).
//
// Severities: a score (security-severity, CVSS) of at least 9.0 is critical, 7.0 high,
// 4.0 medium, and anything lower is low. An advisory gets the highest of its ratings.
// Without a score, SARIF's error is high, warning is medium, and note is low. Unrated
// findings from gitleaks, trivy, grype or osv-scanner, and unrated advisories, are
// high.
package scan

import (
	"context"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/internal/registry"
)

// Options configures the handler. The zero value is ready to use.
type Options struct {
	// Database is the folder of OSV files for tasks that name none. Default:
	// the environment variable PENSTOCK_OSV_DATABASE.
	Database string
	// Offline runs the tools with the flags that disable network access. The
	// environment variable PENSTOCK_SCAN_OFFLINE=1 does the same.
	Offline bool
	// ModuleCache is the directory of module sources, used to find their licenses.
	// Default: the go command's module cache.
	ModuleCache string
}

type handler struct{ opts Options }

// New returns the handler of kind "scan".
func New(opts Options) workers.Handler {
	if opts.Database == "" {
		opts.Database = os.Getenv("PENSTOCK_OSV_DATABASE")
	}
	if opts.ModuleCache == "" {
		opts.ModuleCache = moduleCache()
	}
	opts.Offline = opts.Offline || os.Getenv("PENSTOCK_SCAN_OFFLINE") == "1"
	return &handler{opts}
}

// scanTarget holds the local paths of what is scanned.
type scanTarget struct {
	artifact string // path of the artifact, or of an image's executable; may be empty
	image    string // path of the whole image, or empty
	checkout string // path, or empty
	commit   string // full hash if there is a checkout
	database string // absolute path, or empty
	offline  bool
}

// Do runs a scan task.
func (h *handler) Do(ctx context.Context, job *workers.Job) events.Result {
	var in inputs
	err := kind.Read(job, &in)
	if err == nil {
		err = in.validate()
	}
	var out map[string]any
	if err == nil {
		out, err = h.scan(ctx, job, in)
	}
	if err != nil {
		return kind.Failed(ctx, err, "scan_failed")
	}
	return events.Result{Outcome: events.Succeeded, Outputs: out}
}

func (h *handler) scan(ctx context.Context, job *workers.Job, in inputs) (map[string]any, error) {
	s, err := h.fetch(ctx, job, in)
	if err != nil {
		return nil, err
	}
	tools, err := in.selectTools(s)
	if err != nil {
		return nil, err
	}
	var fs []finding
	var covered coverage
	for _, name := range tools {
		job.Progress("scanning with " + name)
		found, err := h.runTool(ctx, job, in, s, name, tools, &covered)
		if err != nil {
			return nil, err
		}
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		fmt.Fprintf(job.Note, "%s: %d findings\n", name, len(found))
		if slices.ContainsFunc(found, func(f finding) bool { return strings.ContainsRune(f.Title+f.Location.Path, utf8.RuneError) }) {
			fmt.Fprintf(job.Note, "%s: the report is not valid UTF-8; invalid characters are shown as %c\n", name, utf8.RuneError)
		}
		fs = append(fs, found...)
	}
	fs = normalizeFindings(fs)
	out, err := buildOutputs(fs)
	if err != nil {
		return nil, err
	}
	checked, reason, err := covered.result(s)
	if err != nil {
		return nil, err
	}
	out["tools"], out["checked"] = tools, checked
	if reason != "" {
		out["unchecked"] = reason
	}
	out["report"], err = storeReport(ctx, job, tools, fs)
	return out, err
}

func storeReport(ctx context.Context, job *workers.Job, tools []string, fs []finding) (digest string, err error) {
	f, err := os.Create(filepath.Join(job.Dir, "scan.sarif"))
	if err != nil {
		return "", err
	}
	defer f.Close()
	if err := writeReport(f, tools, fs); err != nil {
		return "", err
	}
	if _, err := f.Seek(0, io.SeekStart); err != nil {
		return "", err
	}
	if digest, _, err = job.Artifacts.Put(ctx, "scan.sarif", f); err != nil {
		return "", fmt.Errorf("cannot store the report: %w", err)
	}
	return digest, nil
}

// fetch downloads the artifact, clones the repository and resolves the database path.
func (h *handler) fetch(ctx context.Context, job *workers.Job, in inputs) (scanTarget, error) {
	s := scanTarget{commit: fullCommitOrEmpty(in.Commit), offline: h.opts.Offline}
	if in.Repository != "" {
		c, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: in.Repository, Commit: in.Commit,
			Dir: filepath.Join(job.Dir, "source", "checkout"), Note: job.Note}) // gitleaks scans the parent directory, so the checkout must be alone in it
		if err != nil {
			return s, err
		}
		s.checkout, s.commit = c.Dir, c.Commit
	}
	if events.ArtifactDigest(in.Artifact) != in.Artifact {
		image, err := registry.Parse(in.Artifact)
		if err != nil {
			return s, err
		}
		s.artifact, s.image = filepath.Join(job.Dir, "program"), filepath.Join(job.Dir, "image.tar")
		if err := registry.Save(ctx, image, s.image, s.artifact); err != nil {
			return s, err
		}
	} else if in.Artifact != "" {
		path, err := fetchArtifact(ctx, job, in.Artifact)
		if err != nil {
			return s, err
		}
		s.artifact = path
	}
	var err error
	s.database, err = h.databasePath(in, s.checkout)
	return s, err
}

// fullCommitOrEmpty returns name if it is long enough to be a full commit hash rather
// than a tag, and "" otherwise.
func fullCommitOrEmpty(name string) string {
	if len(name) < 40 {
		return ""
	}
	return name
}

func fetchArtifact(ctx context.Context, job *workers.Job, digest string) (string, error) {
	dir := filepath.Join(job.Dir, "artifact")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return "", err
	}
	f, err := os.OpenFile(filepath.Join(dir, "artifact"), os.O_CREATE|os.O_EXCL|os.O_WRONLY, 0o600)
	if err != nil {
		return "", err
	}
	defer f.Close()
	if err := job.Artifacts.Get(ctx, digest, f); err != nil {
		if ctx.Err() != nil {
			return "", err
		}
		return "", taskError("artifact_missing", fmt.Sprintf("cannot fetch artifact %s: %v", digest, err))
	}
	return f.Name(), f.Close()
}

func (h *handler) databasePath(in inputs, checkout string) (string, error) {
	name := firstNonBlank(in.Database, h.opts.Database)
	switch {
	case name == "":
		return "", nil
	case filepath.IsAbs(name):
		return name, nil
	case in.Database == "": // the path came from Options, so it is relative to the worker's working directory
		return filepath.Abs(name)
	case checkout == "":
		return "", taskError("database_unreadable", fmt.Sprintf("vulnerability database %q is a relative path, but there is no checkout; "+
			"set repository and commit, or use an absolute path", sanitizeLine(name)))
	}
	path, err := resolveWithin(checkout, name)
	if err != nil {
		return "", taskError("database_unreadable", "the vulnerability database "+err.Error())
	}
	return path, nil
}

// selectTools returns the tools to run, sorted and without duplicates.
func (in inputs) selectTools(s scanTarget) ([]string, error) {
	var tools []string
	for _, name := range in.Tools {
		if name != "auto" {
			tools = append(tools, name)
			continue
		}
		tools = append(tools, builtin)
		for name, a := range adapters {
			if _, err := exec.LookPath(name); err == nil && a.unsuitableReason(s) == "" {
				tools = append(tools, name)
			}
		}
	}
	if len(tools) == 0 && in.Sarif == "" {
		tools = []string{builtin}
	}
	if in.Sarif != "" {
		tools = append(tools, anySARIF.name)
	}
	slices.Sort(tools)
	tools = slices.Compact(tools)
	for _, name := range tools {
		if why := adapters[name].unsuitableReason(s); why != "" && name != builtin && name != anySARIF.name {
			return nil, taskError("tool_unsuitable", fmt.Sprintf("%s %s; alternatively, remove it from tools", name, why))
		}
	}
	return tools, nil
}

// runTool runs one tool on every part of s that it can scan.
func (h *handler) runTool(ctx context.Context, job *workers.Job, in inputs, s scanTarget, name string, tools []string, covered *coverage) ([]finding, error) {
	switch name {
	case builtin:
		return h.checkBuiltin(job, in, s, tools, covered)
	case anySARIF.name:
		path, err := resolveWithin(s.checkout, in.Sarif)
		if err != nil {
			return nil, taskError("report_unreadable", "the report "+err.Error())
		}
		fs, err := readReportFile(path, anySARIF, s.checkout)
		if err != nil {
			return nil, taskError("report_unreadable", fmt.Sprintf("%s: %v", in.Sarif, err))
		}
		return fs, nil
	}
	a, c := adapters[name], invocation{database: s.database, offline: s.offline}
	ownSettings := slices.Contains(in.Config, name)
	var all []finding
	if a.scansSource(s) {
		c.target = s.checkout
		fs, err := a.run(ctx, job, c, false, ownSettings)
		if err != nil {
			return nil, err
		}
		all = append(all, fs...)
	}
	if a.scansArtifact(s) {
		c.target = s.artifact
		if s.image != "" && a.multiEcosystem { // the tool can scan a whole image
			c.target, c.image = s.image, true
		}
		fs, err := a.run(ctx, job, c, true, ownSettings)
		if err != nil {
			return nil, err
		}
		for i := range fs {
			fs[i].Location = findingLocation{Path: artifactLocation}
		}
		all = append(all, fs...)
	}
	covered.addTool(a, s, all)
	return all, nil
}
