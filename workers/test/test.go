// Package test runs tasks of kind "test": it fetches a commit, runs the test
// command in it, and reads the report.
//
// Inputs:
//
//	repository, commit  what to test (see package gitsrc)
//	directory           where to run the command; the root of the checkout by default
//	command             program and arguments, no shell; if there is a go.mod, the default is
//	                    go test -json -count=1 -cover -coverprofile … ./...
//	format              "go": the command prints go test -json events;
//	                    "junit": it writes JUnit XML; the default is junit if report is set
//	report              the JUnit file, or a pattern with *, ? and ** (any directories),
//	                    relative to the root of the checkout
//	saveReport          store the JUnit files or the go test events as a ZIP artifact
//	suite, url          passed to the command as PENSTOCK_SUITE and PENSTOCK_URL
//
// Outputs: passed, failed and skipped are test counts; failures names the first
// 100 failed tests; coverage is a percentage; durationMs covers only the
// command; report is the digest of the saved report.
//
// A test is anything that go test -v prints a result for, including both
// subtests and their parents, so the counts match what users see in a terminal.
// A package that fails without a failed test (it does not compile, panics or
// exits) counts as one failed test, so that it cannot go unnoticed. In JUnit,
// every testcase element counts, regardless of the totals in its suite's
// attributes, and a suite-level error counts as one failure. A test that fails
// and then passes on a rerun counts as passed only if the command succeeds. If
// the command fails, every failure stands, because two tests with the same name
// may be different tests.
//
// With the default command, coverage is the exact percentage of covered
// statements. With another command, it is the mean of the percentages that go
// test -cover prints for packages with statements. It is 0 if none are printed,
// and with JUnit.
//
// The task succeeds if the tests ran and the report could be read, even if
// tests failed; the gate decides how many may fail. The task fails if there is
// nothing for a gate to evaluate, with one of these codes: tests_unreadable
// (the report is missing or invalid), test_command_failed (the command did not
// start, or failed although no test did), no_test_command, bad_inputs, and
// those of package gitsrc.
//
// Any report that is already in the checkout is removed before the command
// runs, because it does not describe this run.
package test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/proc"
)

// Options configures the handler. The zero value is ready to use.
type Options struct {
	// Grace is the time between asking a canceled command to exit and killing it;
	// proc.DefaultGrace when 0.
	Grace time.Duration
}

// New returns the handler for kind "test".
func New(o Options) workers.Handler { return &handler{o} }

type handler struct{ Options }

// Report formats.
const (
	formatGo    = "go"
	formatJUnit = "junit"
)

type inputs struct {
	Repository string   `json:"repository"`
	Commit     string   `json:"commit"`
	Directory  string   `json:"directory"`
	Command    []string `json:"command"`
	Format     string   `json:"format"`
	Report     string   `json:"report"`
	Suite      string   `json:"suite"`
	URL        string   `json:"url"`
	SaveReport bool     `json:"saveReport"`
}

// Do runs the tests.
func (h *handler) Do(ctx context.Context, job *workers.Job) events.Result {
	outputs, err := h.test(ctx, job)
	return kind.Result(ctx, outputs, nil, err)
}

func (h *handler) test(ctx context.Context, job *workers.Job) (map[string]any, error) {
	in, err := parseInputs(job)
	if err != nil {
		return nil, err
	}
	job.Progress("fetching the source")
	src, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: in.Repository, Commit: in.Commit,
		Dir: filepath.Join(job.Dir, "src"), Note: job.Note})
	if err != nil {
		return nil, err
	}
	p, err := h.plan(ctx, job, in, src)
	if err != nil {
		return nil, err
	}
	if in.Format == formatJUnit {
		if err := removeReports(src.Dir, in.Report); err != nil {
			return nil, err
		}
	}
	job.Progress("testing: " + strings.Join(p.command, " "))
	o, err := h.run(ctx, job, in, p)
	if err != nil {
		return nil, err
	}
	r, err := o.report(in, src.Dir)
	if err != nil {
		return nil, err
	}
	coverage := o.goTest.coverage()
	if p.profile != "" {
		coverage = profileCoverage(p.profile, coverage)
	}
	fmt.Fprintf(job.Note, "%d passed, %d failed, %d skipped\n", r.passed, r.failed, r.skipped)
	for _, name := range r.flaky {
		fmt.Fprintf(job.Note, "flaky: %s failed, then passed on a rerun\n", name)
	}
	outputs := map[string]any{"passed": r.passed, "failed": r.failed, "skipped": r.skipped, "coverage": coverage,
		"failures": r.names(), "durationMs": o.took.Milliseconds()}
	if in.SaveReport {
		if digest, err := saveReport(ctx, job, in, src.Dir, &o.events); err != nil { // the counts are still valid
			fmt.Fprintf(job.Note, "the report was not saved: %v\n", err)
		} else {
			outputs["report"] = digest
		}
	}
	return outputs, nil
}

