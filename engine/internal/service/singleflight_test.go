package service

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestSingleflight_RunsOnceAndCachesResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r singleflight[int]
		done := 0
		work := func(context.Context) (int, error) {
			time.Sleep(12 * time.Second)
			done++
			return done, nil
		}
		ask := func(who string) (int, error) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			return r.do(ctx, who, []byte(`{"id":"1"}`), work)
		}
		for range 2 {
			if _, err := ask("ana"); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("%v", err)
			}
		}
		for range 2 {
			if got, err := ask("ana"); got != 1 || err != nil {
				t.Errorf("%v, %v", got, err)
			}
		}
		if _, err := ask("ben"); err == nil {
			t.Error("somebody else gets the answer")
		}
		time.Sleep(2 * time.Minute)
		r.mu.Lock()
		defer r.mu.Unlock()
		if len(r.calls) > 0 {
			t.Error("answers are kept for ever")
		}
	})
}

// Without the result cache, only concurrent callers share a result.
func TestSingleflight_NoResultCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := singleflight[int]{noResultCache: true}
		done := 0
		ask := func() (int, error) {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			return r.do(ctx, "ana", nil, func(context.Context) (int, error) {
				time.Sleep(12 * time.Second)
				done++
				return done, nil
			})
		}
		for want := 1; want <= 2; want++ {
			for range 2 {
				if _, err := ask(); !errors.Is(err, context.DeadlineExceeded) {
					t.Fatalf("%v", err)
				}
			}
			if got, err := ask(); got != want || err != nil {
				t.Errorf("%v, %v; want %d", got, err, want)
			}
		}
	})
}
