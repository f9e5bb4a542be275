package definitions_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
)

// bucketBytes returns the size of a bucket.
func bucketBytes(t *testing.T, kv jetstream.KeyValue) uint64 {
	t.Helper()
	status, err := kv.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return status.Bytes()
}

func TestPack_RoundTrip(t *testing.T) {
	kv := natstest.Bucket(t)
	s := openStore(t, kv)
	for i := range 40 {
		f := workflowFile(fmt.Sprintf("service-%d", i), "notify")
		f.Commit, f.Author = fmt.Sprintf("%040d", i), "ana"
		apply(t, s, f)
	}
	want := map[string]string{}
	describeCatalog := func(s *definitions.Store, digest string) string {
		c, err := s.ByDigest(digest)
		if err != nil {
			t.Fatal(err)
		}
		text := fmt.Sprint(c.Digest)
		for i := range 40 {
			if w := c.Workflows[fmt.Sprintf("service-%d", i)]; w != nil {
				text += fmt.Sprint(w.Metadata.Name, w.Origin.Digest, w.Origin.Commit, w.Origin.Pos)
			}
		}
		return text
	}
	change := func(n int) {
		f := workflowFile("service-7", "notify")
		f.Content = fmt.Appendf(f.Content, "# change %d\n", n)
		apply(t, s, f)
	}
	for n := range 5 {
		change(n)
		want[s.Current().Digest] = describeCatalog(s, s.Current().Digest)
	}
	if len(want) != 5 {
		t.Fatalf("there are %d catalogs", len(want))
	}
	before := bucketBytes(t, kv)
	for n := range 4 { // a packed catalog becomes active again and may be repacked
		if err := s.Pack(t.Context(), time.Now().Add(time.Minute)); err != nil {
			t.Fatal(err)
		}
		again := openStore(t, kv)
		for digest, text := range want {
			if got := describeCatalog(again, digest); got != text {
				t.Errorf("%s is read back as\n%s\nwant\n%s", digest, got, text)
			}
		}
		if after := bucketBytes(t, kv); after > before/2 {
			t.Errorf("%d bytes are stored, before %d", after, before)
		}
		change(n)
	}
	if err := s.Pack(t.Context(), time.Now().Add(-time.Hour)); err != nil {
		t.Fatal(err)
	}
	current := s.Current().Digest
	if _, err := kv.Get(t.Context(), "catalog."+current[len("sha256:"):]); err != nil {
		t.Errorf("the list in force is not whole: %v", err)
	}
}
