package secrets_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/service/secrets"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/events"
)

func newBucket(t *testing.T) jetstream.JetStream {
	t.Helper()
	js := natstest.JetStream(t)
	for _, s := range broker.Streams(1) {
		if s.Config.Name != "KV_"+events.BucketSecrets {
			continue
		}
		if _, err := js.CreateStream(t.Context(), s.Config); err != nil {
			t.Fatal(err)
		}
	}
	return js
}

func openStore(t *testing.T, js jetstream.JetStream) *secrets.Store {
	t.Helper()
	s, err := secrets.Open(t.Context(), js)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestSweep_KeepsValuesUntilRunFinishes(t *testing.T) {
	ctx, js := t.Context(), newBucket(t)
	one, two := openStore(t, js), openStore(t, js)
	mask := one.Mask("run1", "token", "hunter22")
	if mask != two.Mask("run1", "token", "hunter22") || mask == one.Mask("run2", "token", "hunter22") || mask == one.Mask("run1", "token", "hunter23") {
		t.Error("a mask does not stand for the value of an input of a run")
	}
	other := one.Mask("run2", "token", "hunter22")
	for id, mask := range map[string]string{"run1": mask, "run2": other} {
		if err := one.Put(ctx, id, mask, "hunter22"); err != nil {
			t.Fatal(err)
		}
	}
	has := func(id, mask string) bool {
		t.Helper()
		got, err := two.Get(ctx, id, []string{mask, one.Mask(id, "none", "x")})
		if err != nil || len(got) > 1 {
			t.Fatalf("%v, %v", got, err)
		}
		return got[mask] == "hunter22"
	}
	if !has("run1", mask) || !has("run2", other) || has("run1", other) {
		t.Error("another engine does not find what was stored")
	}
	sweep := func(fresh time.Duration, over func(id string) (bool, error)) error {
		return two.Sweep(ctx, fresh, func(_ context.Context, id string) (bool, error) { return over(id) })
	}
	unknown := errors.New("its partition is stopped")
	if err := sweep(0, func(string) (bool, error) { return true, unknown }); !errors.Is(err, unknown) || !has("run1", mask) {
		t.Errorf("of a run nothing is known: %v", err)
	}
	if err := sweep(time.Hour, func(string) (bool, error) { return true, nil }); err != nil || !has("run1", mask) {
		t.Errorf("a value is new: %v", err)
	}
	if err := sweep(0, func(id string) (bool, error) { return id == "run1", nil }); err != nil || has("run1", mask) || !has("run2", other) {
		t.Errorf("one run has ended: %v", err)
	}
	if _, err := secrets.Open(ctx, js); err != nil { // the sweep must not delete the master key
		t.Error(err)
	}
}
