package render

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

var update = flag.Bool("update", false, "rewrite testdata/messages.txt")

var (
	exampleNow     = time.Date(2026, 3, 2, 14, 0, 0, 0, time.UTC)
	minutesAgo     = new(exampleNow.Add(-5 * time.Minute))
	inAnHour       = new(exampleNow.Add(time.Hour))
	tomorrow       = new(exampleNow.Add(19 * time.Hour))
	production     = []string{"production"}
	freeze         = &events.Closure{Kind: events.ClosedByFreeze, Reason: "quarter end"}
	push           = &events.Cause{ID: "d41f", Source: "github", Type: "com.github.push"}
	testFailure    = &events.TaskError{Code: "tests_failed", Message: "3 of 120 tests failed"}
	halfQuorum     = []events.SeatView{{Role: "release-manager", Count: 2, Taken: 1}}
	needsOneMore   = []string{MissingApprovals(halfQuorum[0])}
	shiftAll       = &events.RolloutStep{Action: events.StepTraffic, Percent: 100}
	exampleDigest  = "sha256:" + strings.Repeat("7c1e", 16)
	releaseRevised = []string{"Workflow/release " + exampleDigest}
)

const flagInProduction = "new-checkout@production"

func secondStep(action string, percent int) *events.RolloutView {
	return &events.RolloutView{Step: 2, Steps: 3, Current: events.RolloutStep{Action: action, Percent: percent, DurationMs: 600_000}, Next: shiftAll}
}

