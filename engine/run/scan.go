package run

import (
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// coreVersionScanCoverage is the first core version whose runs keep whether a scan
// checked for vulnerabilities, and warn in their records if it did not.
const coreVersionScanCoverage = 18

// ignoresOutput reports whether a built-in kind did not have an output yet when the run
// started. An older engine dropped it from a newer worker's result, so a replay must too.
func (x *step) ignoresOutput(kind, name string) bool {
	return x.s.Core < coreVersionScanCoverage && (kind == "scan" && (name == "checked" || name == "unchecked") || kind == "test" && name == "report")
}

// gateScanWarnings returns warnings about unchecked scans among the branches of st and
// the other states that its gate reads.
func (x *step) gateScanWarnings(st *workflows.State) []string {
	if x.s.Core < coreVersionScanCoverage {
		return nil
	}
	outputs := map[string]any{st.Name: x.s.Values[st.Name]}
	for _, r := range st.Gate {
		for _, e := range []*workflows.Expr{r.Require, r.Warn} {
			if e == nil {
				continue
			}
			for _, ref := range e.Program.Refs() {
				if st.Parallel[ref[0]] == nil { // a branch hides a state of the same name
					outputs[ref[0]] = x.s.Values[ref[0]]
				}
			}
		}
	}
	return render.UncheckedScans(outputs)
}

// approvalScanWarnings returns warnings about all unchecked scans of the run. Queries
// show them for older runs too, because they store nothing.
func (x *step) approvalScanWarnings() []string {
	if x.s.Core < coreVersionScanCoverage && !x.forQuery {
		return nil
	}
	return render.UncheckedScans(x.s.Values)
}
