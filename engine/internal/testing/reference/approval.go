package reference

import (
	"maps"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workflows"
)

// openApproval starts collecting votes.
func (w *work) askPeople(a *workflows.Approval) {
	w.asks, w.ask, w.said, w.due = true, a, nil, 0
	if d := a.Expires.D().Milliseconds(); d > 0 {
		w.due = w.t.now + d
	}
}

// recordVote stores a user's decision if it is valid.
func (w *work) hear(in Input) {
	if !w.asks || w.due > 0 && w.due <= w.t.now || !w.counts(in.By, in.Kind) {
		return
	}
	yes := in.Kind == "approve"
	for i, s := range w.said {
		if s.user == in.By {
			if s.yes == yes {
				return // each user counts once
			}
			w.said = slices.Delete(w.said, i, i+1)
			break
		}
	}
	w.said = append(w.said, word{in.By, yes, w.t.now})
}

// canVote reports whether a user's decision is valid. With a rule, users outside the
// quorum's roles can approve, but rejecting always requires one of those roles.
func (w *work) counts(user, decision string) bool {
	a := w.ask
	roles := w.t.c.RolesOf(user)
	switch {
	case !w.t.may(user, workflows.ActRunApprove), slices.Contains(a.Exclude, user), slices.Contains(a.Exclude, "starter") && user == w.t.by:
		return false
	case len(a.Quorum) == 0 || a.Rule != nil && decision == "approve":
		return true
	}
	return slices.ContainsFunc(a.Quorum, func(s *workflows.Seat) bool { return slices.Contains(roles, s.Role) })
}

// approvalOutcome returns the outcome and error code, and whether the vote is
// decided.
func (w *work) approval() (string, string, bool) {
	a := w.ask
	if w.due > 0 && w.due <= w.t.now {
		return "expired", "expired", true
	}
	scope := map[string]any{"approvals": w.words(true), "rejections": w.words(false)}
	if len(w.words(false)) > 0 {
		if a.Reject == nil {
			return "rejected", "rejected", true
		}
		switch over, err := w.t.holds(a.Reject, scope); {
		case err != nil:
			return "", "", false
		case over:
			return "rejected", "rejected", true
		}
	}
	if a.Auto != nil {
		if auto, err := w.t.holds(a.Auto, scope); err == nil && auto {
			return "succeeded", "", true
		}
	}
	if a.Rule != nil {
		if ok, err := w.t.holds(a.Rule, scope); err != nil || !ok {
			return "", "", false
		}
	}
	var seats []string
	for _, s := range a.Quorum {
		for range s.Count {
			seats = append(seats, s.Role)
		}
	}
	people := map[string][]string{}
	for _, s := range w.said {
		if s.yes {
			people[s.user] = w.t.c.RolesOf(s.user)
		}
	}
	return "succeeded", "", seated(seats, people)
}

// votesForExpr returns the approvals or the rejections in the form that expressions
// use.
func (w *work) words(yes bool) []any {
	list := []any{}
	for _, s := range w.said {
		if s.yes == yes {
			roles := []any{}
			for _, r := range w.t.c.RolesOf(s.user) {
				roles = append(roles, r)
			}
			list = append(list, map[string]any{"user": s.user, "roles": roles, "comment": "", "at": at(s.at), "via": ""})
		}
	}
	return list
}

// canFillSeats reports whether each seat can go to a different user, by exhaustive
// search.
func seated(seats []string, people map[string][]string) bool {
	if len(seats) == 0 {
		return true
	}
	for who, roles := range people {
		if slices.Contains(roles, seats[0]) {
			rest := maps.Clone(people)
			delete(rest, who)
			if seated(seats[1:], rest) {
				return true
			}
		}
	}
	return false
}

// toUnixMillis converts a time.Time to milliseconds, and anything else to 0.
func millis(v any) int64 {
	if t, ok := v.(time.Time); ok {
		return t.UnixMilli()
	}
	return 0
}