var exampleWaits = []events.WaitReason{
	{What: events.WaitAnalysis, Until: inAnHour, Rollout: secondStep(events.StepAnalyze, 0), Notes: []string{"So far, metric errors passed at 0.002"}},
	{What: events.WaitAnalysis, Reason: "the run was paused by ana", Rollout: secondStep(events.StepAnalyze, 0)},
	{What: events.WaitAnalysis, Code: events.WaitCodeStepDelayed, Reason: "metric errors has no samples", Rollout: secondStep(events.StepTraffic, 50)},
	{What: events.WaitApproval, Environments: production, Seats: []events.SeatView{{Role: "lead", Count: 1}}, Missing: []string{"needs 1 approval from lead"}},
	{What: events.WaitApproval, Environments: production, Seats: halfQuorum, Missing: needsOneMore, Warnings: []string{"This is a downgrade: it removes 2 commits from production."}},
	{What: events.WaitApproval, Environments: production, Missing: []string{"a release manager must approve"}, RecheckAt: inAnHour},
	{What: events.WaitApproval, Environment: "production", Seats: halfQuorum, Missing: needsOneMore, Rollout: secondStep(events.StepApproval, 0)},
	{What: events.WaitApproval, Code: events.WaitCodeBlocked, Reason: "the image must be signed"},
	{What: events.WaitChild, Run: "k3f9", Workflow: "migrate"},
	{What: events.WaitChild, Code: events.WaitCodeStarting, Run: "k3f9", Workflow: "migrate"},
	{What: events.WaitChild, Code: events.WaitCodeStopping, Run: "k3f9", Workflow: "migrate"},
	{What: events.WaitClaim, Environment: "production", Reason: "the new version has 25% of the traffic"},
	{What: events.WaitEnvironment, Environment: "production"},
	{What: events.WaitEnvironment, Code: events.WaitCodeUndefined, State: "ship", Environment: "production"},
	{What: events.WaitEvent, Event: "com.acme.qa.passed", Rule: "event.data.build == 7", Until: tomorrow},
	{What: events.WaitHeld, Code: events.WaitCodeCannotStart, State: "soak", Reason: "its wait time cannot be evaluated"},
	{What: events.WaitHeld, Code: events.WaitCodeEventError, State: "qa"},
	{What: events.WaitHeld, Code: events.WaitCodeTransitionError, State: "build", Outcome: events.Succeeded},
	{What: events.WaitHeld, Code: events.WaitCodeInvariant, State: "build", Outcome: events.Succeeded, Reason: "an invariant cannot be evaluated"},
	{What: events.WaitHeld, Code: events.WaitCodeFlagOff, Environment: flagInProduction, Reason: "it was switched off by ana"},
	{What: events.WaitHeld, Code: events.WaitCodeStepDelayed, Reason: "the run was paused by ana", Rollout: secondStep(events.StepTraffic, 50)},
	{What: events.WaitKey, Key: "shop", Holder: "k3f9", HolderSince: minutesAgo, Place: 1},
	{What: events.WaitLock, Environment: "production", Holder: "k3f9", HolderSince: minutesAgo, Place: 2},
	{What: events.WaitLock, Environment: "production", Holder: "k3f9", Reason: "ship timed out, so the deployed version is unknown"},
	{What: events.WaitPaused, By: "ana", Since: minutesAgo, Reason: "checking the error rate"},
	{What: events.WaitPeople, Environment: "production", Missing: []string{"a release manager must approve"}},
	{What: events.WaitPool, Pool: "trusted", Reason: "pool trusted accepts tasks only for production"},
	{What: events.WaitPool, Code: events.WaitCodeCleared, Pool: "trusted"},
	{What: events.WaitPromotion, Environment: "production", Reason: "it accepts only artifacts that succeeded in staging, and sha256:7c1e has not"},
	{What: events.WaitPromotion, Code: events.WaitCodeRechecking, Environment: "production"},
	{What: events.WaitPromotion, Code: events.WaitCodeCleared, Environment: "production"},
	{What: events.WaitRule, Environment: "production", Missing: []string{"the image must be signed"}},
	{What: events.WaitRule, Code: events.WaitCodeCleared, Environment: "production"},
	{What: events.WaitTask, Kind: "test", Worker: "ci-1", Attempt: 2, Progress: "80 of 120 tests"},
	{What: events.WaitTask, Kind: "deploy", Worker: "ci-1", Rollout: secondStep(events.StepTraffic, 50)},
	{What: events.WaitTask, Code: events.WaitCodeStopping, Kind: "deploy", Worker: "ci-1"},
	{What: events.WaitTask, Code: events.WaitCodeRecovering, Worker: "ci-2"},
	{What: events.WaitTask, Code: events.WaitCodeFlagUpdate, Environment: flagInProduction, Rollout: secondStep(events.StepUsers, 50)},
	{What: events.WaitTask, Code: events.WaitCodeFlagRestore, Environment: flagInProduction},
	{What: events.WaitTimer, Until: tomorrow},
	{What: events.WaitTimer, Until: inAnHour, Rollout: secondStep(events.StepPause, 0)},
	{What: events.WaitTimer, Code: events.WaitCodeStarting},
	{What: events.WaitTimer, Code: events.WaitCodeRetry, Until: inAnHour, Attempt: 2, Reason: "connection refused"},
	{What: events.WaitTimer, Code: events.WaitCodeWave, Wave: 1, Until: inAnHour},
	{What: events.WaitUndo, Environment: "production", Reason: "the approval request expired"},
	{What: events.WaitWindow, Environment: "production", Until: tomorrow, Closure: freeze},
	{What: events.WaitWindow, Environment: "production", Closure: &events.Closure{Kind: events.ClosedByHold, By: "ana", Reason: "incident"}},
	{What: events.WaitWindow, Environment: "production", Until: tomorrow, Closure: &events.Closure{Kind: events.ClosedByWindow, Reason: "mon,tue 09:00–12:00 UTC"}},
	{What: events.WaitWindow, Environment: "production", Closure: &events.Closure{Kind: events.ClosedByInvalid, Reason: `unknown time zone "Berlin"`}},
	{What: events.WaitWorker, Kind: "build", Pool: "default", Workers: new(0)},
	{What: events.WaitWorker, Kind: "build", Pool: "default", Workers: new(1)},
	{What: events.WaitWorker, Kind: "build", Pool: "default", Workers: new(3)},
	{What: events.WaitWorker, Code: events.WaitCodeUntrustedKey, Kind: "build", Pool: "default", Reason: "ci-1"},
}

