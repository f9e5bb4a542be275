package journal

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

func TestGatherDelaysOnlyLargeGroups(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w, err := newSender(&ackTransport{}, "PENSTOCK_OUT", 1, time.Minute)
		if err != nil {
			t.Fatal(err)
		}
		c := newCommitter(w, policyFor(SyncAlways, 1), Options{Gather: time.Second}.withDefaults())
		c.start()
		defer c.close(context.Background())
		var stored atomic.Int64
		add := func(n int) {
			for range n {
				c.add(&record{subject: "penstock.out.x", vp: -1, done: func(uint64, error) { stored.Add(1) }})
			}
			synctest.Wait()
		}
		if add(1); stored.Load() != 1 {
			t.Error("one record waits")
		}
		list := make([]*record, batchThreshold)
		for i := range list {
			list[i] = &record{subject: "penstock.out.x", vp: -1, done: func(uint64, error) { stored.Add(1) }}
		}
		c.add(list...)
		if add(10); stored.Load() != 1 {
			t.Errorf("%d records are stored before the time to gather has passed", stored.Load())
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if n, groups := stored.Load(), c.batches.Load(); n != 1+batchThreshold+10 || groups != 1 {
			t.Errorf("%d records are stored, in %d groups", n, groups)
		}
	})
}
