package sample

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// scraped returns a series with a value every 10 seconds. A negative one is a failed scrape.
func scraped(instance string, firstSecond int64, values ...float64) series {
	s := series{labels: map[string]string{"instance": instance}}
	for i, v := range values {
		if v >= 0 {
			s.points = append(s.points, point{(firstSecond + 10*int64(i)) * 1000, v})
		}
	}
	return s
}

func bucket(le string, s series) series {
	s.labels["le"] = le
	return s
}

func countAt(t *testing.T, compare string, newer, older versionSeries, fromSecond, nowSecond int64) (deploy.Comparison, period, error) {
	q := &sampleRequest{Compare: compare, job: workertest.New(t, nil)}
	return q.countEvents([]*versionSeries{&newer, &older}, fromSecond*1000, nowSecond*1000)
}

func TestCountEvents_ExactIncreases(t *testing.T) {
	newer := versionSeries{
		all: []series{scraped("reset", 1, 100, 110, 4, 9, 9, 9, 9), scraped("started", 22, 7, 8, 9, 9, 9), scraped("gone", 3, 50, 55), scraped("gap", 4, 0, -1, -1, 30, 30, 30, 30)},
		bad: []series{scraped("reset", 31, 2, 2, 2, 2)}}
	older := versionSeries{
		all: []series{scraped("a", 7, 1000, 1100, 1200, 1300, 1400, 1500, 1600), scraped("discovered", 28, 9e6, 9e6+50, 9e6+50, 9e6+50)},
		bad: []series{scraped("a", 27, 1, 1, 1, 1, 1), scraped("discovered", 28, 9e3, 9e3, 9e3, 9e3)}}
	var got [4]int64
	from := int64(10)
	for _, now := range []int64{35, 47, 52, 74} {
		c, p, err := countAt(t, compareErrors, newer, older, from, now)
		if err != nil {
			t.Fatal(err)
		}
		from, got = p.to/1000, [4]int64{got[0] + c.New.Total, got[1] + c.New.Bad, got[2] + c.Old.Total, got[3] + c.Old.Bad}
	}
	if want := [4]int64{19 + 9 + 5 + 30, 2, 450, 1}; got != want || from != 50 {
		t.Errorf("got %v until %d, want %v until 50", got, from, want)
	}
	if _, _, err := countAt(t, compareErrors, newer, older, 200, 260); err == nil {
		t.Error("versions that are no longer scraped were counted")
	}
}

// Whatever the scrape offsets, a shared outage must not make the new version look worse.
func TestCountEvents_SharedOutage(t *testing.T) {
	version := func(offset, rate, start, end int64, compare string) versionSeries {
		var all, bad, good []float64
		for at := offset; at < 200; at += 10 {
			failed := float64(rate * (min(max(at, start), end) - start))
			all, bad, good = append(all, float64(rate*at)), append(bad, failed), append(good, float64(rate*at)-failed)
		}
		if compare == compareLatency {
			return versionSeries{all: []series{bucket("1", scraped("a", offset, good...)), bucket("+Inf", scraped("a", offset, all...))}}
		}
		return versionSeries{all: []series{scraped("a", offset, all...)}, bad: []series{scraped("a", offset, bad...)}}
	}
	for _, compare := range []string{compareErrors, compareLatency} {
		for _, offsets := range [][2]int64{{1, 9}, {9, 1}, {3, 6}} {
			for start := int64(35); start < 95; start += 4 {
				for _, length := range []int64{1, 6, 14, 45} {
					for _, now := range []int64{83, 95, 100} {
						c, _, err := countAt(t, compare, version(offsets[0], 10, start, start+length, compare), version(offsets[1], 90, start, start+length, compare), 50, now)
						if err != nil || c.Old.Total != 9*c.New.Total || 9*c.New.Bad > c.Old.Bad {
							t.Fatalf("%s, offsets %v, %ds from %d, at %d: %+v, %v", compare, offsets, length, start, now, c, err)
						}
					}
				}
			}
		}
	}
}

