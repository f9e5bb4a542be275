package service

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/index/measures"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// A group hold is an ordinary hold with the same ID in several environments. Each
// environment authorizes, records and audits it like a single hold.

// IsProduction reports whether the DORA metrics count an environment as production.
func IsProduction(e events.EnvironmentView) bool {
	return !e.Undefined && measures.PlaceOf(e.Name, e.Labels).Production
}

func (s *Service) holdGroup(ctx context.Context, who Principal, req events.HoldEnvironments) (*events.HoldResults, error) {
	names, err := s.selectGroup(who, req, false)
	switch {
	case err != nil:
		return nil, err
	case strings.TrimSpace(req.Reason) == "":
		return nil, requestErrorf(events.CodeInvalid, "a hold on several environments requires a reason")
	}
	id := events.GroupHoldPrefix + record.Derive("hold", who.Kind, who.Name, req.ID)
	results, _ := parallelMap(names, func(name string) (events.HoldResult, error) { // errors are part of each result
		result := s.sendGroupCommand(ctx, who, events.VerbEnvHold, events.HoldEnvironment{ID: id, Environment: name, Reason: req.Reason, Until: req.Until})
		result.OtherHolds = withoutHold(s.environmentView(name, s.o.Index.Environment(name)).Holds, id)
		return result, nil
	})
	return &events.HoldResults{Hold: id, Environments: results}, nil
}

func (s *Service) unholdGroup(ctx context.Context, who Principal, req events.HoldEnvironments) (*events.HoldResults, error) {
	names, err := s.selectGroup(who, req, true)
	if err != nil {
		return nil, err
	}
	holds, err := parallelMap(names, func(name string) ([]events.HoldView, error) {
		state, _, err := s.o.Owner.State(ctx, record.Environment, name) // the index may not have a new hold yet
		e, _ := state.(*env.Environment)
		return s.environmentView(name, e).Holds, err
	})
	if err != nil {
		return nil, err
	}
	id, err := chooseGroupHold(slices.Concat(holds...), req.Hold, s.o.Definitions.Current().Person(who.Name))
	if err != nil {
		return nil, err
	}
	results, _ := parallelMap(names, func(name string) (events.HoldResult, error) { // errors are part of each result
		i := slices.Index(names, name)
		result, others := events.HoldResult{Environment: s.displayName(name)}, withoutHold(holds[i], id)
		if len(others) < len(holds[i]) {
			result = s.sendGroupCommand(ctx, who, events.VerbEnvUnhold, events.HoldEnvironment{ID: req.ID, Environment: name, Hold: id, Reason: req.Reason})
		}
		result.OtherHolds = others
		return result, nil
	})
	return &events.HoldResults{Hold: id, Environments: results}, nil
}

// selectGroup returns the original names of the environments that a request selects.
// If deleted is true, it includes those whose definitions were deleted.
func (s *Service) selectGroup(who Principal, req events.HoldEnvironments, deleted bool) ([]string, error) {
	if err := s.authorizeOperation(who, lookupOperation(events.VerbEnvironments)); err != nil { // the response lists names
		return nil, err
	}
	cat := s.o.Definitions.Current()
	pattern := req.Pattern
	if isExactName(pattern) {
		pattern = cat.Known(pattern)
	}
	names, _ := s.selectEnvironments(events.ListEnvironments{Environment: pattern})
	names = slices.DeleteFunc(names, func(name string) bool {
		if def := cat.Environments[name]; def != nil {
			return !workflows.HasLabels(def.Metadata.Labels, req.Labels)
		}
		return !deleted || len(req.Labels) > 0
	})
	if len(names) > 0 {
		return names, nil
	}
	var labels []string
	for _, name := range slices.Sorted(maps.Keys(req.Labels)) {
		labels = append(labels, name+"="+req.Labels[name])
	}
	return nil, notFoundErrorf(events.MissingEnvironment, "no environment matches %q%s", req.Pattern, prefixIfSet(" with label ", render.And(labels)))
}

// maxListedHolds is how many holds an error message lists.
const maxListedHolds = 10

// chooseGroupHold returns the ID of the hold to release: the requested one, or else the
// only group hold that user has placed.
func chooseGroupHold(holds []events.HoldView, requested, user string) (string, error) {
	var candidates, groups, singles []string
	seen := map[string]bool{}
	for _, h := range holds {
		if seen[h.ID] {
			continue
		}
		seen[h.ID] = true
		isGroup := strings.HasPrefix(h.ID, events.GroupHoldPrefix)
		if text := fmt.Sprintf("%s (by %s%s)", h.ID, h.By, prefixIfSet(": ", render.Truncate(h.Reason, 80))); isGroup {
			groups = append(groups, text)
		} else {
			singles = append(singles, text)
		}
		if h.ID == requested || requested == "" && h.By == user && isGroup {
			candidates = append(candidates, h.ID)
		}
	}
	active := render.And(render.Limit(append(groups, singles...), maxListedHolds))
	switch {
	case len(candidates) == 1:
		return candidates[0], nil
	case len(holds) == 0:
		return "", requestErrorf(events.CodeConflict, "none of these environments is on hold")
	case requested != "":
		return "", requestErrorf(events.CodeConflict, "none of these environments has the hold %q; their holds are %s", requested, active)
	}
	return "", requestErrorf(events.CodeConflict, "nothing was released, because %s has %s on these environments; choose a hold by its ID. The active holds of all users are %s", user, render.Count(len(candidates), "group hold"), active)
}

// sendGroupCommand places or releases the hold in one environment.
func (s *Service) sendGroupCommand(ctx context.Context, who Principal, verb string, req events.HoldEnvironment) events.HoldResult {
	body, err := json.Marshal(req)
	a := events.Answer{}
	if err != nil {
		a = errorToAnswer(err)
	} else {
		a = s.Handle(ctx, who, verb, body)
	}
	result := events.HoldResult{Environment: s.displayName(req.Environment), Changed: errorUnlessApplied(a) == nil}
	if !result.Changed {
		result.Code, result.Error = cmp.Or(a.Code, a.Status), cmp.Or(a.Reason, "the engine is busy")
	}
	return result
}

func withoutHold(holds []events.HoldView, id string) []events.HoldView {
	return slices.DeleteFunc(slices.Clone(holds), func(h events.HoldView) bool { return h.ID == id })
}
