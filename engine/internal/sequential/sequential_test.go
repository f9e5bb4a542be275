package sequential

import (
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"testing"
)

// Recorded decisions replay on any platform only if every bit of the state is the same.
// To check another one, run: GOARCH=arm64 go test -exec qemu-aarch64
func TestResultsAreIdenticalOnEveryPlatform(t *testing.T) {
	r, digest := rand.New(rand.NewPCG(1, 2)), sha256.New()
	for range 100 {
		var errors, latency Test
		for range 10 {
			errors = must(errors.AddErrors(Counts{100 + r.Int64N(900), r.Int64N(9), 100 + r.Int64N(9000), r.Int64N(30)}))
			h := Histogram{Bounds: []float64{.005, .01, .025, .05, .1, .25, .5, 1}}
			for range 9 {
				h.New, h.Old = append(h.New, r.Int64N(50)), append(h.Old, 50+r.Int64N(200))
			}
			latency = must(latency.AddLatency(h, 30_000))
			if err := json.NewEncoder(digest).Encode([]any{errors, errors.Estimates(), errors.Finding(2), latency, latency.Estimates(), latency.Finding(2)}); err != nil {
				t.Fatal(err)
			}
		}
	}
	if got, want := fmt.Sprintf("%x", digest.Sum(nil)[:8]), "8a942a40e6cdd786"; got != want {
		t.Errorf("digest %s, want %s; if the method changed on purpose, increase run.CoreVersion", got, want)
	}
}

func must(t Test, err error) Test {
	if err != nil {
		panic(err)
	}
	return t
}

// The false alarm bound holds if the evidence has an expected value of at most 1.
func TestEvidence_ExpectedValueForIdenticalVersions(t *testing.T) {
	for _, total := range []int64{10, 100, 500, 900} {
		const events = 12
		share, mean, ways := float64(total)/1000, 0.0, 1.0
		for bad := range int64(events + 1) {
			e := evidence{}.update(Counts{total, bad, 1000 - total, events - bad}, errorFactors, maxEvidence)
			mean += ways * math.Pow(share, float64(bad)) * math.Pow(1-share, float64(events-bad)) * e.value()
			ways *= float64(events-bad) / float64(bad+1)
		}
		if math.Abs(mean-firstStartWeight) > 1e-9 {
			t.Errorf("share %g: expected value %g, want %g", share, mean, firstStartWeight)
		}
	}
}

func TestAddLatency_Findings(t *testing.T) {
	bounds := []float64{0.0005, 0.001, 0.002, 0.05, 0.06, 0.072, 0.0864, 4, 5}
	for name, c := range map[string]struct {
		newer, older []int64
		want         Finding
		percentile   int
	}{
		"twice as slow, but by a millisecond":          {[]int64{0, 0, 1e6, 0, 0, 0, 0, 0, 0, 0}, []int64{0, 9e6, 0, 0, 0, 0, 0, 0, 0, 0}, NoRegression, 95},
		"one bucket slower":                            {[]int64{0, 0, 0, 0, 0, 1e6, 0, 0, 0, 0}, []int64{0, 0, 0, 0, 9e6, 0, 0, 0, 0, 0}, NoRegression, 95},
		"faster":                                       {[]int64{0, 0, 100, 0, 0, 0, 0, 0, 0, 0}, []int64{0, 0, 0, 0, 900, 0, 0, 0, 0, 0}, NoRegression, 95},
		"two buckets slower":                           {[]int64{0, 0, 0, 0, 0, 0, 100, 0, 0, 0}, []int64{0, 0, 0, 0, 900, 0, 0, 0, 0, 0}, Regression, 50},
		"slower with most of the traffic":              {[]int64{0, 0, 0, 0, 0, 0, 0, 0, 800, 0}, []int64{0, 0, 0, 0, 200, 0, 0, 0, 0, 0}, Regression, 50},
		"3% take seconds":                              {[]int64{0, 0, 0, 0, 970, 0, 0, 0, 30, 0}, []int64{0, 0, 0, 0, 9000, 0, 0, 0, 0, 0}, Regression, 99},
		"a fifth take seconds, at half of the traffic": {[]int64{0, 0, 0, 0, 400, 0, 0, 0, 100, 0}, []int64{0, 0, 0, 0, 500, 0, 0, 0, 0, 0}, Regression, 95},
		"beyond the last bound":                        {[]int64{0, 0, 0, 0, 0, 0, 0, 0, 0, 50}, []int64{0, 0, 0, 0, 450, 0, 0, 0, 0, 0}, Regression, 50},
	} {
		test := must(Test{}.AddLatency(Histogram{bounds, c.newer, c.older}, 1000))
		if got := test.Finding(2); got == Regression {
			t.Errorf("%s: finding %d after one sample", name, got)
		}
		for range 9 {
			test = must(test.AddLatency(Histogram{bounds, c.newer, c.older}, 1000))
		}
		if got := test.Finding(2); got != c.want || Headline(test.Estimates(), got).Percentile != c.percentile {
			t.Errorf("%s: finding %d, headline %+v", name, got, Headline(test.Estimates(), got))
		}
	}
}

