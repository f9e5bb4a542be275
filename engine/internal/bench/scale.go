package bench

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

const (
	scaleServices = 500
	maxScaleRatio = 1.5
	scaleRepeats  = 5 // repetitions of a read-only request per sampled service
)

// scaleRequest is a request about one service. Its cost must not depend on the
// number of other services.
type scaleRequest struct {
	description string
	repeats     int
	send        func(ctx context.Context, in *installation, service string) error
}

var scaleRequests = []scaleRequest{
	{"history of an environment", scaleRepeats, func(ctx context.Context, in *installation, service string) error {
		var h events.History
		_, err := in.admin.Request(ctx, events.VerbEnvHistory, events.ReadHistory{Environment: service + "-staging"}, &h)
		return checkCount(err, "deployments in the history", len(h.Deployments), runsPerService)
	}},
	{"commits behind", scaleRepeats, func(ctx context.Context, in *installation, service string) error {
		var c events.EnvironmentComparison
		_, err := in.admin.Request(ctx, events.VerbEnvCompare, events.CompareEnvironments{Environment: service + "-production", With: service + "-staging"}, &c)
		behind := 0
		for _, a := range c.Artifacts {
			behind += a.Commits
		}
		return checkCount(err, "commits behind", behind, unpromotedRuns)
	}},
	{"rollback plan", scaleRepeats, func(ctx context.Context, in *installation, service string) error {
		plan := events.RollbackPlan{CommitsRemoved: new(0)}
		_, err := in.admin.Request(ctx, events.VerbEnvRollbackPlan, events.PlanRollback{Environment: service + "-production"}, &plan)
		return checkCount(err, "commits removed", *plan.CommitsRemoved, 1)
	}},
	{"audit report of an environment", 1, func(ctx context.Context, in *installation, service string) error {
		changes := 0
		for req := (events.ReadReport{Environment: service + "-staging"}); ; {
			var page events.Report
			_, err := in.admin.Request(ctx, events.VerbAuditReport, req, &page)
			if changes, req.After = changes+len(page.Changes), page.Next; err != nil || page.Next == 0 {
				return checkCount(err, "changes in the report", changes, runsPerService)
			}
		}
	}},
	{"page of an environment", 1, func(ctx context.Context, in *installation, service string) error {
		return in.loadPage(ctx, "/environments/"+service+"-staging", "Deployment history")
	}},
	{"search without a hit", scaleRepeats, func(ctx context.Context, in *installation, _ string) error {
		return countRuns(ctx, in, events.ListRuns{Text: "no such run"}, 0)
	}},
	{"page of the flags", 1, func(ctx context.Context, in *installation, _ string) error {
		return in.loadPage(ctx, "/flags", "service0-feature")
	}},
	{"page of a flag", scaleRepeats, func(ctx context.Context, in *installation, service string) error {
		return in.loadPage(ctx, "/flags/"+service+"-feature", service+"-staging")
	}},
	{"one more run", scaleRepeats, func(ctx context.Context, in *installation, service string) error {
		n, err := strconv.Atoi(strings.TrimPrefix(service, "service"))
		if err != nil {
			return err
		}
		in.extraRuns[n]++
		return in.runRelease(ctx, n, runsPerService+in.extraRuns[n]-1)
	}},
	{"start of a rollback", 1, func(ctx context.Context, in *installation, service string) error {
		_, err := in.admin.Request(ctx, events.VerbEnvRollback, events.RollbackEnvironment{ID: service, Environment: service + "-production"}, nil)
		return err
	}},
}

// countRuns reads all pages of a list of runs and checks their total.
func countRuns(ctx context.Context, in *installation, req events.ListRuns, want int) error {
	for runs := 0; ; {
		var page events.RunList
		_, err := in.admin.Request(ctx, events.VerbList, req, &page)
		if runs, req.Cursor = runs+len(page.Runs), page.Next; err != nil || page.Next == "" {
			return checkCount(err, "runs found", runs, want)
		}
	}
}

// checkCount returns an error if a response has the wrong number of items, so that a
// wrong response is not measured as a fast one.
func checkCount(err error, what string, got, want int) error {
	if err == nil && got != want {
		return fmt.Errorf("%s: got %d, want %d", what, got, want)
	}
	return err
}

func measureScale(ctx context.Context, o Options, dir string) ([]Result, error) {
	return compareSizes(ctx, o, dir, scaleServices)
}

// compareSizes measures the CPU time of the same requests in a large installation
// and in one with a tenth of the services and runs.
func compareSizes(ctx context.Context, o Options, dir string, services int) (results []Result, err error) {
	var sides []*installation
	for _, n := range []int{services, services / 10} {
		o.Progress(fmt.Sprintf("B11: completing %d runs of %d services", n*runsPerService, n))
		in, startErr := o.newInstallation(ctx, filepath.Join(dir, fmt.Sprint(n)), n)
		if startErr != nil {
			return nil, startErr
		}
		defer func() { err = errors.Join(err, in.close()) }()
		sides = append(sides, in)
	}
	for _, request := range scaleRequests {
		o.Progress("B11: " + request.description)
		took, err := request.measure(ctx, sides)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", request.description, err)
		}
		ms := func(side int) float64 { return Median(took[side]).Seconds() * 1000 }
		r := Result{ID: "B11", What: fmt.Sprintf("%s with %d services and %d runs, CPU time", request.description, services, services*runsPerService), Unit: "ms", Value: ms(0),
			Target: fmt.Sprint("ratio ≤ ", maxScaleRatio)}.withBaseline(ms(1), "the same with a tenth of the services and runs")
		r.Met = r.Ratio <= maxScaleRatio
		results = append(results, r)
	}
	return results, nil
}

// measure sends the request for the same number of services in each installation,
// alternating between the two, and returns the CPU time of each request. The last
// installation is the smallest.
func (r scaleRequest) measure(ctx context.Context, sides []*installation) (took [2][]time.Duration, err error) {
	small := sides[1].services
	for n := range small * r.repeats {
		for turn := range sides {
			side := (n + turn) % 2 // alternate which installation goes first, to avoid bias
			in, began, before := sides[side], time.Now(), CPUTime()
			if err := cmp.Or(r.send(ctx, in, serviceName(n%small*in.services/small)), in.awaitOutbox(ctx)); err != nil {
				return took, err
			}
			took[side] = append(took[side], cmp.Or(CPUTime()-before, time.Since(began))) // some systems do not report CPU time
		}
	}
	return took, nil
}
