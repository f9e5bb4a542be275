//go:build unix

package command_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

const partial, unknown = `{"partial": true}`, `{"unknown": true}`

// newReportingSite returns a site whose status command can be overridden with report.
func newReportingSite(t *testing.T) *site {
	t.Parallel()
	s := newSite(t, "apply", "undo")
	s.target["status"] = []any{"sh", "-c", `cd "$SITE"; calls=$(cat calls 2> /dev/null || echo 0)
if [ -e "report-$calls" ]; then cat "report-$calls"; else sh tool.sh | sed 's/}/, "partial": false}/'; fi`}
	return s
}

// report makes status print output after the given number of other commands have run.
func (s *site) report(calls, output string) {
	if err := os.WriteFile(filepath.Join(s.dir, "report-"+calls), []byte(output+"\n"), 0o600); err != nil {
		s.Fatal(err)
	}
}

func (s *site) expect(with map[string]any, outcome, live string) {
	s.Helper()
	if r := s.do(s.Context(), s.job(with)); r.Outcome != outcome || s.traffic() != live+" 100" {
		s.Fatalf("got %s %+v and traffic %q, want %s and %s", r.Outcome, r.Error, s.traffic(), outcome, live)
	}
}

func TestUnknownPreviousVersionIsNotRemoved(t *testing.T) {
	for name, output := range map[string]string{"partial": partial, "nothing, despite the record": `{"artifact": ""}`} {
		t.Run(name, func(t *testing.T) {
			s := newReportingSite(t)
			s.mustDo(deployInputs(v1))
			s.report("1", output)
			s.set("BROKEN", "1")
			s.expect(deployInputs(v2), events.Inconclusive, v1)
			s.report("2", output)
			s.mustDo(deployInputs(v2))
			s.restart()
			s.expect(undo(v2, ""), events.Failed, v2)
			s.stateDir = t.TempDir() // another host
			s.restart()
			s.expect(undo(v2, ""), events.Failed, v2)
		})
	}
}

func TestUncertainStatusDoesNotRemoveFirstDeployment(t *testing.T) {
	for _, output := range []string{partial, unknown} {
		t.Run(output, func(t *testing.T) {
			s := newReportingSite(t)
			s.report("1", output)
			s.expect(deployInputs(v1), events.Inconclusive, v1)
			s.expect(undo(v1, ""), events.Failed, v1)
			if r := s.settleLost(s.job(deployInputs(v1))); r.Outcome != events.Inconclusive {
				t.Errorf("a lost worker: %s %+v", r.Outcome, r.Error)
			}
		})
	}
}

func TestPartialStatusRestoresLastCompleteVersion(t *testing.T) {
	s := newReportingSite(t)
	s.mustDo(deployInputs(v1))
	incomplete := `{"artifact": "` + v1 + `", "partial": true}`
	s.report("1", incomplete)
	s.report("2", incomplete)
	s.expect(deployInputs(v2), events.Failed, v1)
	s.mustDo(deployInputs(v2))
	s.report("4", incomplete)
	s.expect(undo(v2, v1), events.Succeeded, v1)
	s.report("5", partial)
	if s.mustDo(map[string]any{"artifact": v1, "strategy": "recreate", "action": deploy.ActionRemove}); s.traffic() != "" {
		t.Errorf("%s is left after a requested removal", s.traffic())
	}
	s.mustDo(deployInputs(v1))
	if s.mustDo(undo(v1, "")); s.traffic() != "" {
		t.Errorf("%s is left after the rollback of a first deployment", s.traffic())
	}
}
