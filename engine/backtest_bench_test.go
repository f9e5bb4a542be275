package engine

import (
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/bench"
)

// BenchmarkBacktest tests three changes on 10,000 runs that build, pass a gate, deploy to
// staging, get an approval and deploy to production. It reports the CPU time of each,
// and its ratio to that of unchanged definitions, for which the log is only read.
func BenchmarkBacktest(b *testing.B) {
	const runs = 10_000
	s := newBacktestHarness(b, backtestRules{})
	for i := range runs {
		s.play(1+i%2, playedRun{"dev", i % 3, approvedByLi})
		s.mu.Lock()
		clear(s.states)
		clear(s.pending)
		clear(s.tasks)
		s.started, s.deployed = nil, nil
		s.mu.Unlock()
	}
	var floor time.Duration
	for i, rules := range []backtestRules{{}, {gate: "audit.high < 2"}, {approval: "quorum: [{role: managers, count: 2}]"},
		{gate: "audit.high < 2", approval: "quorum: [{role: managers, count: 2}]", more: policyDoc("short", `size(inputs.mode) < 2`)}} {
		b.Run([]string{"unchanged", "gate", "approval", "everything"}[i], func(b *testing.B) {
			start := bench.CPUTime()
			for b.Loop() {
				if got := s.backtest("ana", backtestRequest(rules.documents()...)); got.Tested != runs || (i == 0) != (len(got.Differences) == 0) {
					b.Fatalf("%d runs were tested, and %d differ", got.Tested, len(got.Differences))
				}
			}
			used := (bench.CPUTime() - start) / time.Duration(b.N)
			if i == 0 {
				floor = used
			}
			b.ReportMetric(used.Seconds(), "cpu-s/op")
			b.ReportMetric(float64(used)/float64(floor), "x-floor")
		})
	}
}
