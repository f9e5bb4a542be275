package sim

import (
	"fmt"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"testing"
	"testing/cryptotest"
	"testing/synctest"
)

// simResult holds the error, log, and statistics of one simulation.
type simResult struct {
	err      error
	hash     string
	log      []string
	steps    uint64
	records  int
	faults   map[string]int
	coverage map[string]int
}

// simulate runs one simulation in its own synctest bubble.
func simulate(t *testing.T, p plan, cats *catalogs) (o simResult) {
	return simulateAndInspect(t, p, cats, func(*simulation) {})
}

// simulateAndInspect is like simulate, but calls inspect before shutting down.
func simulateAndInspect(t *testing.T, p plan, cats *catalogs, inspect func(*simulation)) (o simResult) {
	cryptotest.SetGlobalRandom(t, p.seed)
	runtime.GC() // collect now, because GC is disabled during the simulation
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	synctest.Test(t, func(t *testing.T) {
		w := newSimulation(t, p, cats)
		o.err = w.run()
		o.steps, o.records, o.faults, o.log = w.net.eventCount, w.checker.recordCount, w.net.faultCounts, w.net.log
		w.mu.Lock()
		o.coverage = maps.Clone(w.coverage)
		w.mu.Unlock()
		o.hash = w.historyHash()
		inspect(w)
		w.close()
	})
	return o
}

func TestMain(m *testing.M) {
	// A seed is reproducible only if one goroutine runs at a time.
	runtime.GOMAXPROCS(1)
	os.Exit(m.Run())
}

// defaultSeeds is the number of simulations to run. Long tests run three times as
// many, except with -short.
const defaultSeeds = 3

func isLongRun() bool { return os.Getenv("PENSTOCK_LONG") != "" && !testing.Short() }

func envInt(name string, fallback int) int {
	if v, err := strconv.Atoi(os.Getenv(name)); err == nil {
		return v
	}
	return fallback
}

// skipUnlessLong skips a slow test unless $PENSTOCK_LONG is set.
func skipUnlessLong(t *testing.T) {
	t.Helper()
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("takes long: PENSTOCK_LONG=1 runs it")
	}
}

// The installation must keep its invariants under all faults and become idle
// afterward. PENSTOCK_SIM_SEEDS sets the number of seeds, and PENSTOCK_SIM_FROM the
// first one.
func TestSimulation_KeepsInvariantsUnderFaults(t *testing.T) {
	cats := newCatalogs(t)
	usual := defaultSeeds
	if isLongRun() {
		usual = 3 * defaultSeeds
	}
	n, first := envInt("PENSTOCK_SIM_SEEDS", usual), envInt("PENSTOCK_SIM_FROM", 1)
	var events, records uint64
	struck, seen := map[string]int{}, map[string]int{}
	for seed := first; seed < first+n; seed++ {
		p := generatePlan(uint64(seed))
		o := simulate(t, p, cats)
		if o.err != nil {
			told, _ := shrinkAndReport(t, p, cats, o)
			t.Error(told)
		}
		events, records = events+o.steps, records+uint64(o.records)
		for name, times := range o.faults {
			struck[name] += times
		}
		for what, times := range o.coverage {
			seen[what] += times
		}
	}
	var b strings.Builder
	fmt.Fprintf(&b, "%d seeds, %d events, %d records\nfaults:\n", n, events, records)
	for _, name := range sortedKeys(struck) {
		fmt.Fprintf(&b, "  %6d %s\n", struck[name], name)
	}
	b.WriteString("seen:\n")
	for _, what := range sortedKeys(seen) {
		fmt.Fprintf(&b, "  %6d %s\n", seen[what], what)
	}
	b.WriteString("checked:\n")
	for _, c := range invariants {
		fmt.Fprintf(&b, "  %-4s %s\n", c.id, c.description)
	}
	t.Log(b.String())
}

// A seed must produce exactly the same messages every time. PENSTOCK_SIM_TWICE sets
// the number of seeds.
func TestSimulation_IsDeterministic(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector has goroutines run in an order that no seed decides")
	}
	cats := newCatalogs(t)
	usual := 1
	if isLongRun() {
		usual = 2
	}
	n, first := envInt("PENSTOCK_SIM_TWICE", usual), envInt("PENSTOCK_SIM_FROM", 1)
	for seed := first; seed < first+n; seed++ {
		a, b := simulate(t, generatePlan(uint64(seed)), cats), simulate(t, generatePlan(uint64(seed)), cats)
		if a.hash == b.hash {
			continue
		}
		i := 0
		for i < min(len(a.log), len(b.log)) && a.log[i] == b.log[i] {
			i++
		}
		t.Errorf("seed %d: the same for %d of %d choices; then\n%s\nand\n%s", seed, i, len(a.log),
			strings.Join(a.log[max(0, i-3):min(i+3, len(a.log))], "\n"), strings.Join(b.log[max(0, i-3):min(i+3, len(b.log))], "\n"))
	}
}
