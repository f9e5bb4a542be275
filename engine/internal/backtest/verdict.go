package backtest

import (
	"cmp"
	"slices"

	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// maxClauses is the number of clauses that are reported for one run.
const maxClauses = 10

// resultPrecedence lists the results, the one that prevails first.
var resultPrecedence = []string{events.BacktestBlocked, events.BacktestUnknown, events.BacktestAllowed}

func withResult(clauses []events.BacktestClause, result string) []events.BacktestClause {
	return slices.DeleteFunc(slices.Clone(clauses), func(c events.BacktestClause) bool { return c.Result != result })
}

func isSameRule(a, b events.BacktestClause) bool {
	return a.Result == b.Result && a.Kind == b.Kind && a.Document == b.Document && a.Environment == b.Environment && a.Name == b.Name && a.Source == b.Source
}

// compareChecks returns the clauses that make checks end differently.
func compareChecks(checks []*run.ProbeCheck) (clauses []events.BacktestClause) {
	for _, check := range checks {
		for _, c := range compareClauses(check.Clauses[active], check.Clauses[changed]) {
			c.State = check.State
			clauses = append(clauses, c)
		}
	}
	return clauses
}

// compareClauses compares the clauses that do not pass one check under the active and
// the changed rules.
func compareClauses(before, after []events.BacktestClause) []events.BacktestClause {
	failed, fails := withResult(before, events.BacktestBlocked), withResult(after, events.BacktestBlocked)
	switch {
	case len(fails) > 0 && len(failed) > 0:
		return nil
	case len(fails) > 0:
		return fails
	case len(failed) > 0 && len(after) > 0:
		return after // what stopped the run is gone, but another rule is unknown
	case len(failed) > 0:
		for i := range failed {
			failed[i].Result = events.BacktestAllowed
		}
		return failed
	}
	// Only unknown rules remain. One that is unknown in both sets for the same reason makes
	// no difference.
	onlyIn := func(a, b []events.BacktestClause) []events.BacktestClause {
		return slices.DeleteFunc(slices.Clone(a), func(c events.BacktestClause) bool {
			return slices.ContainsFunc(b, func(other events.BacktestClause) bool { return isSameRule(c, other) && c.Reason == other.Reason })
		})
	}
	if added := onlyIn(after, before); len(added) > 0 {
		return added
	}
	return onlyIn(before, after)
}

// distinct drops the repetitions of a rule, such as a policy that an approval and the
// entry after it both evaluate, and sorts the rest by precedence.
func distinct(clauses []events.BacktestClause) (list []events.BacktestClause) {
	for _, c := range clauses {
		if !slices.ContainsFunc(list, func(other events.BacktestClause) bool {
			return isSameRule(c, other) && (c.Environment != "" || c.State == other.State)
		}) {
			list = append(list, c)
		}
	}
	slices.SortStableFunc(list, func(a, b events.BacktestClause) int {
		return cmp.Compare(slices.Index(resultPrecedence, a.Result), slices.Index(resultPrecedence, b.Result))
	})
	return list
}
