package scan

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/proc"
)

// adapter describes a scanning tool: how to invoke it, where it writes its report,
// which exit codes mean that it ran, and how it rates severity.
type adapter struct {
	name string
	// source and artifact return the arguments to scan a directory and a file. Each is
	// nil if the tool cannot do that. If the arguments do not name the report path, the
	// report is read from standard output.
	source, artifact     func(c invocation) []string
	env                  []string // environment variables to set in addition to proc.Env
	offlineEnv           []string // environment variables to add when the worker is offline
	multiEcosystem       bool     // supports the packages of most languages
	onlyGo               bool     // the source must be a Go module
	needsNetwork         bool     // the tool needs the network unless the local database has an index that it can read
	okExitCodes          []int    // exit codes of a completed scan
	emptyExitCodes       []int    // exit codes that mean "nothing to scan", with no report
	defaultSeverity      severity // severity of findings that the tool does not rate; if zero, the SARIF level is used
	messageIsTitle       bool     // the result's message is more informative than the rule's name
	unstableFingerprints []string // partial fingerprints that differ between identical scans
}

// invocation holds the parameters of one run of a tool.
type invocation struct {
	target   string // absolute path to scan
	image    bool   // target is an image in the format of docker save
	report   string // absolute path of the report
	database string // absolute path of the OSV directory, or empty
	offline  bool
	// emptyConfig is an empty file in an empty directory, passed to tools that would
	// otherwise load configuration from the scan target. It is "" if the tool may load
	// that configuration.
	emptyConfig string
}

// anySARIF is the adapter for externally generated reports.
var anySARIF = adapter{name: "sarif"}

// forDriver returns the adapter for a SARIF run by the named tool. An external report
// from a known tool is treated as if the tool had run here.
func (a adapter) forDriver(driver string) adapter {
	if a.name != anySARIF.name {
		return a
	}
	if known, ok := adapters[strings.ToLower(driver)]; ok {
		a = known
	}
	a.name = firstNonBlank(sanitizeLine(driver), anySARIF.name)
	return a
}

// adapters maps tool names to adapters. Tools that have the option are told to exit
// with 0 even with findings, which are read from the report.
var adapters = map[string]adapter{
	"gitleaks": {
		source: func(c invocation) []string {
			if c.emptyConfig != "" { // scan the parent directory, because gitleaks always loads configuration from the root of its target
				c.target = filepath.Dir(c.target)
			}
			return []string{"gitleaks", "dir", "--no-banner", "--no-color", "--redact", "--exit-code", "0",
				"--report-format", "sarif", "--report-path", c.report, c.target}
		},
		okExitCodes: []int{0}, defaultSeverity: high, messageIsTitle: true,
		unstableFingerprints: []string{"commitSha", "email", "author", "date", "commitMessage"},
	},
	"trivy": {
		source:   func(c invocation) []string { return trivyArgs("fs", c) },
		artifact: func(c invocation) []string { return trivyArgs("rootfs", c) },
		// Use environment variables, because older versions of trivy reject unknown flags.
		offlineEnv:  []string{"TRIVY_SKIP_VERSION_CHECK=true", "TRIVY_DISABLE_TELEMETRY=true"},
		okExitCodes: []int{0}, defaultSeverity: high, multiEcosystem: true,
	},
	"grype": {
		source:      func(c invocation) []string { return grypeArgs("dir:", c) },
		artifact:    func(c invocation) []string { return grypeArgs("file:", c) },
		env:         []string{"GRYPE_CHECK_FOR_APP_UPDATE=false", "GRYPE_DB_CACHE_DIR"},
		offlineEnv:  []string{"GRYPE_DB_AUTO_UPDATE=false", "GRYPE_DB_VALIDATE_AGE=false"},
		okExitCodes: []int{0}, defaultSeverity: high, multiEcosystem: true,
	},
	"osv-scanner": {
		source: func(c invocation) []string {
			args := []string{"osv-scanner", "scan", "--format", "sarif", "--recursive"}
			if c.offline {
				args = append(args, "--offline")
			}
			if c.emptyConfig != "" {
				args = append(args, "--config", c.emptyConfig, "--no-ignore")
			}
			return append(args, c.target)
		},
		env:         []string{"OSV_SCANNER_LOCAL_DB_CACHE_DIRECTORY"},
		okExitCodes: []int{0, 1}, emptyExitCodes: []int{128}, defaultSeverity: high, multiEcosystem: true, messageIsTitle: true,
	},
	"govulncheck": {
		source:   func(c invocation) []string { return append(govulncheckArgs(c), "-C", c.target, "./...") },
		artifact: func(c invocation) []string { return append(govulncheckArgs(c), "-mode", "binary", c.target) },
		onlyGo:   true, needsNetwork: true,
		okExitCodes: []int{0, 3}, messageIsTitle: true,
	},
}

func init() {
	for name, a := range adapters {
		a.name = name
		adapters[name] = a
	}
}

func trivyArgs(mode string, c invocation) []string {
	if c.image {
		mode, c.target = "image", "--input="+c.target
	}
	args := []string{"trivy", mode, "--quiet", "--format", "sarif", "--output", c.report, "--scanners", "vuln,secret", "--exit-code", "0"}
	if c.offline {
		args = append(args, "--offline-scan", "--skip-db-update", "--skip-java-db-update")
	}
	return append(args, c.target)
}

func grypeArgs(scheme string, c invocation) []string {
	if c.image {
		scheme = "docker-archive:"
	}
	return []string{"grype", scheme + c.target, "--quiet", "--output", "sarif", "--file", c.report}
}

