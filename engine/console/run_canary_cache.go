package console

import (
	"maps"
	"slices"
	"sync"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// canaryAnalysis is what a run's records say about its canaries.
type canaryAnalysis struct {
	metrics      []*canaryMetric
	results      []events.Happening // of the completed analyses, oldest first
	environments map[string]string  // by the state that deploys to them
	cursor       uint64             // of the last record that was read
}

// maxCachedAnalyses is the maximum number of entries in an analysisCache.
const maxCachedAnalyses = 32

// analysisCache keeps analyses by run, so that a page reads only the new records. Its
// entries are never modified.
type analysisCache struct {
	sync.Mutex
	entries map[string]*canaryAnalysis
}

// loadCanaryAnalysis reads all samples and results from a run's records. It calls the
// service even if they are cached, so the user's permissions always apply.
func loadCanaryAnalysis(v *userRequest, r *events.RunView) (*canaryAnalysis, error) {
	if !slices.ContainsFunc(r.Path, func(s events.Step) bool {
		return slices.Contains([]string{"deploy", "release", "parallel", "forEach"}, s.Kind)
	}) {
		return &canaryAnalysis{}, nil
	}
	cache := &v.console.analyses
	cache.Lock()
	a := cache.entries[r.ID].clone()
	cache.Unlock()
	for q := (events.GetRun{Run: r.ID, After: a.cursor}); ; {
		part, err := queryService[events.Records](v, events.VerbRecords, q)
		if err != nil {
			return nil, err
		}
		for _, stored := range part.Records {
			if err := a.addRecord(stored); err != nil {
				return nil, err
			}
		}
		if part.Next <= q.After {
			break
		}
		q.After = part.Next
	}
	cache.Lock()
	if cache.entries == nil || len(cache.entries) >= maxCachedAnalyses && cache.entries[r.ID] == nil {
		cache.entries = map[string]*canaryAnalysis{}
	}
	cache.entries[r.ID] = a.clone()
	cache.Unlock()
	for _, m := range a.metrics {
		m.selectEstimates()
	}
	return a, nil
}

func (a *canaryAnalysis) addRecord(stored events.StoredRecord) error {
	if stored.Seq <= a.cursor {
		return nil
	}
	rec, err := record.Decode(stored.Record)
	if err != nil {
		return err
	}
	a.metrics, a.cursor = appendSamples(a.metrics, rec), stored.Seq
	for _, e := range rec.Events {
		switch e.Type {
		case events.StateEntered: // the results of an earlier visit are not about this canary
			a.results = slices.DeleteFunc(a.results, func(h events.Happening) bool { return isWithinState(h.State, e.Data.State) })
		case events.DeploymentStep:
			a.environments[e.Data.State] = e.Data.Environment
		case events.DeploymentJudged:
			a.results = append(a.results, e.Data)
		}
	}
	return nil
}

// clone returns a copy that can be modified. a may be nil.
func (a *canaryAnalysis) clone() *canaryAnalysis {
	if a == nil {
		return &canaryAnalysis{environments: map[string]string{}}
	}
	c := &canaryAnalysis{results: slices.Clone(a.results), environments: maps.Clone(a.environments), cursor: a.cursor}
	for _, m := range a.metrics {
		m := *m
		if m.Samples = slices.Clone(m.Samples); m.Comparison != nil {
			m.Comparison = new(*m.Comparison)
		}
		c.metrics = append(c.metrics, &m)
	}
	return c
}