var exampleComparisons = []events.Comparison{
	{Metric: "errors", Compare: "errors", Verdict: events.ComparisonRegression, Total: 12000, Bad: 49, Value: 49. / 12000, Baseline: 0.001},
	{Metric: "latency", Compare: "latency", Verdict: events.ComparisonRegression, Total: 960, Percentile: 50, Value: 1.52, Baseline: 0.0042},
	{Metric: "checkouts", Compare: "errors", Verdict: events.ComparisonSuspicious, Flag: true, Total: 400, Bad: 48, Value: 0.12, Baseline: 0.07},
	{Metric: "errors", Compare: "errors", Verdict: events.ComparisonPassed, Total: 1234567},
	{Metric: "errors", Compare: "errors", Verdict: events.ComparisonTooFew, Needed: 180, NeededMs: 900_000},
	{Metric: "errors", Compare: "errors", Verdict: events.ComparisonTooFew, Bad: 500, Needed: 300},
	{Metric: "latency", Compare: "latency", Verdict: events.ComparisonTooFew, Flag: true, BaselineNeeded: 1},
	{Metric: "errors", Compare: "errors", Verdict: events.ComparisonNoBaseline},
}

var exampleEnds = []struct {
	outcome string
	reason  events.EndReason
}{
	{events.Succeeded, events.EndReason{Cause: events.EndedInState, State: "released"}},
	{events.Failed, events.EndReason{Cause: events.EndedInState, State: "stopped"}},
	{events.Failed, events.EndReason{Cause: events.EndedInState, State: "stopped", Message: "the changelog is missing"}},
	{events.Failed, events.EndReason{Cause: events.EndedByState, State: "verify", Outcome: events.Failed, Message: testFailure.Message}},
	{events.Failed, events.EndReason{Cause: events.EndedByState, State: "approve", Outcome: events.Rejected, Message: "li rejected the change"}},
	{events.Cancelled, events.EndReason{Cause: events.EndedByCancel, By: "ana", Message: "wrong branch"}},
	{events.Succeeded, events.EndReason{Cause: events.EndedInState, Skipped: []events.SkippedMembers{{State: "rollout", Count: 1, Members: []string{"eu"}}}}},
	{events.Succeeded, events.EndReason{Cause: events.EndedInState, Message: "released 1.4", Skipped: []events.SkippedMembers{{State: "rollout", Count: 4, Members: []string{"eu", "us"}}}}},
	{events.Succeeded, events.EndReason{Cause: events.EndedInState, FailedFinally: []events.FailedTask{{Task: "finally.1", Outcome: events.TimedOut}}}},
	{events.Expired, events.EndReason{Cause: events.EndedByExpiry, State: "approve", Code: "expired", Message: "the approval request expired"}},
	{events.Superseded, events.EndReason{Cause: events.EndedByNewerRun, Message: "the newer run k3f9 has the same concurrency key, shop"}},
}

