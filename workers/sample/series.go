package sample

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"time"

	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// series holds the raw samples of one counter.
type series struct {
	labels map[string]string
	points []point // the oldest first; never empty
}

// point is one scrape of a counter. All times here are in Unix milliseconds.
type point struct {
	at    int64
	value float64
}

// target identifies the process that a series was scraped from.
func (s series) target() [2]string { return [2]string{s.labels["job"], s.labels["instance"]} }

func (s series) lastScrape() int64 { return s.points[len(s.points)-1].at }

// fetch returns the raw samples of a selector between two times.
func (s *prometheusServer) fetch(ctx context.Context, of selector, from, to int64) ([]series, error) {
	data, err := s.query(ctx, fmt.Sprintf("%s[%ds]", of.text, (to-from+999)/1000), time.UnixMilli(to))
	if err != nil {
		return nil, err
	}
	var matrix []struct {
		Metric map[string]string `json:"metric"`
		Values [][2]any          `json:"values"`
	}
	if err := json.Unmarshal(data.Result, &matrix); err != nil || data.Type != "matrix" {
		return nil, kind.Fail(codeBadAnswer, "%s did not return raw samples for %s", s.url.Host, of.text)
	}
	list := make([]series, len(matrix))
	for i, m := range matrix {
		if len(m.Values) == 0 {
			return nil, kind.Fail(codeBadAnswer, "%s selects a native histogram; select counters or the _bucket series of a classic histogram", of.text)
		}
		list[i].labels = m.Metric
		for _, pair := range m.Values {
			seconds, _ := pair[0].(float64)
			text, _ := pair[1].(string)
			value, err := strconv.ParseFloat(text, 64)
			if err != nil || !(value >= 0 && value < 1<<53) {
				return nil, kind.Fail(codeBadAnswer, "series %s has the value %q, which is not a count", formatLabels(m.Metric), text)
			}
			list[i].points = append(list[i].points, point{int64(math.Round(seconds * 1000)), value})
		}
	}
	return list, nil
}

// scrapeInterval returns the longest of the series' usual intervals, or 0 if none has
// been scraped twice.
func scrapeInterval(list []series) (longest int64) {
	var ofYoung int64 // one or two gaps may both be due to failed scrapes
	for _, s := range list {
		var gaps []int64
		for i := 1; i < len(s.points); i++ {
			gaps = append(gaps, s.points[i].at-s.points[i-1].at)
		}
		if slices.Sort(gaps); len(gaps) > 2 {
			longest = max(longest, gaps[(len(gaps)-1)/2])
		} else if len(gaps) > 0 {
			ofYoung = max(ofYoung, gaps[0])
		}
	}
	if longest == 0 {
		return ofYoung
	}
	return longest
}

// firstScrapes returns the time of each target's earliest sample.
func firstScrapes(list []series) map[[2]string]int64 {
	first := map[[2]string]int64{}
	for _, s := range list {
		if at, ok := first[s.target()]; !ok || s.points[0].at < at {
			first[s.target()] = s.points[0].at
		}
	}
	return first
}

// discoveryDelay is how long a process may have served before its first scrape.
const discoveryDelay = 60_000

// increase is the growth of a counter between two scrapes.
type increase struct {
	since, at int64
	amount    float64
}

// increasesOf returns the increases of counters that reset together, such as the buckets
// of a histogram. A counter's first value is an increase if startsAtZero says so.
func increasesOf(together []series, startsAtZero func(series) bool) [][]increase {
	resets := map[int64]bool{}
	for _, s := range together {
		for i := 1; i < len(s.points); i++ {
			if s.points[i].value < s.points[i-1].value {
				resets[s.points[i].at] = true
			}
		}
	}
	all := make([][]increase, len(together))
	for n, s := range together {
		if first := s.points[0]; startsAtZero(s) {
			all[n] = append(all[n], increase{first.at - discoveryDelay, first.at, first.value})
		}
		for i, p := range s.points[1:] {
			before := s.points[i]
			if resets[p.at] {
				before.value = 0
			}
			if p.value > before.value {
				all[n] = append(all[n], increase{before.at, p.at, p.value - before.value})
			}
		}
	}
	return all
}

// counterIncreases returns the increases of independent counters.
func counterIncreases(list []series, startsAtZero func(series) bool) (all []increase) {
	for i := range list {
		all = append(all, increasesOf(list[i:i+1], startsAtZero)[0]...)
	}
	return all
}

// histogramIncreases returns the positive finite bounds of the histograms that were
// scraped after a time, and the increases of each cumulative bucket, including +Inf.
func histogramIncreases(list []series, after int64, startsAtZero func(series) bool) (bounds []float64, buckets [][]increase, err error) {
	histograms := map[string]map[float64]series{}
	for _, s := range list {
		bound, err := strconv.ParseFloat(s.labels["le"], 64)
		if err != nil || math.IsNaN(bound) {
			return nil, nil, kind.Fail(codeInput, "series %s has no numeric le label; to compare latency, select a histogram's _bucket series", formatLabels(s.labels))
		}
		if bound <= 0 || s.lastScrape() <= after {
			continue
		}
		labels := maps.Clone(s.labels)
		delete(labels, "le")
		key, _ := json.Marshal(labels) // marshaling strings cannot fail
		if histograms[string(key)] == nil {
			histograms[string(key)] = map[float64]series{}
		}
		histograms[string(key)][bound] = s
	}
	var layout []float64
	for _, key := range slices.Sorted(maps.Keys(histograms)) {
		own := slices.Sorted(maps.Keys(histograms[key]))
		if len(own) < 2 || !math.IsInf(own[len(own)-1], 1) {
			return nil, nil, kind.Fail(codeInput, "the histogram has only the buckets %v; select all of its buckets, including +Inf", own)
		}
		if layout == nil {
			layout, bounds, buckets = own, own[:len(own)-1], make([][]increase, len(own))
		} else if !slices.Equal(own, layout) {
			return nil, nil, layoutError(bounds, own[:len(own)-1])
		}
		together := make([]series, len(own))
		for i, bound := range own {
			together[i] = histograms[key][bound]
		}
		for i, increases := range increasesOf(together, startsAtZero) {
			buckets[i] = append(buckets[i], increases...)
		}
	}
	return bounds, buckets, nil
}

func layoutError(a, b []float64) error {
	return kind.Fail(codeBadAnswer, "the histograms have different buckets, %v and %v, so their latency cannot be compared; select histograms with the same buckets", a, b)
}
