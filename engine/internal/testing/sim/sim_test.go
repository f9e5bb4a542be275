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
type outcome struct {
	err     error
	hash    string
	log     []string
	steps   uint64
	records int
	faults  map[string]int
	seen    map[string]int
}

// simulate runs one simulation in its own synctest bubble.
func simulate(t *testing.T, p plan, cats *catalogs) (o outcome) {
	return simulateAnd(t, p, cats, func(*world) {})
}

// simulateAndInspect is like simulate, but calls inspect before shutting down.
func simulateAnd(t *testing.T, p plan, cats *catalogs, look func(*world)) (o outcome) {
	cryptotest.SetGlobalRandom(t, p.seed)
	runtime.GC() // collect now, because GC is disabled during the simulation
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, p, cats)
		o.err = w.run()
		o.steps, o.records, o.faults, o.log = w.net.number, w.book.seen, w.net.count, w.net.log
		w.mu.Lock()
		o.seen = maps.Clone(w.seen)
		w.mu.Unlock()
		o.hash = w.sum()
		look(w)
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
const seeds = 3

func long() bool { return os.Getenv("PENSTOCK_LONG") != "" && !testing.Short() }

func setting(name string, otherwise int) int {
	if v, err := strconv.Atoi(os.Getenv(name)); err == nil {
		return v
	}
	return otherwise
}

// skipUnlessLong skips a slow test unless $PENSTOCK_LONG is set.
func takesLong(t *testing.T) {
	t.Helper()
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("takes long: PENSTOCK_LONG=1 runs it")
	}
}

// The installation must keep its invariants under all faults and become idle
// afterward. PENSTOCK_SIM_SEEDS sets the number of seeds, and PENSTOCK_SIM_FROM the
// first one.
func TestWhateverBefallsItTheInstallationKeepsItsPromises(t *testing.T) {
	cats := theCatalogs(t)
	usual := seeds
	if long() {
		usual = 3 * seeds
	}
	n, first := setting("PENSTOCK_SIM_SEEDS", usual), setting("PENSTOCK_SIM_FROM", 1)
	var events, records uint64
	struck, seen := map[string]int{}, map[string]int{}
	for seed := first; seed < first+n; seed++ {
		p := draw(uint64(seed))
		o := simulate(t, p, cats)
		if o.err != nil {
			told, _ := report(t, p, cats, o)
			t.Error(told)
		}
		events, records = events+o.steps, records+uint64(o.records)
		for name, times := range o.faults {
			struck[name] += times
		}
		for what, times := range o.seen {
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
	for _, c := range checks {
		fmt.Fprintf(&b, "  %-4s %s\n", c.id, c.what)
	}
	t.Log(b.String())
}

// A seed must produce exactly the same messages every time. PENSTOCK_SIM_TWICE sets
// the number of seeds.
func TestASeedGivesTheSameRunAgain(t *testing.T) {
	if raceEnabled {
		t.Skip("the race detector has goroutines run in an order that no seed decides")
	}
	cats := theCatalogs(t)
	usual := 1
	if long() {
		usual = 2
	}
	n, first := setting("PENSTOCK_SIM_TWICE", usual), setting("PENSTOCK_SIM_FROM", 1)
	for seed := first; seed < first+n; seed++ {
		a, b := simulate(t, draw(uint64(seed)), cats), simulate(t, draw(uint64(seed)), cats)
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