func TestCountEvents_Histograms(t *testing.T) {
	histogram := func(le string) versionSeries { // only the first bucket shows the restart
		return versionSeries{all: []series{bucket(le, scraped("a", 1, 8, 2, 2, 2)), bucket("1.0", scraped("a", 1, 8, 9, 9, 9)), bucket("+Inf", scraped("a", 1, 8, 10, 10, 10))}}
	}
	c, _, err := countAt(t, compareLatency, histogram("0.1"), histogram("0.10"), 5, 35)
	if err != nil || !slices.Equal(c.Bounds, []float64{0.1, 1}) || !slices.Equal(c.New.Buckets, []int64{2, 7, 1}) {
		t.Errorf("got %+v, %v", c, err)
	}
	for want, older := range map[string]versionSeries{"different buckets": histogram("0.2"), "no numeric le": histogram(""), "including +Inf": {all: histogram("0.1").all[:2]}} {
		if _, _, err := countAt(t, compareLatency, histogram("0.1"), older, 5, 35); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
}

func TestPrometheus_CountsFromARealServer(t *testing.T) {
	t.Parallel()
	var rounds atomic.Int64 // in each, the new version serves 10 requests and the old one 90
	application := func(run string, ok, failed int64) string {
		return strings.TrimPrefix(serve(t, func(*http.Request) string {
			n := rounds.Load()
			text := fmt.Sprintf("requests_total{run=%q,code=\"200\"} %d\n", run, n*ok)
			if n*failed > 0 {
				text += fmt.Sprintf("requests_total{run=%q,code=\"500\"} %d\n", run, n*failed)
			}
			for le, count := range map[string]int64{"0.1": ok, "1": ok + failed, "+Inf": ok + failed} {
				text += fmt.Sprintf("seconds_bucket{run=%q,le=%q} %d\n", run, le, n*count)
			}
			return text
		}), "http://")
	}
	server := startPrometheus(t, application("r2", 7, 3), application("r1", 90, 0))
	const all, bad, histogram = `requests_total{run="${{ deployment.run }}"}`, `requests_total{run="${{ deployment.run }}",code=~"5.."}`, `seconds_bucket{run="${{ deployment.run }}"}`
	take := func(compare, query, total string, cursor any) events.Result {
		job := workertest.New(t, map[string]any{"query": map[string]any{"prometheus": query}, "total": total, "compare": compare, "cursor": cursor, "window": "30s",
			"version": map[string]any{keyRun: "r2"}, "baseline": map[string]any{keyRun: "r1"}})
		job.Environment = &events.TaskEnvironment{Name: "production", Config: map[string]any{"prometheus": server}}
		return New(Options{}).Do(t.Context(), job)
	}
	deadline := time.Now().Add(3 * time.Minute)
	poll := func(state func() (done bool, detail any)) {
		t.Helper()
		for done, detail := state(); !done; done, detail = state() {
			if time.Sleep(100 * time.Millisecond); time.Now().After(deadline) {
				t.Fatal(detail)
			}
		}
	}
	poll(func() (bool, any) { r := take(compareErrors, bad, all, nil); return r.Error == nil, r.Error })
	for query, want := range map[string]string{
		strings.Replace(bad, "requests", "reqests", 1):  "check the metric and label names",
		strings.Replace(bad, "code", "status", 1):       "check the metric and label names",
		strings.Replace(bad, `}}"`, `}}x"`, 1):          "check the metric and label names",
		strings.Replace(bad, "code", `job="x",code`, 1): "check the metric and label names",
		strings.Replace(bad, "=~", "=", 1):              "matches no HTTP status",
		`requests_total{code="500"}`:                    "is the same for the new and the old version",
		"sum(" + bad + ")":                              "not a series selector",
	} {
		checkResult(t, take(compareErrors, query, all, nil), 0, nil, want)
	}
	checkResult(t, take(compareErrors, bad, "x"+all, nil), 0, nil, "no current Prometheus series")

	start := fmt.Sprint(time.Now().UnixMilli() - 30_000)
	var cursor any = start
	var sum [4]int64
	poll(func() (bool, any) {
		if rounds.Load() < 10 {
			rounds.Add(1)
		}
		r := take(compareErrors, bad, all, cursor)
		if r.Error != nil { // scrapes time out on a busy machine
			return false, r.Error
		}
		for i, name := range []string{"total", "bad", "baselineTotal", "baselineBad"} {
			sum[i] += r.Outputs[name].(int64)
		}
		cursor = r.Outputs["cursor"]
		if sum[0] > 100 || sum[1] > 30 || sum[2] > 900 || sum[3] > 0 {
			t.Fatalf("events were counted twice: %v", sum)
		}
		r = take(compareLatency, histogram, "", start)
		got := fmt.Sprint(r.Outputs["bounds"], r.Outputs["buckets"], r.Outputs["baselineBuckets"])
		return sum == [4]int64{100, 30, 900, 0} && got == "[0.1 1] [70 30 0] [900 0 0]", []any{sum, got, r.Error}
	})
}
