package docker

import (
	"context"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// countingHost reports fixed counts, and appends its name to the cursor that it gets.
type countingHost struct {
	hostDeployer // unused
	name         string
	bound        float64 // 0 for a supervisor that is too old to count
}

func (h countingHost) Watch(_ context.Context, r deploy.Request, _ time.Duration) (deploy.Seen, error) {
	seen := deploy.Seen{New: deploy.Traffic{Requests: 3}}
	if h.bound > 0 {
		seen.Cursor = r.Cursor + h.name
		seen.Comparison = &deploy.Comparison{Bounds: []float64{h.bound},
			New: deploy.Counts{Total: 3, Bad: 1, Buckets: []int64{2, 1}}, Old: deploy.Counts{Total: 9, Buckets: []int64{9, 0}}}
	}
	return seen, nil
}

func TestHostGroup_SumsTraffic(t *testing.T) {
	collect := func(secondBound float64, cursor string) (deploy.Seen, error) {
		f := hostGroup{{name: "a", deployer: countingHost{name: "a", bound: 1}}, {name: "b", deployer: countingHost{name: "b", bound: secondBound}}}
		return f.collectTraffic(t.Context(), deploy.Request{Cursor: cursor}, time.Minute)
	}
	first, _ := collect(1, "")
	got, err := collect(1, first.Cursor)
	want := deploy.Seen{New: deploy.Traffic{Requests: 6}, Cursor: "a=aa&b=bb", Comparison: &deploy.Comparison{Bounds: []float64{1},
		New: deploy.Counts{Total: 6, Bad: 2, Buckets: []int64{4, 2}}, Old: deploy.Counts{Total: 18, Buckets: []int64{18, 0}}}}
	if diff := cmp.Diff(got, want); err != nil || diff != "" {
		t.Errorf("%v (-got +want):\n%s", err, diff)
	}
	if got, err := collect(0, ""); err != nil || got.Comparison != nil || got.New.Requests != 6 {
		t.Errorf("with an old supervisor: %+v, %v", got, err)
	}
	if _, err := collect(2, ""); err == nil {
		t.Error("different buckets were summed")
	}
}
