package service

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// commitsSince returns the indexes in h of the commits that are reachable from the
// built commit but not from the commit since, as git log since..HEAD would list
// them. known is false if h does not mention since. total is 0 if the number of
// commits beyond those listed is unknown.
func commitsSince(h *events.CommitHistory, since string) (indexes []int, total int, complete, known bool) {
	indexOf := map[string]int{}
	for i, c := range h.Commits {
		indexOf[c.Commit] = i
	}
	bases := []string{since}
	ran, reported := h.Since[since]
	if reported {
		bases = ran.Bases
	} else if _, listed := indexOf[since]; !listed {
		return nil, 0, false, false
	}
	inBase := make([]bool, len(h.Commits)) // marks the commits that are reachable from since
	for _, b := range bases {
		if i, ok := indexOf[b]; ok {
			inBase[i] = true
		}
	}
	complete = true
	for i, c := range h.Commits { // one pass suffices, because the history lists children before their parents
		for _, p := range c.Parents {
			if p > i && p < len(inBase) {
				inBase[p] = inBase[p] || inBase[i]
			} else if !inBase[i] && h.More {
				complete = false
			}
		}
		if !inBase[i] {
			indexes = append(indexes, i)
		}
	}
	if reported {
		return indexes, ran.Commits, len(indexes) == ran.Commits, true
	}
	if complete {
		total = len(indexes)
	}
	return indexes, total, complete, true
}

// maxCachedHistories is how many commit histories are cached.
const maxCachedHistories = 500

// findCommitHistory returns the history of a commit as reported by a build in one of
// the runs, or nil. The history is stored only in the record of that build's result.
func (s *Service) findCommitHistory(ctx context.Context, commit string, runs []string) (*events.CommitHistory, error) {
	for _, id := range runs {
		key := [2]string{id, commit}
		if h, known := s.commitHistoryCache.get(key); known {
			return h, nil
		}
		line, indexed := s.o.Index.Run(id)
		if searched, known := s.noHistoryCache.get(key); known && indexed && searched == line.Records {
			continue
		}
		h, err := s.readCommitHistory(ctx, id, commit)
		if err != nil {
			return nil, err
		}
		if h != nil {
			s.commitHistoryCache.put(key, h, 1, maxCachedHistories)
			return h, nil
		}
		s.noHistoryCache.put(key, line.Records, 1, maxCachedHistories)
	}
	return nil, nil
}

// readCommitHistory reads the reported history of a commit from the records of a
// run.
func (s *Service) readCommitHistory(ctx context.Context, id, commit string) (*events.CommitHistory, error) {
	list, err := s.loadRunRecords(ctx, id)
	if err != nil {
		return nil, err
	}
	for _, e := range slices.Backward(list) {
		if !bytes.Contains(e.Data, []byte(`"`+events.FactHistory+`"`)) || !bytes.Contains(e.Data, []byte(commit)) {
			continue
		}
		r, err := record.Decode(e.Data)
		if err != nil {
			return nil, err
		}
		if r.In.Attempt == nil || r.In.Attempt.Result == nil || r.In.Attempt.Result.Facts["commit"] != commit {
			continue
		}
		var h events.CommitHistory
		p, err := json.Marshal(r.In.Attempt.Result.Facts[events.FactHistory])
		if err == nil && json.Unmarshal(p, &h) == nil && len(h.Commits) > 0 {
			return &h, nil // histories in any other format are ignored
		}
	}
	return nil, nil
}
