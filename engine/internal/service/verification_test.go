package service

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/penstock-cd/penstock/engine/internal/audit"
)

// A repeated request joins the same verification, which is canceled when nobody
// polls it.
func TestVerificationRunner_JoinsRunningJob(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var v verificationRunner
		begun, finish := 0, make(chan struct{})
		verify := func(ctx context.Context) (*audit.Report, error) {
			begun++
			select {
			case <-finish:
				return &audit.Report{Records: 7}, nil
			case <-ctx.Done():
				return &audit.Report{}, ctx.Err()
			}
		}
		first := v.startOrJoin(t.Context(), "all 1", verify)
		if again := v.startOrJoin(t.Context(), "all 1", verify); again != first {
			t.Error("a repeat of the request begins another one")
		}
		if other := v.startOrJoin(t.Context(), "all 2", verify); other != nil {
			t.Error("two are under way at once")
		}
		close(finish)
		<-first.done
		if again := v.startOrJoin(t.Context(), "all 1", verify); again != first || first.report.Records != 7 || begun != 1 {
			t.Errorf("its result is asked for again: %+v, begun %d times", first.report, begun)
		}

		finish = make(chan struct{})
		second := v.startOrJoin(t.Context(), "all 2", verify)
		<-second.done // nobody polls the job, so it is canceled after verifyIdleTimeout
		if second.err == nil {
			t.Error("nobody asks for it, and it goes on")
		}
	})
}