// govulncheckArgs returns the common govulncheck arguments. The tool reads the OSV
// directory directly if it has a Go vulnerability database index.
func govulncheckArgs(c invocation) []string {
	args := []string{"govulncheck", "-format", "sarif"}
	if hasVulnDBIndex(c.database) {
		args = append(args, "-db", "file://"+filepath.ToSlash(c.database))
	}
	return args
}

func hasVulnDBIndex(database string) bool {
	return database != "" && exists(filepath.Join(database, "index", "db.json"))
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func (a adapter) scansSource(s scanTarget) bool {
	return a.source != nil && s.checkout != "" && (!a.onlyGo || exists(filepath.Join(s.checkout, "go.mod")))
}

func (a adapter) scansArtifact(s scanTarget) bool { return a.artifact != nil && s.artifact != "" }

// unsuitableReason returns why the tool cannot scan s, or "" if it can.
func (a adapter) unsuitableReason(s scanTarget) string {
	switch {
	case a.scansSource(s) || a.scansArtifact(s):
		if a.needsNetwork && s.offline && !hasVulnDBIndex(s.database) {
			return "needs network access, which is disabled on this worker, or a database with the vuln.go.dev index"
		}
		return ""
	case s.checkout != "":
		return "scans only Go modules, and the checkout has no go.mod at its root"
	}
	return "cannot scan an artifact; also set repository and commit"
}

// taskError returns the error for a scan that produced no reliable findings.
func taskError(code, text string) error {
	return &events.TaskError{Code: code, Message: text, Retryable: code == "tool_failed"}
}

// maxReportSize is the maximum size of a report, in bytes.
const maxReportSize = 256 << 20

// run runs the tool on c.target and reads its report. Unless ownSettings is set, the
// tool runs in an empty directory, because most tools load configuration from the
// working directory and the author of a change must not control how it is scanned.
func (a adapter) run(ctx context.Context, job *workers.Job, c invocation, isArtifact, ownSettings bool) ([]finding, error) {
	arguments, root := a.source, c.target
	if isArtifact {
		arguments, root = a.artifact, filepath.Dir(c.target)
	}
	dir := root
	if !ownSettings {
		var err error
		if dir, err = os.MkdirTemp(job.Dir, a.name+"-"); err != nil {
			return nil, err
		}
		c.emptyConfig = filepath.Join(dir, "none")
		if err := os.WriteFile(c.emptyConfig, nil, 0o600); err != nil {
			return nil, err
		}
	}
	c.report = filepath.Join(job.Dir, "report-"+a.name+".sarif")
	if err := os.Remove(c.report); err != nil && !errors.Is(err, os.ErrNotExist) {
		return nil, err
	}
	env, err := job.Environ(ctx, nil)
	if err != nil {
		return nil, err
	}
	env = append(env, a.env...)
	if c.offline {
		env = append(env, a.offlineEnv...)
	}
	args := arguments(c)
	fmt.Fprintf(job.Note, "scanning with %q\n", args)
	code, tail, err := a.runCommand(ctx, job, proc.Command{Args: args, Dir: dir, Env: proc.Env(env...)}, c.report)
	if err != nil {
		return nil, err
	}
	if slices.Contains(a.emptyExitCodes, code) { // report a finding, so that an empty scan is not mistaken for a clean one
		return []finding{{Tool: a.name, Rule: nothingScannedRule, Severity: low,
			Title: a.name + " found no supported packages to check"}}, nil
	}
	if !slices.Contains(a.okExitCodes, code) {
		return nil, taskError("tool_failed", fmt.Sprintf("%s failed with exit code %d: %s", a.name, code, sanitizeLine(firstNonBlank(tail, "no output"))))
	}
	fs, err := readReportFile(c.report, a, root)
	if err != nil {
		return nil, taskError("report_unreadable", fmt.Sprintf("%s: %v", a.name, err))
	}
	return fs, nil
}

// runCommand runs the tool. If the report path is not among its arguments, its
// standard output is saved as the report.
func (a adapter) runCommand(ctx context.Context, job *workers.Job, cmd proc.Command, report string) (code int, tail string, err error) {
	var end proc.Tail
	cmd.Stdout, cmd.Stderr = job.Stdout, io.MultiWriter(job.Stderr, &end)
	if !slices.Contains(cmd.Args, report) {
		f, err := os.Create(report)
		if err != nil {
			return 0, "", err
		}
		defer f.Close()
		cmd.Stdout = &truncatingWriter{w: f, left: maxReportSize + 1}
	}
	err = proc.Run(ctx, cmd)
	exit, exited := errors.AsType[*proc.ExitError](err)
	start, notStarted := errors.AsType[*proc.StartError](err)
	switch {
	case exited && exit.Signal != "":
		return 0, "", taskError("tool_failed", exit.Error())
	case exited:
		return exit.Code, end.Lines(3), nil
	case notStarted:
		return 0, "", taskError("tool_missing", start.Error()+"; install it on the worker or remove it from tools")
	}
	return 0, "", err
}

// truncatingWriter accepts all writes but forwards only the first bytes. Callers allow
// one byte over the limit to detect an oversized report.
type truncatingWriter struct {
	w    io.Writer
	left int
}

func (c *truncatingWriter) Write(p []byte) (int, error) {
	n, err := c.w.Write(p[:min(len(p), c.left)])
	c.left -= n
	if err != nil {
		return n, err
	}
	return len(p), nil
}

func readReportFile(path string, a adapter, root string) ([]finding, error) {
	f, err := os.Open(path)
	if errors.Is(err, os.ErrNotExist) {
		return nil, errors.New("no report was written")
	}
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if info, err := f.Stat(); err != nil {
		return nil, err
	} else if info.Size() > maxReportSize {
		return nil, fmt.Errorf("the report is larger than %d MiB", maxReportSize>>20)
	}
	return readSARIF(f, a, root)
}