var exampleEvents = map[string][]events.Happening{
	events.RunStarted:   {{RequestedBy: "ana"}, {Cause: push}, {RequestedBy: "ana", Redeploy: "rollback", Environment: "production", Reason: "checkout errors"}},
	events.RunFinished:  {{Outcome: events.Succeeded, DurationMs: 192_000}, {Outcome: events.Cancelled, DurationMs: 40_000}},
	events.RunHeld:      {{State: "build", Reason: "no such key: size"}},
	events.RunAuthors:   {{Authors: []string{"ana", "li"}}},
	events.RunPaused:    {{By: "ana", Reason: "checking the error rate"}},
	events.RunResumed:   {{By: "ana"}},
	events.RunRetried:   {{By: "ana", To: "verify"}},
	events.RunPaged:     {{Roles: []string{"on-call"}}},
	events.RunHeard:     {{Cause: push, To: "build"}, {Cause: push, Reason: "it matches no condition"}},
	events.RunEmitted:   {{Cause: &events.Cause{ID: "9x2m", Source: "/penstock/workflow/release/k3f9", Type: "com.acme.released"}}},
	events.ChildStarted: {{Child: "k3f9"}},
	events.MemberLeft:   {{State: "regions.eu", Reason: "environment eu is closed"}},
	events.KeyQueued:    {{Key: "shop"}},
	events.KeyGranted:   {{Key: "shop"}},
	events.KeyReleased:  {{Key: "shop"}},
	events.StateEntered: {{State: "approve", Visit: 2}, {State: "verify", Kind: "test"}},
	events.StateLeft:    {{State: "staging", Outcome: events.Succeeded, To: "approve"}, {State: "verify", Outcome: events.Failed, To: "stopped", Error: testFailure}},

	events.TaskQueued:    {{Kind: "test", Attempt: 2}},
	events.TaskStarted:   {{Kind: "test", Worker: "ci-1"}},
	events.TaskFinished:  {{Kind: "build", Outcome: events.Succeeded, DurationMs: 14_000}, {Kind: "test", Outcome: events.Failed, DurationMs: 3200, Error: testFailure}},
	events.TaskRetrying:  {{Kind: "test", Attempt: 2, At: inAnHour, Error: testFailure}, {Kind: "run", Attempt: 1, Reason: "the worker was lost"}},
	events.TaskRefused:   {{Worker: "ci-1", Reason: "the attempt is no longer current"}},
	events.GateEvaluated: {{Outcome: events.Succeeded, Warnings: []string{"coverage: below 80%"}}, {Outcome: events.Failed, Reasons: []string{"vulnerabilities: 2 critical findings"}}},

	events.ApprovalRequested: {{Environments: production, Deadline: tomorrow, Missing: []string{"needs 2 approvals from release-manager"}}},
	events.ApprovalDecided: {
		{By: "li", Decision: events.Approve, Seats: halfQuorum, Missing: needsOneMore},
		{By: "li", Decision: events.Approve, Comment: "looks good", Missing: []string{"a lead must approve"}},
		{By: "li", Decision: events.Reject, Comment: "not today"},
		{By: "li", Decision: events.RequestChanges, Comment: "add a migration", Missing: needsOneMore},
		{By: "li", Decision: events.Delegate, To: "marta"},
		{By: "li", Decision: events.Defer, At: tomorrow},
		{By: "li", Decision: events.Escalate},
		{By: "li", Decision: events.NameAuthors, Authors: []string{"ana"}},
		{By: "li", Decision: events.Withdraw, Missing: needsOneMore},
	},
	events.ApprovalRefused:   {{By: "ana", Decision: events.Approve, Reason: "ana is an author of this change"}},
	events.ApprovalStale:     {{By: "li", Decision: events.Approve, Reasons: []string{"build.commit changed from 1f2e to 9a8b"}}},
	events.ApprovalReminded:  {{Environments: production, Missing: needsOneMore}},
	events.ApprovalEscalated: {{Roles: []string{"lead"}}},
	events.ApprovalClosed:    {{Outcome: events.Succeeded}, {Outcome: events.Expired}},
	events.CommandRefused:    {{By: "ana", Reason: "the run is not paused"}},
	events.GlassBroken:       {{By: "li", Environment: "production", Reason: "checkout is down"}},
	events.GlassReviewed:     {{By: "marta", Environment: "production", Comment: "justified"}},
	events.GlassReminded:     {{Environment: "production"}},

	events.EnvironmentQueued:   {{Environment: "production"}},
	events.EnvironmentGranted:  {{Environment: flagInProduction}},
	events.EnvironmentDeployed: {{Environment: "staging", Artifact: exampleDigest, URL: "https://staging.acme.example"}},
	events.EnvironmentReleased: {{Environment: "staging"}, {Environment: "staging", By: "ana"}},
	events.EnvironmentClosed:   {{Environment: "production", Closure: freeze, Deadline: tomorrow}, {Environment: flagInProduction, Reason: "it was switched off by ana"}},
	events.EnvironmentOpened:   {{Environment: "production"}, {Environment: flagInProduction}},
	events.EnvironmentHeld:     {{Environment: "production", By: "ana", Reason: "incident", Deadline: inAnHour}},
	events.EnvironmentUnheld:   {{Environment: "production", By: "ana"}, {Environment: "production", Reason: "the hold by ana expired"}},

	events.DeploymentStep:    {{Environment: "production", Reason: Step(*secondStep(events.StepTraffic, 50))}},
	events.DeploymentJudged:  {{Outcome: events.Failed, Reasons: []string{"metric errors failed at 0.07 (old version 0.01)"}}},
	events.DeploymentSkipped: {{Environment: "staging", Reason: "staging already runs a newer version"}},
	events.DeploymentWarning: {{Reason: "This is a downgrade: it removes 2 commits from production."}},
	events.EffectUndone:      {{Environment: "production", Artifact: exampleDigest}, {Environment: flagInProduction}, {State: "migrate"}},
	events.ArtifactMarked:    {{By: "ana", Artifact: exampleDigest, Reason: "corrupts carts"}},
	events.ArtifactUnmarked:  {{By: "ana", Artifact: exampleDigest, Environments: production}},
	events.FlagChanged:       {{Flag: "new-checkout", Environment: "production", Share: new(25)}, {Flag: "new-checkout", Environment: "production", By: "ana"}},

	events.EventMatched:          {{Cause: push, Runs: []string{"k3f9"}}},
	events.EventIgnored:          {{Cause: push, Reasons: []string{"no workflow has a trigger for it"}}},
	events.EventRefused:          {{Reasons: []string{`attribute "id" is required`}}},
	events.DefinitionApplied:     {{Definitions: releaseRevised, Commit: "1f2e3d4c5b6a7988", Author: "ana@acme.example", Warnings: []string{"quorum lowered from 2 to 1"}}},
	events.DefinitionRemoved:     {{Definitions: releaseRevised}},
	events.DefinitionRefused:     {{By: "folder:/etc/penstock", Reasons: []string{`release.yaml:9:5: state "one" has no transition`}}},
	events.DefinitionRecovered:   {{By: "folder:/etc/penstock"}},
	events.DefinitionUnreachable: {{By: "folder:/etc/penstock", Reason: "permission denied"}},
	events.StoreFrozen:           {{By: "PENSTOCK_LOG", Reason: "no space left on device"}},
	events.StoreRecovered:        {{By: "PENSTOCK_LOG"}},
	events.PartitionStopped:      {{Reason: "partition 7: record 12 is missing"}},
	events.PartitionResumed:      {{By: "admin", Reason: "restored from a backup"}},
	events.ClockStepped:          {{Reason: "the wall clock jumped by 2h; timers are paused until it is back in sync"}},
	events.Notification:          {{Channel: "releases", Text: "shop 1.4 is live"}},
	events.NotificationCollected: {{Channel: "releases"}},
	events.NotificationFailed:    {{Channel: "releases", Error: &events.TaskError{Message: "connection refused"}}},
}

