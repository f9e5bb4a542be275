package service

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// completePlan completes the plan that users see before a rollback or restart
// starts.
func (s *Service) completePlan(ctx context.Context, who Principal, r *redeployment) error {
	plan, reads := &r.plan, s.runReadFilter(who)
	plan.MayHold = s.hasPermission(who, workflows.ActEnvHold, workflows.EnvironmentOf(r.log.name))
	if err := r.log.describeVersions(plan, r.selection, reads); err != nil {
		return err
	}
	cat := s.o.Definitions.Current()
	for i := range plan.Approvals {
		reason := events.WaitReason{Can: plan.Approvals[i].Can, People: plan.Approvals[i].People}
		s.excludeUsersWithoutLogin(&reason)
		plan.Approvals[i].Can = reason.Can
	}
	if err := s.addBlockers(r, cat); err != nil {
		return err
	}
	if drift := s.describeEnvironment(r.log.name).Drift; drift != "" {
		plan.Warnings = append(plan.Warnings, fmt.Sprintf("%s differs from its history (%s). This summary shows the history.", plan.Environment, drift))
	}
	if r.start.Redeploy.Kind == events.KindRestart {
		for _, l := range r.selection.Skipped {
			plan.Warnings = append(plan.Warnings, fmt.Sprintf("%s is not restarted, because it was deployed with other settings. To deploy it again, use penstock rollback %s --to %s.", l.Name, plan.Environment, l.Run))
		}
		return nil
	}
	r.addTasks()
	r.addWarnings()
	return s.addRemovedCommits(ctx, r, reads)
}

// describeVersions sets the current and target versions of a plan, and its ID.
func (l *deploymentLog) describeVersions(plan *events.RollbackPlan, sel env.Selection, reads func(workflow string) bool) (err error) {
	target, currentID := sel.Sources[0], ""
	target.Artifacts = slices.Clone(sel.Artifacts)
	for _, live := range l.history.Live {
		if slices.Contains(sel.Restarts, live.Name) {
			target.Artifacts = append(target.Artifacts, live.Artifact)
		}
	}
	if plan.Target, err = l.deploymentView(target, reads); err != nil {
		return err
	}
	if current := sel.Current; current != nil {
		view, err := l.deploymentView(*current, reads)
		if err != nil {
			return err
		}
		plan.Current, currentID = &view, current.ID
		plan.SettingsOnly = current.Settings != target.Settings && current.Settings != "" && target.Settings != "" &&
			!slices.ContainsFunc(sel.Artifacts, func(a record.Artifact) bool {
				return !slices.ContainsFunc(current.Artifacts, func(c record.Artifact) bool { return run.SameArtifact(c.Ref, a.Ref) })
			})
	}
	plan.ID = record.Derive("plan", l.name, currentID, target.ID)
	return nil
}

// addBlockers adds the window, hold or lock that the run would wait for.
func (s *Service) addBlockers(r *redeployment, cat *workflows.Catalog) error {
	plan, state := &r.plan, r.log.state
	now := env.Environment{Now: s.o.Partitions.OnWall()}
	now.Holds = slices.DeleteFunc(slices.Clone(state.Holds), func(h env.Hold) bool { return h.Until > 0 && h.Until <= now.Now })
	if door := now.DoorFor(r.spec, record.Priority{SkipWindows: plan.Expedited}); !door.Open {
		text := fmt.Sprintf("%s is closed (%s)", plan.Environment, door.Reason)
		if !door.Until.IsZero() {
			text += " until " + render.Clock{}.Time(door.Until)
		}
		byRollbacks := !slices.ContainsFunc(now.Holds, func(h env.Hold) bool { return !strings.HasPrefix(h.ID, record.RollbackHold) })
		if len(now.Holds) > 0 && byRollbacks && r.start.Redeploy.Kind == events.KindRollback {
			text += ". A rollback that also holds the environment (--hold) passes that hold"
		} else if len(now.Holds) > 0 {
			text += ". To end the hold, use penstock environments unhold " + plan.Environment
		}
		plan.Blockers = append(plan.Blockers, text+".")
	}
	if state.Holder == nil {
		return nil
	}
	holder, err := r.log.runState(state.Holder.Run)
	canary := r.log.history.Canary()
	switch {
	case err != nil || holder == nil:
	case holder.Done() && holder.Kept[r.log.name] != "":
		check := "Check what is running there"
		if holder.HalfDone[r.log.name] {
			check = "Check what its command changed"
		}
		plan.Blockers = append(plan.Blockers, fmt.Sprintf("Run %s left %s locked. %s, then use penstock environments free %s.", holder.ID, plan.Environment, check, plan.Environment))
	case holder.Done():
	case canary != nil && r.start.Redeploy.Kind == events.KindRollback && holder.Kept[r.log.name] == "":
		plan.Cancels = holder.ID
	default:
		plan.Blockers = append(plan.Blockers, fmt.Sprintf("Run %s has the lock of %s. This run is next in line.", holder.ID, cat.Called(r.log.name)))
	}
	return err
}

