package service

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// maxFlagRowsPerPage is the number of environments, summed over all flags, after which
// a limited page ends.
const maxFlagRowsPerPage = 500

// listFlags returns a page of flags with their state in the selected environments.
func (s *Service) listFlags(ctx context.Context, who Principal, req events.ListFlags) (*events.Flags, error) {
	names, mayRead := s.currentFlagNames(), s.flagReadFilter(who)
	cat, out := names.catalog, events.Flags{Flags: []events.FlagView{}}
	selected, environments, err := s.selectFlags(names, req)
	if err != nil {
		return nil, err
	}
	rows := 0
	for _, name := range selected {
		if req.Limit > 0 && (len(out.Flags) == req.Limit || rows >= maxFlagRowsPerPage) {
			out.Next = out.Flags[len(out.Flags)-1].Name
			break
		}
		def, used := cat.Flags[name], s.usedFlagEnvironments(who, cat, name)
		v := events.FlagView{Name: name, Released: def.Spec.On(), Default: def.Spec.Off(), Debt: s.staleFlagReason(ctx, names, def, used), Environments: []events.FlagPlaceView{}}
		if mayRead(name) {
			v.Description = def.Metadata.Description
			for _, rule := range def.Spec.Targeting {
				v.Targeting = append(v.Targeting, rule.Variant+" where "+rule.When.Source)
			}
		}
		if req.Used {
			v.Environments = append(v.Environments, slices.DeleteFunc(used, func(p events.FlagPlaceView) bool {
				_, found := slices.BinarySearch(environments, p.Environment)
				return !found
			})...)
		} else {
			for _, in := range environments {
				v.Environments = append(v.Environments, s.flagEnvironmentView(who, cat, name, in))
			}
		}
		out.Flags, rows = append(out.Flags, v), rows+len(v.Environments)
	}
	return &out, nil
}

// selectFlags returns the sorted names of the flags after the cursor and of the
// environments that a request selects. A name without a wildcard must exist.
func (s *Service) selectFlags(names *flagNames, req events.ListFlags) (flags, environments []string, err error) {
	cat := names.catalog
	if flags = matchNames(names.flags, req.Flag); len(flags) == 0 && isExactName(req.Flag) {
		return nil, nil, unknownNameError(events.MissingFlag, req.Flag, cat.Flags)
	}
	if environments = matchNames(names.environments, cat.Called(req.Environment)); len(environments) == 0 && isExactName(req.Environment) {
		return nil, nil, s.environmentNotFound(req.Environment)
	}
	start, found := slices.BinarySearch(flags, req.Cursor)
	if found {
		start++
	}
	return flags[start:], environments, nil
}

func isExactName(pattern string) bool { return pattern != "" && !strings.Contains(pattern, "*") }

// matchNames returns the sorted names that match a pattern, or all of them if it is
// empty. The result must not be modified.
func matchNames(sorted []string, pattern string) []string {
	switch i, found := slices.BinarySearch(sorted, pattern); {
	case pattern == "":
		return sorted
	case found:
		return sorted[i : i+1]
	}
	return slices.DeleteFunc(slices.Clone(sorted), func(name string) bool { return !workflows.Match(pattern, name) })
}

// usedFlagEnvironments returns the state of a flag in the environments where it has a
// share or a release, or is turned off, sorted by name.
func (s *Service) usedFlagEnvironments(who Principal, cat *workflows.Catalog, flag string) (used []events.FlagPlaceView) {
	names := slices.AppendSeq(s.o.Index.FlagEnvironments(flag), maps.Keys(cat.Flags[flag].Spec.Shares))
	for _, place := range s.o.Flags.Queue().Places() {
		if queued, in, _ := workflows.CutFlagPlace(place); queued == flag {
			names = append(names, in)
		}
	}
	for i, name := range names {
		names[i] = cat.Called(name)
	}
	slices.Sort(names)
	for _, in := range slices.Compact(names) {
		if cat.Environments[in] == nil {
			continue
		}
		if p := s.flagEnvironmentView(who, cat, flag, in); p.Share > 0 || p.Run != "" || p.Holder != "" || p.Off != nil {
			used = append(used, p)
		}
	}
	return used
}

// flagReadFilter returns a function that reports whether a principal may read the
// definition of a flag. Everyone with a permission may read its name and state.
func (s *Service) flagReadFilter(who Principal) func(flag string) bool {
	r, ownerless := s.readAccess(who), s.o.Definitions.Owner() == ""
	return func(flag string) bool { return ownerless || r.Document(workflows.KindFlag, flag) }
}

// flagNames holds the names in a catalog that flag lists need, so that a request does
// not have to visit every definition.
type flagNames struct {
	catalog      *workflows.Catalog
	flags        []string            // sorted
	environments []string            // current names, sorted
	byService    map[string][]string // environments by their service label
}

func (s *Service) currentFlagNames() *flagNames {
	cat := s.o.Definitions.Current()
	if names := s.flagNames.Load(); names != nil && names.catalog == cat {
		return names
	}
	names := &flagNames{catalog: cat, flags: slices.Sorted(maps.Keys(cat.Flags)), byService: map[string][]string{}}
	for _, name := range slices.Sorted(maps.Keys(cat.Environments)) {
		if cat.Called(name) == name {
			service := cat.Environments[name].Metadata.Labels["service"]
			names.environments, names.byService[service] = append(names.environments, name), append(names.byService[service], name)
		}
	}
	s.flagNames.Store(names)
	return names
}

// withUnusedSamples adds, for each service that uses a flag, one of its environments
// that does not. That is enough to tell whether all users get the same variant.
func (n *flagNames) withUnusedSamples(used []events.FlagPlaceView) []events.FlagPlaceView {
	if len(used) == 0 && len(n.environments) > 0 {
		return []events.FlagPlaceView{{Environment: n.environments[0]}}
	}
	all, isUsed, services := slices.Clone(used), map[string]bool{}, map[string]bool{}
	for _, p := range used {
		isUsed[p.Environment], services[n.catalog.Environments[p.Environment].Metadata.Labels["service"]] = true, true
	}
	for service := range services {
		if i := slices.IndexFunc(n.byService[service], func(name string) bool { return !isUsed[name] }); i >= 0 {
			all = append(all, events.FlagPlaceView{Environment: n.byService[service][i]})
		}
	}
	return all
}
