package workflows

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows/internal/quorum"
)

// checkQuorum checks that enough distinct users hold the roles, may approve runs of
// the workflow, and are not excluded.
func (k *docChecker) checkQuorum(w *Workflow, path string, a *Approval) {
	limited := map[string][]string{} // eligible users by role
	seats := map[string]int{}
	problemsBefore, mayApprove := len(k.problems), k.approversOf(w, a)
	for i, seat := range a.Quorum {
		at := indexPath(path+".quorum", i)
		if seat.Role == "" || !k.requireKnownName(at+".role", refRole, seat.Role, k.roleNames()) || seat.Role == AdministratorR {
			continue
		}
		if k.catalog.HeldByGroups(seat.Role) {
			if k.catalog.hasPermissions() && !mayApprove([]string{seat.Role}) && len(k.eligibleApprovers(mayApprove, seat.Role)) < seat.Count {
				k.errorAtValue(at+".role", "may-not-approve", "give the role run.approve under permissions", "role %q is not allowed to approve runs of %s", seat.Role, w.Metadata.Name)
			}
			continue
		}
		holders, people := k.withoutExcluded(k.catalog.Holders(seat.Role), a), k.withoutExcluded(k.eligibleApprovers(mayApprove, seat.Role), a)
		if len(people) < seat.Count {
			if len(holders) >= seat.Count {
				k.errorAtValue(at+".role", "may-not-approve", "give the role run.approve under permissions", "role %q is not allowed to approve runs of %s", seat.Role, w.Metadata.Name)
				continue
			}
			k.errorAtValue(at+".count", "quorum-too-large", "add users to the role, or lower the count",
				"the quorum requires %s from %s, but %s", render.Count(seat.Count, "approval"), seat.Role, describeEligible(people))
			continue
		}
		limited[seat.Role] = people
		seats[seat.Role] += seat.Count
	}
	all := 0
	for _, seat := range a.Quorum {
		all += seat.Count
	}
	if all > maxSeats {
		k.errorAtKey(path+".quorum", "too-many", "require fewer approvers", "a quorum can require at most %d approvers, but this one requires %d", maxSeats, all)
		return
	}
	have, need := quorum.Filled(limited, seats)
	if have < need {
		k.errorAtKey(path+".quorum", "quorum-too-large", "each user counts toward only one role", "the quorum requires %d approvers, but only %d can count toward it", need, have)
		return
	}
	if len(k.problems) == problemsBefore {
		k.warnQuorumNeedsGroups(mayApprove, path, a)
	}
	k.warnNoSpareApprover(path, a, limited, seats)
}

// withoutExcluded removes the users that an approval excludes by name.
func (k *docChecker) withoutExcluded(people []string, a *Approval) []string {
	return slices.DeleteFunc(people, func(u string) bool {
		return slices.ContainsFunc(a.Exclude, func(name string) bool { return k.catalog.Person(name) == u })
	})
}

// warnQuorumNeedsGroups warns about a quorum that can be met only through group
// membership. The definitions do not show whether the identity provider supplies
// groups.
func (k *docChecker) warnQuorumNeedsGroups(mayApprove approverTest, path string, a *Approval) {
	people, seats, at := map[string][]string{}, map[string]int{}, ""
	for i, seat := range a.Quorum {
		people[seat.Role] = k.withoutExcluded(k.eligibleApprovers(mayApprove, seat.Role), a)
		seats[seat.Role] += seat.Count
		if at == "" && k.catalog.HeldByGroups(seat.Role) {
			at = indexPath(path+".quorum", i) + ".role"
		}
	}
	if filled, all := quorum.Filled(people, seats); at != "" && filled < all {
		k.warnAtValue(at, "quorum-of-groups", "also add users to the role by name",
			"this quorum cannot be met without a login that provides groups, because Penstock credentials belong to no group")
	}
}

// maxSeats is the maximum number of approvers in a quorum.
const maxSeats = 100

// maxHolders is the maximum number of users that warnNoSpareApprover tries to
// exclude.
const maxHolders = 200

