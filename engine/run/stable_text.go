package run

import (
	"fmt"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// The functions in this file return API values that scripts compare, so their
// wording must not change. The CLI, the console and chat use package render instead.

// stableQuorumSource returns RuleReason.Source for one role of a quorum.
func stableQuorumSource(seat *workflows.Seat) string {
	return fmt.Sprintf("%d × %s", seat.Count, seat.Role)
}

// stableOverrideEntry returns the entry of WaitReason.Can for the roles that may use
// an emergency override.
func stableOverrideEntry(roles []string) string {
	return "with break-glass access: " + joinWords(roles)
}

// stableIneligibleReason returns PersonView.Reason for a user who cannot decide on an
// approval for the reason in code.
func (x *step) stableIneligibleReason(a *Approval, code, who string, roles []string) string {
	switch code {
	case events.CannotPermission:
		if len(roles) == 0 {
			return fmt.Sprintf("%s may not approve runs of %s: no role is held by that name", who, x.s.Workflow)
		}
		return fmt.Sprintf("%s may not approve runs of %s: no permission for %s", who, x.s.Workflow, joinWords(roles))
	case events.CannotRole:
		var seats []string
		for _, seat := range x.approvalSpec(a).Quorum {
			seats = append(seats, stableQuorumSource(seat))
		}
		return fmt.Sprintf("%s holds %s, and this needs %s", who, rolesText(roles), joinWords(seats))
	case events.CannotAuthors:
		return x.unknownAuthorsText(a) + ", and its authors may not approve it"
	case events.CannotAuthor:
		return fmt.Sprintf("%s wrote this change%s, and its authors may not approve it", who, parenthesize(x.s.AuthorsOf))
	case events.CannotStarter:
		return who + " started this run, and its starter may not approve it"
	case events.CannotExcluded:
		return who + " is excluded from this approval by the workflow"
	case events.CannotDecided:
		return who + " has approved already"
	case events.CannotUnneeded:
		return unneededReason(who)
	case events.CannotDelegated:
		decision, _ := latestDecision(a.Said, x.canonicalVoter(who))
		return fmt.Sprintf("%s has delegated the decision to %s", who, decision.To)
	}
	return ""
}
