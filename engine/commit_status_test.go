package engine

import (
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func newCommitHarness(t *testing.T) *deployHarness {
	return newDeployHarness(t, environmentDoc("staging"), environmentDoc("production"),
		workflowDoc("release", "", deployState("staging", "approve"), approveState("production", "production"), deployState("production", "done")))
}

// wantCommit checks the status of a hash, as "production waiting, staging live".
func (s *deployHarness) wantCommit(hash, want string) (status events.CommitStatus) {
	s.t.Helper()
	s.mustSucceed("dev", events.VerbCommitStatus, events.FindCommit{Commit: hash}, &status)
	var got []string
	for _, e := range status.Environments {
		got = append(got, e.Environment+" "+e.Status)
	}
	if strings.Join(got, ", ") != want {
		s.t.Fatalf("commit %s (%s): got %q, want %q", hash, s.versionByID[hash], got, want)
	}
	return status
}

func TestCommitStatus_FollowsCommitInBatch(t *testing.T) {
	t.Parallel()
	s := newCommitHarness(t)
	s.approve("ana", s.startRelease("release", "v1"))
	middle := s.commitOf("v3")
	s.wantCommit(middle, "")

	s.leaveQueued = func(task *events.Task) bool { return task.Kind == "deploy" }
	batch := s.startRelease("release", "v5")
	if got := s.wantCommit(middle, "production waiting, staging waiting"); len(got.Runs) != 1 || got.Runs[0].ID != batch || !got.Abbreviated {
		t.Errorf("before any deployment: %+v", got)
	}
	s.leaveQueued = nil
	s.runUntilIdle()
	for _, hash := range []string{middle, middle[:7], strings.ToUpper(middle[:12]), s.commitOf("v5")} {
		if got := s.wantCommit(hash, "production waiting, staging live"); got.Environments[0].Run != batch || got.Runs[0].Doing != events.DoingPeople {
			t.Errorf("%s: %+v", hash, got)
		}
	}
	s.wantCommit(s.commitOf("v1"), "production live, staging live")
	s.wantCommit(s.commitOf("v6"), "")
	s.wantCommit(s.commitOf("v5")[:8]+"0000", "") // the abbreviation belongs to a known commit that is not this one
	for batches, want := range map[bool]int{false: 0, true: 1} {
		var list events.RunList
		if s.mustSucceed("dev", events.VerbList, events.ListRuns{Text: middle, Batches: batches}, &list); len(list.Runs) != want {
			t.Errorf("with batches %v: %d runs, want %d", batches, len(list.Runs), want)
		}
	}

	s.approve("ana", batch)
	s.wantCommit(middle, "production live, staging live")
	rollback := s.rollBack("jonas", events.RollbackEnvironment{Environment: "production", Reason: "errors"})
	if s.runState(rollback.Run.ID).Open != nil {
		s.approve("ana", rollback.Run.ID)
	}
	if got := s.wantCommit(middle, "production rolledBack, staging live").Environments[0]; got.EndedBy != rollback.Run.ID || got.Live != s.commitOf("v1") {
		t.Errorf("after the rollback: %+v", got)
	}
	s.startRelease("release", "v6")
	s.wantCommit(middle, "production waiting, staging live")
	s.wantRejected("dev", events.VerbCommitStatus, events.FindCommit{Commit: "main"}, events.CodeInvalid, "not a commit hash")
}

func TestCommitStatus_FailedAndSuperseded(t *testing.T) {
	t.Parallel()
	s := newCommitHarness(t)
	s.approve("ana", s.startRelease("release", "v1"))
	s.overrideResult = func(task *events.Task) *events.Result {
		if task.Kind == "deploy" {
			return failedResult("unhealthy")
		}
		return nil
	}
	s.startRelease("release", "v3")
	s.wantCommit(s.commitOf("v2"), "production runEnded, staging failed")

	s.overrideResult = nil
	older := s.publishMerge("release", "v4", time.Now())
	newer := s.publishMerge("release", "v5", time.Now())
	s.approve("ana", newer)
	got := s.wantCommit(s.commitOf("v4"), "production live, staging live")
	if len(got.Runs) != 2 || got.Runs[1].ID != older || got.Runs[1].SupersededBy != newer {
		t.Errorf("want %s superseded by %s: %+v", older, newer, got.Runs)
	}
}

func TestCommitStatus_UnknownWithoutAncestry(t *testing.T) {
	t.Parallel()
	s := newCommitHarness(t)
	s.overrideResult = func(task *events.Task) *events.Result {
		if task.Kind != "build" {
			return nil
		}
		result := s.buildResult(task)
		delete(result.Facts, events.FactAncestry)
		return &result
	}
	s.approve("ana", s.startRelease("release", "v1"))
	s.startRelease("release", "v2")
	s.wantCommit(s.commitOf("v1"), "staging unknown, production live")
}

// newReadRestrictedHarness has two workflows. The user kim may read only the runs of shop.
func newReadRestrictedHarness(t *testing.T) *deployHarness {
	return newDeployHarness(t, environmentDoc("store"), environmentDoc("bank"),
		workflowDoc("shop", "", approveState("store", "store"), deployState("store", "done")),
		workflowDoc("pay", "", deployState("bank", "done")),
		"{apiVersion: penstock/v1, kind: Roles, metadata: {name: shop}, spec: {roles: {shop: {users: [kim]}}, permissions: [{roles: [shop], allow: [run.read], workflows: [shop]}]}}")
}

func TestCommitStatus_OmitsUnreadableRuns(t *testing.T) {
	t.Parallel()
	s := newReadRestrictedHarness(t)
	s.startRelease("pay", "v1")
	for user, want := range map[string]int{"dev": 1, "kim": 0} {
		var got events.CommitStatus
		if s.mustSucceed(user, events.VerbCommitStatus, events.FindCommit{Commit: s.commitOf("v1")}, &got); len(got.Runs) != want || len(got.Environments) != 1 {
			t.Errorf("%s: %+v", user, got)
		}
	}
}

func TestSearchDeployments_AgreesWithReport(t *testing.T) {
	t.Parallel()
	s := newReadRestrictedHarness(t)
	s.approve("ana", s.startRelease("shop", "v1"))
	s.approve("li", s.startRelease("shop", "v2"))
	const payReleases = 51 // more than a page, and more than an environment's state holds
	for i := range payReleases {
		s.startRelease("pay", fmt.Sprint("v", i+1))
	}
	second := *s.history("store", true)[0].StartedAt
	for _, c := range []struct {
		user   string
		req    events.SearchDeployments
		want   int
		hidden bool
	}{
		{"dev", events.SearchDeployments{}, payReleases + 2, false},
		{"dev", events.SearchDeployments{Environment: "*tor*"}, 2, false},
		{"dev", events.SearchDeployments{Person: "Li"}, 1, false},
		{"dev", events.SearchDeployments{Person: "nobody"}, 0, false},
		{"dev", events.SearchDeployments{To: time.Now().AddDate(0, 0, -1)}, 0, false},
		{"dev", events.SearchDeployments{From: second.AddDate(0, 0, 1)}, 0, false},
		{"kim", events.SearchDeployments{}, 2, true},
	} {
		listed, reported, hidden := map[string]int{}, map[string]int{}, false
		for req, more := c.req, true; more; more = req.Cursor != "" {
			var page events.FoundDeployments
			s.mustSucceed(c.user, events.VerbAuditDeployments, req, &page)
			for _, d := range page.Deployments {
				listed[d.Run+" "+strings.Join(d.ApprovedBy, "")]++
			}
			req.Cursor, hidden = page.Next, hidden || page.Hidden
		}
		for req, more := (events.ReadReport{Environment: c.req.Environment, Person: c.req.Person, From: c.req.From, To: c.req.To}), true; more; more = req.After != 0 {
			var page events.Report
			s.mustSucceed(c.user, events.VerbAuditReport, req, &page)
			for _, change := range page.Changes {
				key := change.Run + " "
				for _, a := range change.Approvals {
					key += a.By
				}
				reported[key]++
			}
			req.After = page.Next
		}
		if len(listed) != c.want || hidden != c.hidden || !maps.Equal(listed, reported) {
			t.Errorf("%s, %+v: want %d deployments, hidden %v\nlisted %v, hidden %v\nreported %v", c.user, c.req, c.want, c.hidden, listed, hidden, reported)
		}
	}
}

func TestSearchDeployments_IncludesParentAndCanaryApprovers(t *testing.T) {
	t.Parallel()
	s := newDeployHarness(t, environmentDoc("production"), workflowDoc("child", "", canaryState("production", "done")),
		workflowDoc("parent", "", "approve: {approval: {quorum: [{role: managers, count: 1}]}, next: ship, onFail: stopped}",
			"ship: {workflow: {name: child, inputs: {commit: '${{ inputs.commit }}'}}, next: done, onFail: stopped}"))
	s.approve("ana", s.startRelease("parent", "v1"))
	s.approve("li", s.history("production", true)[0].Run)
	for _, person := range []string{"ana", "li"} {
		var page events.FoundDeployments
		s.mustSucceed("dev", events.VerbAuditDeployments, events.SearchDeployments{Person: person}, &page)
		if len(page.Deployments) != 1 || strings.Join(page.Deployments[0].ApprovedBy, " ") != "li ana" {
			t.Errorf("%s: %+v", person, page.Deployments)
		}
	}
}

func TestListRuns_Period(t *testing.T) {
	t.Parallel()
	s := newReadRestrictedHarness(t)
	started := time.UnixMilli(s.runState(s.startRelease("pay", "v1")).StartedAt)
	for before, want := range map[time.Time]int{started: 0, started.Add(time.Millisecond): 1} {
		var list events.RunList
		if s.mustSucceed("dev", events.VerbList, events.ListRuns{Since: started, Before: before}, &list); len(list.Runs) != want {
			t.Errorf("before %v: %d runs, want %d", before, len(list.Runs), want)
		}
	}
}

func TestCompareEnvironments_OmitsCommitsOfUnreadableRuns(t *testing.T) {
	t.Parallel()
	s := newReadRestrictedHarness(t)
	s.overrideResult = func(task *events.Task) *events.Result {
		if task.Kind != "build" || task.With["commit"] == s.commitOf("v1") {
			return nil
		}
		result := s.buildResult(task)
		result.Facts["history"] = map[string]any{
			"commits": []any{map[string]any{"commit": task.With["commit"], "subject": "Raise the fees", "author": "dev@shop.example", "parents": []any{-1}}},
			"since":   map[string]any{s.commitOf("v1"): map[string]any{"bases": []any{s.commitOf("v1")}, "commits": 1}}}
		return &result
	}
	s.approve("ana", s.startRelease("shop", "v1"))
	s.startRelease("pay", "v2")
	for _, pair := range [][2]string{{"store", "bank"}, {"bank", "store"}} {
		for _, user := range []string{"dev", "kim"} { // dev's request fills the cache of commits
			var got events.EnvironmentComparison
			s.mustSucceed(user, events.VerbEnvCompare, events.CompareEnvironments{Environment: pair[0], With: pair[1], Commits: true}, &got)
			if listed := strings.Contains(fmt.Sprint(got.Changes), "Raise the fees"); listed != (user == "dev") || got.Artifacts[0].Commits != 1 {
				t.Errorf("%s compares %s: %+v", user, pair, got)
			}
		}
	}
}

func TestGetRun_EnvironmentsIncludeFailedDeployment(t *testing.T) {
	t.Parallel()
	s := newCommitHarness(t)
	s.overrideResult = func(task *events.Task) *events.Result {
		return map[string]*events.Result{"deploy": failedResult("unhealthy")}[task.Kind]
	}
	var r events.RunView
	if s.mustSucceed("dev", events.VerbGet, events.GetRun{Run: s.startRelease("release", "v1")}, &r); r.Outcome != events.Failed || strings.Join(r.Environments, " ") != "staging" {
		t.Errorf("the run %s in %q", r.Outcome, r.Environments)
	}
}
