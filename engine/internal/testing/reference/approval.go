package reference

import (
	"maps"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/workflows"
)

// openApproval starts collecting votes.
func (w *stateVisit) openApproval(a *workflows.Approval) {
	w.awaitingApproval, w.approvalSpec, w.votes, w.deadline = true, a, nil, 0
	if d := a.Expires.D().Milliseconds(); d > 0 {
		w.deadline = w.interp.now + d
	}
}

// recordVote stores a user's decision if it is valid.
func (w *stateVisit) recordVote(in Input) {
	if !w.awaitingApproval || w.deadline > 0 && w.deadline <= w.interp.now || !w.canVote(in.By, in.Kind) {
		return
	}
	yes := in.Kind == "approve"
	for i, s := range w.votes {
		if s.user == in.By {
			if s.approved == yes {
				return // each user counts once
			}
			w.votes = slices.Delete(w.votes, i, i+1)
			break
		}
	}
	w.votes = append(w.votes, vote{in.By, yes, w.interp.now})
}

// canVote reports whether a user's decision is valid. With a rule, users outside the
// quorum's roles can approve, but rejecting always requires one of those roles.
func (w *stateVisit) canVote(user, decision string) bool {
	a := w.approvalSpec
	roles := w.interp.catalog.RolesOf(user)
	switch {
	case !w.interp.isAllowed(user, workflows.ActRunApprove), slices.Contains(a.Exclude, user), slices.Contains(a.Exclude, "starter") && user == w.interp.startedBy:
		return false
	case len(a.Quorum) == 0 || a.Rule != nil && decision == "approve":
		return true
	}
	return slices.ContainsFunc(a.Quorum, func(s *workflows.Seat) bool { return slices.Contains(roles, s.Role) })
}

// approvalOutcome returns the outcome and error code, and whether the vote is
// decided.
func (w *stateVisit) approvalOutcome() (string, string, bool) {
	a := w.approvalSpec
	if w.deadline > 0 && w.deadline <= w.interp.now {
		return "expired", "expired", true
	}
	scope := map[string]any{"approvals": w.votesForExpr(true), "rejections": w.votesForExpr(false)}
	if len(w.votesForExpr(false)) > 0 {
		if a.Reject == nil {
			return "rejected", "rejected", true
		}
		switch over, err := w.interp.evalCondition(a.Reject, scope); {
		case err != nil:
			return "", "", false
		case over:
			return "rejected", "rejected", true
		}
	}
	if a.Auto != nil {
		if auto, err := w.interp.evalCondition(a.Auto, scope); err == nil && auto {
			return "succeeded", "", true
		}
	}
	if a.Rule != nil {
		if ok, err := w.interp.evalCondition(a.Rule, scope); err != nil || !ok {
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
	for _, s := range w.votes {
		if s.approved {
			people[s.user] = w.interp.catalog.RolesOf(s.user)
		}
	}
	return "succeeded", "", canFillSeats(seats, people)
}

// votesForExpr returns the approvals or the rejections in the form that expressions
// use.
func (w *stateVisit) votesForExpr(approved bool) []any {
	list := []any{}
	for _, s := range w.votes {
		if s.approved == approved {
			roles := []any{}
			for _, r := range w.interp.catalog.RolesOf(s.user) {
				roles = append(roles, r)
			}
			list = append(list, map[string]any{"user": s.user, "roles": roles, "comment": "", "at": fromUnixMillis(s.at), "via": ""})
		}
	}
	return list
}

// canFillSeats reports whether every role that the quorum requires can be assigned
// to a different user. It uses exhaustive search.
func canFillSeats(seats []string, people map[string][]string) bool {
	if len(seats) == 0 {
		return true
	}
	for who, roles := range people {
		if slices.Contains(roles, seats[0]) {
			rest := maps.Clone(people)
			delete(rest, who)
			if canFillSeats(seats[1:], rest) {
				return true
			}
		}
	}
	return false
}

// toUnixMillis converts a time.Time to milliseconds, and anything else to 0.
func toUnixMillis(v any) int64 {
	if t, ok := v.(time.Time); ok {
		return t.UnixMilli()
	}
	return 0
}