func parseInputs(job *workers.Job) (in inputs, err error) {
	if err := kind.Read(job, &in); err != nil {
		return in, err
	}
	if in.Format == "" {
		in.Format = formatGo
		if in.Report != "" {
			in.Format = formatJUnit
		}
	}
	switch {
	case in.Format != formatGo && in.Format != formatJUnit:
		return in, kind.Fail(kind.BadInputs, "format %q is not supported; use go or junit", in.Format)
	case in.Format == formatJUnit && in.Report == "":
		return in, kind.Fail(kind.BadInputs, "format junit requires `report`; set it to the files that the command writes, relative to the root of the checkout")
	case in.Format == formatGo && in.Report != "":
		return in, kind.Fail(kind.BadInputs, "format go reads the output of the command and cannot be combined with `report`")
	case in.Report != "" && !filepath.IsLocal(filepath.FromSlash(in.Report)):
		return in, kind.Fail(kind.BadInputs, "report %q must be a path inside the checkout", in.Report)
	}
	return in, nil
}

// plan is a command to run. profile is the path of its coverage profile, if
// any.
type plan struct {
	command []string
	dir     string
	env     []string
	profile string
}

func (h *handler) plan(ctx context.Context, job *workers.Job, in inputs, src *gitsrc.Checkout) (p plan, err error) {
	if p.dir, err = src.Directory(in.Directory); err != nil {
		return p, err
	}
	extra, err := job.Environ(ctx, nil)
	if err != nil {
		return p, err
	}
	extra = append(extra, "PENSTOCK_RUN="+job.Run, "PENSTOCK_COMMIT="+src.Commit)
	if in.Suite != "" {
		extra = append(extra, "PENSTOCK_SUITE="+in.Suite)
	}
	if in.URL != "" {
		extra = append(extra, "PENSTOCK_URL="+in.URL)
	}
	if p.env, err = proc.EnvIn(job.Dir, extra...); err != nil {
		return p, err
	}
	if p.command = in.Command; len(p.command) > 0 {
		return p, nil
	}
	if _, err := os.Stat(filepath.Join(p.dir, "go.mod")); err != nil || in.Format != formatGo {
		return p, kind.Fail("no_test_command", "`command` is required for commit %s; the default applies only to a directory with go.mod when `report` is not set", src.Commit)
	}
	p.profile = filepath.Join(job.Dir, "cover.out")
	// Pass -count=1 to disable caching, because a cached result says nothing about the
	// service at PENSTOCK_URL.
	p.command = []string{"go", "test", "-json", "-count=1", "-cover", "-coverprofile=" + p.profile, "./..."}
	return p, nil
}

// commandResult is the result of running the test command.
type commandResult struct {
	goTest *goReader
	events eventBuffer // the output of go test, if it is to be saved
	tail   proc.Tail
	err    error // why the command failed
	took   time.Duration
}

func (h *handler) run(ctx context.Context, job *workers.Job, in inputs, p plan) (*commandResult, error) {
	fmt.Fprintf(job.Note, "running %s\n", strings.Join(p.command, " "))
	o := &commandResult{}
	shown := io.MultiWriter(&o.tail, job.Stdout)
	o.goTest = &goReader{out: shown, progress: job.Progress}
	stdout := io.Writer(o.goTest)
	if in.Format == formatJUnit {
		stdout = shown
	} else if in.SaveReport {
		stdout = io.MultiWriter(&o.events, stdout)
	}
	start := time.Now()
	o.err = proc.Run(ctx, proc.Command{Args: p.command, Dir: p.dir, Env: p.env, Grace: h.Grace,
		Stdout: stdout, Stderr: io.MultiWriter(&o.tail, job.Stderr)})
	o.took = time.Since(start)
	o.goTest.close()
	if ctx.Err() != nil {
		return nil, context.Cause(ctx)
	}
	if _, ok := errors.AsType[*proc.StartError](o.err); ok {
		return nil, kind.Fail("test_command_failed", "the tests did not run: %v", o.err)
	}
	return o, nil
}

// report reads the test report and reconciles it with the command's exit
// status.
func (o *commandResult) report(in inputs, checkout string) (r *report, err error) {
	if in.Format == formatJUnit {
		r, err = readReports(checkout, in.Report)
	} else {
		r, err = o.goTest.report()
	}
	if err != nil {
		message := fmt.Sprintf("cannot read the test results: %v", err)
		if o.err != nil {
			message += fmt.Sprintf("; %v", o.err)
		}
		return nil, kind.Fail("tests_unreadable", "%s", o.withTail(message))
	}
	if o.err != nil {
		for _, name := range r.flaky {
			r.fail(name)
		}
		r.flaky = nil
	}
	if o.err != nil && r.failed == 0 {
		return nil, kind.Fail("test_command_failed", "%s", o.withTail(fmt.Sprintf("no test failed, but %v", o.err)))
	}
	return r, nil
}

func (o *commandResult) withTail(message string) string {
	if lines := o.tail.Lines(10); lines != "" {
		return message + "\n" + lines
	}
	return message
}
