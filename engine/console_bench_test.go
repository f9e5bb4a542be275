package engine

import (
	"cmp"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/bench"
)

// benchmarkedPages lists the console's pages, each with a text that it must contain.
var benchmarkedPages = []struct{ name, path, want string }{
	{"home", "/", "service"},
	{"run-waiting", "/runs/WAITING", "service0-production"},
	{"run-finished", "/runs/FINISHED", "Succeeded"},
	{"run-results", "/runs/WAITING/results", "Results"},
	{"run-record", "/runs/FINISHED/record", "staging"},

	{"environments", "/environments", "service0"},
	{"environments-behind", "/environments?show=behind&page=2", "Behind or different"},
	{"compare", "/environments/service0-production/compare", "Deployed versions"},
	{"holds", "/holds", "500 environments selected"},
	{"environment", "/environments/service0-production", "Deployment history"},
	{"rollback", "/environments/service0-production/rollback", "Roll back"},

	{"runs", "/runs", "Older runs"},
	{"runs-by-text", "/runs?text=COMMIT", "Succeeded"},
	{"runs-by-user", "/runs?by=nobody", "runs match"},
	{"runs-by-date", "/runs?to=2000-01-01", "No runs match"},
	{"start", "/runs/new", "service0"},
	{"start-form", "/runs/new?workflow=service0", "commit"},
	{"search", "/jump?q=service49", "service49-staging"},
	{"commit", "/commits/COMMIT", "service0-production"},
	{"flags", "/flags", "service0-feature"},
	{"flag", "/flags/service0-feature", "service0-staging"},
	{"flag-everywhere", "/flags/service0-feature?environment=*", "service0-production"},
	{"audit", "/audit/deployments", "Older deployments"},
	{"audit-by-environment", "/audit/deployments?environment=service7-production&from=2000-01-01", "service7-production"},
	{"audit-by-person", "/audit/deployments?person=nobody", "No deployments match"},
	{"audit-log", "/audit", "signed in"},
	{"audit-definitions", "/audit/definitions", "definitions"},
	{"workflows", "/workflows", "service0"},
	{"workflow", "/workflows/service0", "staging"},
	{"definitions", "/definitions", "service0"},
	{"definition", "/definitions/Environment/service0-production", "promotesFrom"},
	{"dora", "/measures", "DORA"},
	{"server", "/server", "Engines"},
	{"profile", "/me", "release-manager"},
}

// finishWarmup fills the index or cache that a page needs. After a start, that takes
// several requests, which say that their result is incomplete.
func finishWarmup(b *testing.B, c *bench.Console, name string) {
	var path, incomplete string
	switch name {
	case "runs-by-text", "runs-by-user", "search", "commit":
		path, incomplete = "/runs?text=nothing", "Older runs"
	case "dora":
		path, incomplete = "/measures", "not counted yet"
	default:
		return
	}
	for {
		_, page, err := c.Get(b.Context(), path)
		if err != nil {
			b.Fatal(err)
		}
		if !strings.Contains(page, incomplete) {
			return
		}
	}
}

// BenchmarkConsole loads every page in an installation with 500 services and 10,000
// runs. It reports the median CPU time of the process, the CPU time of the first load,
// and the page's uncompressed size. The floor is the "not found" page, which costs a
// session check, the layout and compression.
//
// PENSTOCK_BENCH_FIXTURE names a directory that keeps the installation for later runs.
func BenchmarkConsole(b *testing.B) {
	c, err := bench.OpenConsole(b.Context(), startForBench, cmp.Or(os.Getenv("PENSTOCK_BENCH_FIXTURE"), b.TempDir()), b.TempDir())
	if err != nil {
		b.Fatal(err)
	}
	defer func() {
		if err := c.Close(); err != nil {
			b.Error(err)
		}
	}()
	load := func(b *testing.B, path string, wantStatus int, want string) (cpu time.Duration, size int) {
		before := bench.CPUTime()
		status, page, err := c.Get(b.Context(), path)
		if cpu = bench.CPUTime() - before; err != nil || status != wantStatus || !strings.Contains(page, want) {
			_, content, _ := strings.Cut(page, "<main")
			b.Fatalf("%s has status %d and must contain %q: %v\n%.1000s", path, status, want, err, content)
		}
		return cpu, len(page)
	}
	placeholders := strings.NewReplacer("WAITING", c.WaitingRun, "FINISHED", c.FinishedRun, "COMMIT", c.Commit)
	for _, p := range benchmarkedPages {
		b.Run(p.name, func(b *testing.B) {
			path := placeholders.Replace(p.path)
			finishWarmup(b, c, p.name)
			first, size := load(b, path, http.StatusOK, p.want)
			var loads, floors []time.Duration
			for b.Loop() {
				cpu, _ := load(b, path, http.StatusOK, p.want)
				floor, _ := load(b, "/no-such-page", http.StatusNotFound, "not found")
				loads, floors = append(loads, cpu), append(floors, floor)
			}
			b.ReportMetric(0, "ns/op") // the elapsed time includes the floor
			b.ReportMetric(bench.Median(loads).Seconds()*1000, "cpu-ms")
			b.ReportMetric(first.Seconds()*1000, "first-cpu-ms")
			b.ReportMetric(float64(size)/1000, "KB")
			b.ReportMetric(float64(bench.Median(loads))/float64(bench.Median(floors)), "x-floor")
		})
	}
}