// warnNoSpareApprover warns if the quorum cannot be met once one eligible user is
// excluded as an author or as the starter of the run.
func (k *docChecker) warnNoSpareApprover(path string, a *Approval, people map[string][]string, seats map[string]int) {
	var why []string
	if slices.Contains(a.Exclude, "authors") {
		why = append(why, "is an author")
	}
	if slices.Contains(a.Exclude, "starter") {
		why = append(why, "starts the run")
	}
	all := distinctUsers(people)
	if len(why) == 0 || len(all) > maxHolders {
		return
	}
	var needed []string
	for _, person := range all {
		rest := map[string][]string{}
		for role, all := range people {
			rest[role] = slices.DeleteFunc(slices.Clone(all), func(u string) bool { return u == person })
		}
		if filled, need := quorum.Filled(rest, seats); filled < need {
			needed = append(needed, person)
		}
	}
	if len(needed) > 0 {
		k.warnAtKey(path+".quorum", "quorum-without-spare", "add users to the roles", "the quorum cannot be met if %s %s", render.Or(render.Limit(needed, 5)), strings.Join(why, " or "))
	}
}

func distinctUsers(people map[string][]string) []string {
	var all []string
	for _, some := range people {
		all = append(all, some...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// hasPermissions reports whether any Roles document defines permissions. If none
// does, the permission to approve is not checked.
func (c *Catalog) hasPermissions() bool {
	return slices.ContainsFunc(c.Roles, func(doc *Roles) bool { return len(doc.Spec.Permissions) > 0 })
}

// approverTest reports whether a user with the given roles may decide on an approval.
type approverTest func(roles []string) bool

// approversOf returns the test for an approval of w. The approval of a rollout step is
// about the environment of its deployment, and with forEach about one member at a time.
func (k *docChecker) approversOf(w *Workflow, a *Approval) approverTest {
	resources := []Resource{ApprovalOf(w, a.Environments)}
	for _, s := range w.Spec.States {
		for _, b := range s.Bodies() {
			if d := b.Rollout(); d != nil {
				for _, step := range d.Steps {
					if step.Approval == a {
						names, _ := k.catalog.bodyEnvironments(b, s.ForEach)
						for _, name := range names {
							resources = append(resources, ApprovalOf(w, []string{name}))
						}
					}
				}
			}
		}
	}
	return func(roles []string) bool {
		return slices.ContainsFunc(resources, func(r Resource) bool { return k.catalog.Permits(roles, ActRunApprove, r) })
	}
}

// approversFor returns the test for the approvals that enter one of the environments, in
// any workflow.
func (k *docChecker) approversFor(environments []string) approverTest {
	return func(roles []string) bool {
		return k.catalog.Allows(roles, ActRunApprove, "") || slices.ContainsFunc(k.catalog.Lines(roles, ActRunApprove), func(p *Permission) bool {
			return (p.Environments != nil || p.Labels != nil) && slices.ContainsFunc(environments, func(name string) bool { return k.catalog.coversEnvironment(p, name) })
		})
	}
}

// eligibleApprovers returns the users who hold a role by name and may approve.
func (k *docChecker) eligibleApprovers(mayApprove approverTest, role string) []string {
	holders := k.catalog.Holders(role)
	if !k.catalog.hasPermissions() {
		return holders
	}
	return slices.DeleteFunc(holders, func(u string) bool { return !mayApprove(k.catalog.RolesOf(u)) })
}

func describeEligible(people []string) string {
	switch len(people) {
	case 0:
		return "no eligible user has that role"
	case 1:
		return "only " + people[0] + " has that role"
	}
	return "only " + render.And(people) + " have that role"
}

// checkApprovalRules warns about approval rules that can never pass, and about
// reject conditions that never read the rejections.
func (k *docChecker) checkApprovalRules(w *Workflow) {
	for _, s := range w.Ordered() {
		for at, a := range s.Approvals() {
			at = Join("spec.states", s.Name) + "." + at
			before := len(k.problems)
			for _, variant := range w.approvalVariants(a) {
				if len(k.problems) == before {
					k.warnUnsatisfiableRule(at+".rule", a.Rule, w.Metadata.Name, k.approversOf(w, variant))
				}
			}
			if r := a.Reject; r != nil && r.Program != nil && !slices.ContainsFunc(r.Program.Refs(), func(ref []string) bool { return ref[0] == "rejections" }) {
				k.warnAtKey(at+".reject", "reads-no-rejections", "use a condition such as rejections.size() > 1; for other conditions, use a gate or onExpire",
					"reject is evaluated when a user rejects, but this condition does not read rejections")
			}
		}
	}
}

// maxSimulatedApprovers is the maximum number of users that warnUnsatisfiableRule
// tries singly and in pairs.
const maxSimulatedApprovers = 20

// warnUnsatisfiableRule warns about an approval rule that fails when all eligible
// users approve, and also when any one or two do. It considers only users listed by
// name, and only rules that depend on nothing but approvers.
func (k *docChecker) warnUnsatisfiableRule(path string, rule *Expr, workflow string, mayApprove approverTest) {
	if rule == nil || rule.Program == nil || !readsOnlyApprovers(rule.Program.Refs()) || len(k.catalog.Roles) == 0 {
		return
	}
	people, groups := k.simulatedApprovals(mayApprove)
	if len(people) > maxSimulatedApprovers {
		return
	}
	held := func(approving ...any) bool {
		ok, err := rule.Bool(context.Background(), map[string]any{"approvals": append([]any{}, approving...), "rejections": []any{},
			"run": map[string]any{"requestedBy": "event:somebody", "authors": []any{"somebody"}, "workflow": workflow, "labels": map[string]any{}}, "now": referenceDate})
		return ok || err != nil
	}
	if held(people...) || held() {
		return
	}
	for i := range people {
		if held(people[i]) {
			return
		}
		for j := range people[:i] {
			if held(people[j], people[i]) {
				return
			}
		}
	}
	if groups {
		k.warnAtValue(path, "rule-of-groups", "also add users to the roles by name",
			"this rule cannot pass without a login that provides groups, because Penstock credentials belong to no group")
		return
	}
	who := "because no user is allowed to approve"
	switch len(people) {
	case 0:
	case 1:
		who = "even if the only eligible user approves"
	default:
		who = fmt.Sprintf("even if all %d eligible users approve", len(people))
	}
	k.warnAtValue(path, "rule-never-holds", "add users to the roles, or relax the rule", "this rule can never pass, %s", who)
}

// readsOnlyApprovers reports whether a rule reads approvals, and otherwise only
// rejections, the requester and the authors.
func readsOnlyApprovers(refs [][]string) bool {
	approvals := false
	for _, ref := range refs {
		switch ref[0] {
		case "approvals":
			approvals = true
		case "rejections":
		case "run":
			if len(ref) < 2 || !slices.Contains([]string{"requestedBy", "authors"}, ref[1]) {
				return false
			}
		default:
			return false
		}
	}
	return approvals
}

// simulatedApprovals returns one approval value for each user who may approve. groups
// reports whether group members may be additional approvers.
func (k *docChecker) simulatedApprovals(mayApprove approverTest) (people []any, groups bool) {
	seen := map[string]bool{}
	for _, doc := range k.catalog.Roles {
		for _, name := range sortedKeys(doc.Spec.Roles) {
			role := doc.Spec.Roles[name]
			groups = groups || len(role.Groups) > 0
			for _, user := range role.Users {
				seen[k.catalog.Person(user)] = true
			}
		}
	}
	for _, user := range sortedKeys(seen) {
		roles := k.catalog.RolesOf(user)
		if k.catalog.hasPermissions() && !mayApprove(roles) {
			continue
		}
		held := []any{}
		for _, r := range roles {
			held = append(held, r)
		}
		// Omit the approval's comment, which is unknown. A rule that reads it then fails to
		// evaluate and gets no warning.
		people = append(people, map[string]any{"user": user, "roles": held, "at": referenceDate.Add(time.Hour)})
	}
	return people, groups
}
