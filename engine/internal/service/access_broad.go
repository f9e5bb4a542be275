package service

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// usageLookback is how far back the use of permissions is checked.
const usageLookback = 90 * 24 * time.Hour

// permissionUse is an action that a user performed on a resource: an environment,
// the KIND/NAME of a definition, or "".
type permissionUse struct{ action, by, resource string }

// listBroadPermissions returns the permissions that apply more broadly than written,
// with what they were used for and the permissions that would preserve that use.
func (s *Service) listBroadPermissions(ctx context.Context) (*events.Access, error) {
	cat := s.o.Definitions.Current()
	out, texts := &events.Access{Definitions: cat.Digest}, s.o.Definitions.Wide()
	if len(texts) == 0 {
		return out, nil
	}
	uses, err := s.recentPermissionUses(ctx, cat)
	if err != nil {
		return nil, err
	}
	for i, p := range cat.WideLines() {
		w := events.Wide{What: texts[i]}
		var by []permissionUse
		for u, at := range uses {
			thing := workflows.EnvironmentOf(u.resource)
			if u.action == workflows.ActApply || u.action == workflows.ActEventSend {
				thing, _ = cat.Thing(u.action, u.resource) // these actions apply to other kinds of resources than environments
			}
			if roles := cat.RolesOf(u.by); slices.Contains(cat.Lines(roles, u.action), p) && !cat.Permits(roles, u.action, thing) {
				w.Used = append(w.Used, fmt.Sprintf("%s by %s%s, last on %s", u.action, u.by, prefixIfSet(" on ", u.resource), at.Format(time.DateOnly)))
				by = append(by, u)
			}
		}
		w.Keep = suggestPermissions(p.Roles, by)
		slices.Sort(w.Used)
		out.Wide = append(out.Wide, w)
	}
	return out, nil
}

// suggestPermissions returns the permissions that would allow these roles the given
// uses. It omits Roles documents, which no restricted permission may apply.
func suggestPermissions(roles []string, uses []permissionUse) string {
	var lines []string
	for _, of := range []struct{ actions, limit string }{{"environment.", "environments"}, {workflows.ActApply, "definitions"}, {workflows.ActEventSend, ""}} {
		var actions, things []string
		for _, u := range uses {
			if strings.HasPrefix(u.action, of.actions) && !strings.HasPrefix(u.resource, workflows.KindRoles+"/") {
				actions, things = append(actions, u.action), append(things, u.resource)
			}
		}
		switch line := fmt.Sprintf("{roles: [%s], allow: [%s]", strings.Join(roles, ", "), joinSortedUnique(actions)); {
		case len(actions) == 0:
		case of.limit == "":
			lines = append(lines, line+"}")
		default:
			lines = append(lines, fmt.Sprintf("%s, %s: [%s]}", line, of.limit, joinSortedUnique(things)))
		}
	}
	return strings.Join(lines, ", ")
}

func joinSortedUnique(names []string) string {
	slices.Sort(names)
	return strings.Join(slices.Compact(names), ", ")
}

// recentPermissionUses returns the recent user actions that are not tied to a
// workflow, with the last time of each.
func (s *Service) recentPermissionUses(ctx context.Context, cat *workflows.Catalog) (map[permissionUse]time.Time, error) {
	found, since := map[permissionUse]time.Time{}, s.Now().Add(-usageLookback)
	for _, name := range s.o.Index.Places(cat) {
		list, err := audit.History(ctx, s.o.Journal, s.o.Audit, record.Environment, name, since)
		if err != nil {
			return nil, err
		}
		for _, e := range list {
			r, err := record.Decode(e.Data)
			if err != nil {
				return nil, err
			}
			if action := actionByInputKind[r.In.Kind]; action != "" && r.Answer.Status == events.StatusApplied && e.Time.After(since) {
				found[permissionUse{action, r.In.By, name}] = e.Time.UTC()
			}
		}
	}
	err := audit.Diary(ctx, s.o.Audit, audit.Query{Since: since}, func(m *audit.Message) error {
		for _, n := range m.Notes {
			at := time.UnixMilli(n.At).UTC()
			switch {
			case n.Status != events.StatusApplied:
			case n.Verb == events.VerbPublish:
				found[permissionUse{workflows.ActEventSend, n.By, ""}] = at
			case n.Verb == events.VerbApply:
				note, _ := DecodeApplyNote(n.What)
				for _, d := range note.Documents {
					found[permissionUse{workflows.ActApply, n.By, d.Path()}] = at
				}
			}
		}
		return nil
	})
	return found, err
}