// TestMessages renders an example of every wait reason, end reason and event.
func TestMessages(t *testing.T) {
	clock := Clock{Now: exampleNow}
	var b strings.Builder
	line := func(label, text string) { fmt.Fprintf(&b, "%-24s%s\n", label, text) }

	b.WriteString("# Wait reasons\n")
	for _, w := range exampleWaits {
		line(w.What+optional("/", w.Code, ""), Paragraph(Wait(&w, clock)))
	}
	for _, kind := range events.WaitKinds() {
		if !slices.ContainsFunc(exampleWaits, func(w events.WaitReason) bool { return w.What == kind }) {
			t.Errorf("wait kind %s has no example", kind)
		}
	}

	b.WriteString("\n# End reasons\n")
	for _, e := range exampleEnds {
		line(e.outcome+"/"+e.reason.Cause, End(e.outcome, e.reason))
	}
	line("kept lock", KeptLock(events.KeptLock{Environment: "production", Reason: "ship timed out, so the deployed version is unknown"}))

	b.WriteString("\n# Canary comparisons\n")
	for _, c := range exampleComparisons {
		line(c.Verdict, Comparison(c))
	}

	b.WriteString("\n# Events\n")
	for _, eventType := range events.Types() {
		if len(exampleEvents[eventType]) == 0 {
			t.Errorf("event %s has no example", eventType)
		}
		if strings.HasPrefix(Event(eventType, &events.Happening{}, clock), events.ShortType(eventType)) {
			t.Errorf("event %s has no text", eventType)
		}
		for _, h := range exampleEvents[eventType] {
			line(events.ShortType(eventType), Event(eventType, &h, clock))
		}
	}

	const golden = "testdata/messages.txt"
	if *update {
		if err := os.WriteFile(golden, []byte(b.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if d := cmp.Diff(string(want), b.String()); d != "" {
		t.Errorf("%s is outdated (-want +got); run the test with -update:\n%s", golden, d)
	}
}
