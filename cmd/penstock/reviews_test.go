package main

import (
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

func TestEmergencyOverride_ListReviewAndShow(t *testing.T) {
	f := newFakeEngine(t)
	due := now.Add(-26 * time.Hour)
	glass := events.GlassView{Environment: "production", By: "jonas", Reason: "the shop\nis down", At: due.Add(-24 * time.Hour), ReviewBy: &due}
	f.stubResults(events.VerbReviews, events.Reviews{Reviews: []events.ReviewView{{Run: "k3f9", Title: "shop 1f2e3d", Workflow: "release", GlassView: glass}}})
	f.stubResults(events.VerbReview, nil)
	got := runCLI(t, "reviews")
	if want := "k3f9  production   jonas"; got.code != 0 || !strings.Contains(got.out, want) || !strings.Contains(got.out, "the shop is down") || !strings.Contains(got.out, "(overdue by 26h)") {
		t.Errorf("exit %d, want a line with %q:\n%s%s", got.code, want, got.out, got.stderr)
	}
	if got := runCLI(t, "review", "k3f9"); got.code != exitUsage || !strings.Contains(got.stderr, "requires --comment") {
		t.Errorf("without a comment: exit %d, %s", got.code, got.stderr)
	}
	got = runCLI(t, "review", "k3f9", "--environment", "production", "-m", "it was right")
	if r := lastRequest[events.ReviewRun](f, events.VerbReview); got.code != 0 || r.Run != "k3f9" || r.Environment != "production" || r.Comment != "it was right" || r.ID == "" {
		t.Errorf("exit %d, asked %+v\n%s", got.code, r, got.stderr)
	}

	run := waitingRun()
	run.Glass = []events.GlassView{glass}
	f.stubResults(events.VerbGet, run)
	if got := runCLI(t, "get", run.ID); !strings.Contains(got.out, "jonas used an emergency override for production at") || !strings.Contains(got.out, "not reviewed yet; due") {
		t.Errorf("get shows no glass:\n%s", got.out)
	}
	glass.ReviewedBy, glass.ReviewedAt, glass.Comment = "li", &due, "it was right"
	f.stubResults(events.VerbWhy, events.WhyView{Run: events.RunView{ID: "k3f9", Status: "done", Glass: []events.GlassView{glass}}, Short: "succeeded in state released"})
	f.stubResults(events.VerbEnvHistory, events.History{Environment: "production", Deployments: []events.DeploymentView{{Run: "k3f9", At: due, Glass: &glass}}})
	for _, command := range [][]string{{"why", "k3f9"}, {"history", "production"}} {
		if got := runCLI(t, command...); !strings.Contains(got.out, "reviewed by li at") || !strings.Contains(got.out, ": it was right") {
			t.Errorf("%v does not say who has reviewed it:\n%s%s", command, got.out, got.stderr)
		}
	}
}