func TestAddLatency_LateSlowdownDoesNotPass(t *testing.T) {
	bounds := []float64{0.02, 0.03, 1.5, 2}
	healthy, slow := Histogram{bounds, []int64{0, 600, 0, 0, 0}, []int64{0, 600, 0, 0, 0}}, Histogram{bounds, []int64{0, 0, 0, 600, 0}, []int64{0, 600, 0, 0, 0}}
	for _, c := range []struct {
		healthy, slow int
		ms            int64 // of each sample
		want          Finding
	}{{9, 1, 6000, Suspicious}, {0, 1, 6000, Suspicious}, {0, 1, 40_000, Regression}, {17, 2, 30_000, Regression}, {99, 1, 1000, NoRegression}} {
		var test Test
		for i := range c.healthy + c.slow {
			test = must(test.AddLatency(map[bool]Histogram{true: healthy, false: slow}[i < c.healthy], c.ms))
		}
		if got := test.Finding(2); got != c.want {
			t.Errorf("%+v: finding %d", c, got)
		}
	}
}

func TestInvalidSamplesAreRejected(t *testing.T) {
	for _, c := range []Counts{{Total: 1, Bad: 2}, {OldTotal: 1, OldBad: 2}, {Total: -1}, {Total: math.MaxInt64}} {
		if _, err := (Test{}).AddErrors(c); err == nil {
			t.Errorf("accepted %+v", c)
		}
	}
	for _, h := range []Histogram{
		{New: []int64{5}, Old: []int64{5}},
		{[]float64{1}, []int64{5}, []int64{5, 0}},
		{[]float64{2, 1}, []int64{5, 0, 0}, []int64{5, 0, 0}},
		{[]float64{math.NaN()}, []int64{5, 0}, []int64{5, 0}},
		{[]float64{1}, []int64{-5, 5}, []int64{5, 0}},
		{[]float64{1}, []int64{0, 500}, []int64{0, 500}}, // both versions are beyond the last bound
	} {
		if _, err := (Test{}).AddLatency(h, 1); err == nil {
			t.Errorf("accepted %+v", h)
		}
	}
}

// Whatever a worker reports, the state stays finite, so that it can be stored.
func FuzzSamples(f *testing.F) {
	f.Add(int64(100), int64(3), int64(900), int64(2), 0.1, 0.5)
	f.Add(int64(maxCount), int64(maxCount), int64(1), int64(0), 0.0, 1e30)
	f.Add(int64(1), int64(0), int64(maxCount), int64(maxCount), 5e-324, 1e-323)
	f.Fuzz(func(t *testing.T, a, b, c, d int64, low, high float64) {
		var errors, latency Test
		for range 3 {
			errors, _ = errors.AddErrors(Counts{a, b, c, d})
			latency, _ = latency.AddLatency(Histogram{[]float64{low, high}, []int64{a, b, d}, []int64{c, d, b}}, d%(1<<40))
		}
		if _, err := json.Marshal([]any{errors, errors.Estimates(), latency, latency.Estimates()}); err != nil {
			t.Fatal(err)
		}
	})
}