// addTasks adds to the plan the tasks, such as migrations, that ran in the
// environment after the target version first went live.
func (r *redeployment) addTasks() {
	h, since := r.log.history, r.selection.Sources[0].Origin().Grant
	for _, t := range h.Tasks {
		if t.Grant > since {
			r.plan.Tasks = append(r.plan.Tasks, events.EnvironmentTask{Run: t.Run, State: t.Path, Kind: t.Kind, At: *optionalTimeFromMillis(t.At), Live: t.Live, Outcome: t.Outcome})
		}
	}
	if r.plan.TasksIncomplete = since < h.TasksAfter; r.plan.TasksIncomplete {
		r.plan.Warnings = append(r.plan.Warnings, "The list of tasks that ran since the target version may be incomplete. Check the runs since then for migrations.")
	}
}

func (r *redeployment) addWarnings() {
	plan, h, target := &r.plan, r.log.history, r.selection.Sources[0]
	warn := func(format string, args ...any) { plan.Warnings = append(plan.Warnings, fmt.Sprintf(format, args...)) }
	for _, a := range r.selection.Artifacts {
		if i := slices.IndexFunc(h.RolledBack, func(b record.RolledBack) bool { return b.Matches(a.Ref, target.Settings) }); i >= 0 {
			warn("%s was rolled back in %s before, by run %s.", events.ShortArtifact(a.Ref), plan.Environment, h.RolledBack[i].By)
		} else if target.Status == events.DeploymentRolledBack {
			warn("%s was rolled back in %s before.", events.ShortArtifact(a.Ref), plan.Environment)
		}
		if r.log.state.Revoked(a.Ref) == record.RevokedFailed {
			warn("A state failed after %s was deployed to %s, so it does not count as succeeded there.", events.ShortArtifact(a.Ref), plan.Environment)
		}
	}
	if current := r.selection.Current; current != nil && current.ID == target.ID {
		warn("The target version is already live.")
	}
	if len(r.selection.Unmatched) > 0 {
		warn("These artifacts have no earlier version and stay as they are: %s.", strings.Join(r.selection.Unmatched, ", "))
	}
}

// addRemovedCommits adds to the plan the number of commits that the rollback
// removes, counting each repository once. The number is omitted unless it is known
// for every artifact.
func (s *Service) addRemovedCommits(ctx context.Context, r *redeployment, reads func(workflow string) bool) error {
	current := r.selection.Current
	if current == nil {
		return nil
	}
	removed := map[string]int{}
	for _, target := range r.selection.Artifacts {
		i := slices.IndexFunc(current.Artifacts, func(a record.Artifact) bool { return run.SameSlot(a, target) })
		if i < 0 || target.Source.Commit == "" || current.Artifacts[i].Source.Commit == "" {
			return nil
		}
		from := current.Artifacts[i]
		change, known, err := s.commitsBetween(ctx, r.log, current, from, target)
		if err != nil || !known {
			return err
		}
		removed[from.Source.Repository] = max(removed[from.Source.Repository], change.Total)
		for _, c := range change.Commits {
			if reads(current.Workflow) && !slices.Contains(r.plan.Commits, c) {
				r.plan.Commits = append(r.plan.Commits, c)
			}
		}
	}
	total := 0
	for _, n := range removed {
		total += n
	}
	r.plan.CommitsRemoved = &total
	return nil
}

// commitsBetween returns the commits that a deployed artifact contains and an older
// artifact does not.
func (s *Service) commitsBetween(ctx context.Context, log *deploymentLog, d *record.DeploymentEntry, newer, older record.Artifact) (change events.ChangeView, known bool, err error) {
	replaced := log.bySeq[d.Seq-1]
	if newer.Source.Commit == older.Source.Commit || d.Order == record.OrderOlder && len(d.Artifacts) == 1 && slices.Contains(d.Replaces, replaced.ID) &&
		slices.ContainsFunc(replaced.Artifacts, func(a record.Artifact) bool { return a.Ref == older.Ref }) { // reverting a downgrade removes no commits
		return change, true, nil
	}
	builder := d.Run
	if origin := d.Origin(); origin.ID != d.ID {
		builder = cmp.Or(log.bySeq[origin.Seq].Run, builder)
	}
	builders := append([]string{builder}, s.o.Index.Children(builder)...)
	if st, err := log.runState(builder); err == nil && st != nil && st.Parent != nil {
		builders = slices.Insert(builders, 1, st.Parent.Run)
	}
	history, err := s.findCommitHistory(ctx, newer.Source.Commit, builders[:min(len(builders), maxBuilderRuns)])
	if err != nil {
		return change, false, err
	}
	if history != nil && s.fillCommitsSince(&change, history, older.Source.Commit) && change.Total > 0 {
		return change, true, nil
	}
	live := record.LiveArtifact{Artifact: newer, Ancestors: log.history.Ancestry(newer.Ref).Ancestors}
	order, commits := run.OrderCommits(record.Candidate{Artifact: older, Ancestry: log.history.Ancestry(older.Ref)}, live)
	if order == record.OrderNewer { // rolling forward removes nothing
		return events.ChangeView{}, true, nil
	}
	change.Total = commits
	return change, commits > 0, nil
}
