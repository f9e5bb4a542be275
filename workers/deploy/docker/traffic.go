package docker

import (
	"context"
	"errors"
	"net/url"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// sampleHosts calls sample for each host with that host's part of r.Cursor, and returns
// the combination of the cursors that the calls return.
func (f hostGroup) sampleHosts(r deploy.Request, sample func(groupHost, deploy.Request) (cursor string, err error)) (string, error) {
	start, _ := url.ParseQuery(r.Cursor) // a host without a valid cursor covers the window
	end := url.Values{}
	for _, m := range f {
		r.Cursor = start.Get(m.name)
		cursor, err := sample(m, r)
		if err != nil {
			return "", err
		}
		if cursor != "" {
			end.Set(m.name, cursor)
		}
	}
	return end.Encode(), nil
}

// collectTraffic sums the traffic metrics of all routers. Percentiles are those of the
// slowest host. There is a comparison only if every host provides one.
func (f hostGroup) collectTraffic(ctx context.Context, r deploy.Request, window time.Duration) (all deploy.Seen, err error) {
	var comparisons []*deploy.Comparison
	all.Cursor, err = f.sampleHosts(r, func(m groupHost, r deploy.Request) (string, error) {
		seen, err := m.deployer.Watch(ctx, r, window)
		all.Window = max(all.Window, seen.Window)
		all.New, all.Old = addTraffic(all.New, seen.New), addTraffic(all.Old, seen.Old)
		comparisons = append(comparisons, seen.Comparison)
		return seen.Cursor, err
	})
	if err == nil && !slices.Contains(comparisons, nil) {
		all.Comparison, err = sumComparisons(comparisons)
	}
	return all, err
}

func addTraffic(a, b deploy.Traffic) deploy.Traffic {
	return deploy.Traffic{Requests: a.Requests + b.Requests, Errors: a.Errors + b.Errors,
		P50: max(a.P50, b.P50), P95: max(a.P95, b.P95), P99: max(a.P99, b.P99)}
}

func sumComparisons(list []*deploy.Comparison) (sum *deploy.Comparison, err error) {
	for _, c := range list {
		if sum == nil {
			sum = c
			continue
		}
		if !slices.Equal(sum.Bounds, c.Bounds) || len(sum.New.Buckets) != len(c.New.Buckets) || len(sum.Old.Buckets) != len(c.Old.Buckets) {
			return nil, errors.New("the hosts' routers use different latency buckets; run the same Penstock version on every host")
		}
		addCounts(&sum.New, c.New)
		addCounts(&sum.Old, c.Old)
	}
	return sum, nil
}

func addCounts(sum *deploy.Counts, c deploy.Counts) {
	sum.Total += c.Total
	sum.Bad += c.Bad
	for i, n := range c.Buckets {
		sum.Buckets[i] += n
	}
}
