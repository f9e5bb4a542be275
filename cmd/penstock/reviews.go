package main

import (
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) reviewsCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "reviews",
		Short: "List emergency overrides that need a review",
		Long: `Lists runs that entered an environment with penstock break-glass and have not
been reviewed.`,
		Example: `  penstock reviews
  penstock reviews -o json | jq -r '.reviews[].run'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			all := events.Reviews{Reviews: []events.ReviewView{}}
			for q := (events.ListReviews{}); ; {
				var page events.Reviews
				if _, err := a.sendRequest(cmd.Context(), events.VerbReviews, q, &page); err != nil {
					return err
				}
				all.Reviews = append(all.Reviews, page.Reviews...)
				if q.Cursor = page.Next; q.Cursor == "" {
					return printResult(a, all, a.printReviews)
				}
			}
		},
	}
}

func (a *app) printReviews(list events.Reviews) {
	if len(list.Reviews) == 0 {
		a.printNote("no emergency overrides need a review")
		return
	}
	t := table{header: []string{"RUN", "ENVIRONMENT", "USED BY", "AT", "REVIEW DUE", "REASON", "TITLE"}}
	for _, r := range list.Reviews {
		t.addRow(r.Run, r.Environment, r.By, a.formatTime(r.At), a.formatDueTime(r.ReviewBy), r.Reason, r.Title)
	}
	t.print(a.stdout, "")
	a.printNote("hint: penstock why RUN, then penstock review RUN --comment TEXT")
}

// formatDueTime formats a deadline with the time that is left, or by which it is overdue.
func (a *app) formatDueTime(due *time.Time) string {
	if due != nil && due.Before(a.now()) {
		return a.formatTime(*due) + " (overdue by " + render.Duration(a.now().Sub(*due)) + ")"
	}
	return a.formatRelativeTime(due, "left")
}

func (a *app) reviewCommand() *cobra.Command {
	r := events.ReviewRun{}
	cmd := &cobra.Command{
		Use:   "review RUN --comment TEXT",
		Short: "Record your review of a run's emergency override",
		Long: `Records that you have reviewed a run that entered an environment with penstock
break-glass. You must be allowed to approve for the environment, and must not
have started the run or used the override yourself. The comment is recorded
permanently.`,
		Example: `  penstock review k3f9 --comment "the fix was right; the missing test has been added"`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if strings.TrimSpace(r.Comment) == "" {
				return usagef("penstock review requires --comment").withHint("%s", cmd.UseLine())
			}
			r.ID, r.Run = newCommandID(), arg[0]
			answer, err := a.sendRequest(cmd.Context(), events.VerbReview, r, nil)
			if err != nil {
				return err
			}
			return a.printConfirmation("run", r.Run, answer, "reviewed the emergency override in run "+r.Run)
		},
	}
	cmd.Flags().StringVarP(&r.Comment, "comment", "m", "", "comment `TEXT` to record")
	cmd.Flags().StringVar(&r.Environment, "environment", "", "review only this `ENVIRONMENT` (default: all that need a review)")
	return cmd
}

// printOverrides prints each emergency override and its review status.
func (a *app) printOverrides(list []events.GlassView) {
	if len(list) > 0 {
		fmt.Fprintln(a.stdout)
	}
	for _, g := range list {
		fmt.Fprintln(a.stdout, oneLine(fmt.Sprintf("%s used an emergency override for %s at %s: %s", g.By, g.Environment, a.formatTime(g.At), g.Reason)))
		fmt.Fprintln(a.stdout, "  "+a.formatReviewStatus(g))
	}
}

func (a *app) formatReviewStatus(g events.GlassView) string {
	switch {
	case g.ReviewedAt != nil:
		return colorize(a.stdout, "ok", oneLine(fmt.Sprintf("reviewed by %s at %s: %s", g.ReviewedBy, a.formatTime(*g.ReviewedAt), g.Comment)))
	case g.ReviewBy != nil:
		return colorize(a.stdout, "waiting", "not reviewed yet; due "+a.formatDueTime(g.ReviewBy))
	}
	return colorize(a.stdout, "waiting", "not reviewed yet")
}
