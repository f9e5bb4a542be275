package run

import (
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

func TestEndReason_Cause(t *testing.T) {
	for outcome, want := range map[string]string{
		events.Failed:     events.EndedByError,
		events.Rejected:   events.EndedByRejection,
		events.Expired:    events.EndedByExpiry,
		events.Superseded: events.EndedByNewerRun,
	} {
		s := &State{Outcome: outcome, Error: &events.TaskError{Message: "why"}}
		if got := s.endReason().Cause; got != want {
			t.Errorf("%s: cause = %q, want %q", outcome, got, want)
		}
	}
}

func TestAuthorsBasis_RollbackOmitsOriginalReason(t *testing.T) {
	const reason = "no earlier commit is known to be deployed to the destination"
	x := &step{s: &State{AuthorsOf: reason}}
	if got := x.authorsBasis(); got != reason {
		t.Errorf("deployment: got %q, want %q", got, reason)
	}
	x.s.Redeploy = &record.Redeploy{Kind: events.KindRollback}
	if got := x.authorsBasis(); got == reason {
		t.Errorf("rollback: got the original run's reason %q", got)
	}
}
