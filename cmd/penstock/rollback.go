package main

import (
	"cmp"
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// rollbackOptions are the flags of rollback that are not part of the request.
type rollbackOptions struct {
	secrets           *[]string
	dryRun, wait, yes bool
}

// redeployOutput is the JSON output of a rollback or restart. A dry run has no
// run, record or status.
type redeployOutput struct {
	Environment string              `json:"environment"`
	Run         string              `json:"run,omitempty"`
	Artifact    string              `json:"artifact"`
	Commit      string              `json:"commit"`
	Record      *int64              `json:"record,omitempty"`
	Status      string              `json:"status,omitempty"`
	Plan        events.RollbackPlan `json:"plan"`
}

func newRedeployOutput(environment string, plan events.RollbackPlan) redeployOutput {
	return redeployOutput{Environment: environment, Artifact: plan.Target.Artifact, Commit: plan.Target.Commit, Plan: plan}
}

func (a *app) rollbackCommand() *cobra.Command {
	var req events.RollbackEnvironment
	var o rollbackOptions
	cmd := &cobra.Command{
		Use:   "rollback ENVIRONMENT",
		Short: "Roll an environment back to an earlier version",
		Long: `Starts a new run that deploys the previous version, or the one given by --to, to
this environment only. All traffic moves as soon as that version is healthy.

The command first shows both versions, the commits that are removed, the later
tasks that are not undone, and who must approve. On a terminal, it then asks for
confirmation. The environment's rules and deployment windows apply, and the
approval that guarded the original deployment is requested again.

This requires the run.retry permission; --hold also requires environment.hold.
With --wait, the exit code is 7 if the rollback does not succeed.`,
		Example: `  penstock rollback production --dry-run
  penstock rollback production --hold --reason "checkout is broken"
  penstock rollback production --to k3f9 --yes --wait`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if flag, in, ok := workflows.CutFlagPlace(arg[0]); ok {
				return usagef("%s is a feature flag and cannot be rolled back", arg[0]).withHint("penstock flags off %s --environment %s turns it off for all users", flag, in)
			}
			req.ID, req.Environment, req.Reason = newCommandID(), arg[0], cmp.Or(req.Reason, "rollback of "+arg[0])
			return a.rollBack(cmd.Context(), req, o)
		},
	}
	o.secrets = addSecretFlag(cmd)
	f := cmd.Flags()
	f.StringVar(&req.To, "to", "", "restore the version that this `RUN` deployed (default: the previous version)")
	f.BoolVar(&req.Hold, "hold", false, "also hold the environment, so that only this rollback enters it")
	f.BoolVar(&o.dryRun, "dry-run", false, "show the summary and change nothing")
	f.BoolVarP(&o.wait, "wait", "w", false, "wait for the rollback to finish")
	f.BoolVarP(&o.yes, "yes", "y", false, "do not ask for confirmation")
	return withReasonFlag(cmd, &req.Reason)
}

// rollBack prints the plan of a rollback and then asks the server to execute exactly
// that plan.
func (a *app) rollBack(ctx context.Context, req events.RollbackEnvironment, o rollbackOptions) (err error) {
	if req.Secrets, err = a.readSecrets(*o.secrets); err != nil {
		return err
	}
	plan, err := fetch[events.RollbackPlan](ctx, a, events.VerbEnvRollbackPlan, events.PlanRollback{Environment: req.Environment, To: req.To})
	if err != nil {
		return err
	}
	if req.Hold && !plan.MayHold {
		return (&failure{exitCode: exitDenied, code: events.CodeDenied, message: "--hold requires the environment.hold permission for " + oneLine(plan.Environment)}).
			withHint("nothing was rolled back; run the command without --hold")
	}
	summary := render.Rollback(&plan)
	if req.Hold {
		summary = append(summary, render.Row{Label: "Hold", Lines: []render.Line{{Text: "only this rollback enters until the hold is lifted"}}})
	}
	if o.dryRun {
		return printResult(a, newRedeployOutput(req.Environment, plan), func(redeployOutput) { a.printRedeploySummary(a.stdout, plan.Environment, summary) })
	}
	confirm := a.interactive && !o.yes
	if confirm || a.output != "json" { // with -o json, keep stderr parseable unless the user must confirm
		a.printRedeploySummary(a.stderr, plan.Environment, summary)
	}
	if confirm {
		if err := a.confirm(ctx, "Roll back "+oneLine(plan.Environment), "nothing was rolled back"); err != nil {
			return err
		}
	}
	req.Expect = plan.ID
	var started events.Redeployment
	answer, err := sendRequestWithSecrets(ctx, a, events.VerbEnvRollback, req, req.Secrets, &started)
	if err != nil {
		return err
	}
	if started.Plan.ID == "" { // the response to a resent request has only part of the plan
		started.Plan = plan
	}
	if err := a.printRedeployment(req.Environment, "roll back", started, answer); err != nil {
		return err
	}
	if req.Hold && a.output != "json" {
		a.printNote("hint: penstock environments unhold %s lifts the hold", shellQuote(oneLine(plan.Environment)))
	}
	return a.followRedeployment(ctx, started, o.wait)
}

func (a *app) restartCommand() *cobra.Command {
	var req events.RestartEnvironment
	var secrets *[]string
	var wait bool
	cmd := &cobra.Command{
		Use:   "restart ENVIRONMENT",
		Short: "Restart the application in an environment",
		Long: `Starts a new run that redeploys the live version, or the last one if the
environment was stopped, with the current target, config and secrets. Only this
environment changes. Rules, deployment windows and the lock apply, and approvals
that are still valid are reused. This requires the run.retry permission.`,
		Example: `  penstock environments restart production --reason "new certificates"`,
		RunE: func(cmd *cobra.Command, arg []string) (err error) {
			req.ID, req.Environment, req.Reason = newCommandID(), arg[0], cmp.Or(req.Reason, "restart of "+arg[0])
			if req.Secrets, err = a.readSecrets(*secrets); err != nil {
				return err
			}
			var started events.Redeployment
			answer, err := sendRequestWithSecrets(cmd.Context(), a, events.VerbEnvRestart, req, req.Secrets, &started)
			if err != nil {
				return err
			}
			if a.output != "json" && started.Plan.ID != "" { // the response to a resent request does not list approvals
				a.printRedeploySummary(a.stderr, started.Plan.Environment, render.Restart(&started.Plan))
			}
			if err := a.printRedeployment(req.Environment, "restart", started, answer); err != nil {
				return err
			}
			return a.followRedeployment(cmd.Context(), started, wait)
		},
	}
	secrets = addSecretFlag(cmd)
	cmd.Flags().BoolVarP(&wait, "wait", "w", false, "wait for the restart to finish")
	return withReasonFlag(cmd, &req.Reason)
}

// printRedeploySummary prints the summary of a rollback or restart, with the values
// aligned.
func (a *app) printRedeploySummary(w io.Writer, environment string, rows []render.Row) {
	rows = append([]render.Row{{Label: "Environment", Lines: []render.Line{{Text: environment}}}}, rows...)
	width := 0
	for _, row := range rows {
		width = max(width, len(row.Label)+1)
	}
	for _, row := range rows {
		label := row.Label + ":"
		for _, line := range row.Lines {
			text := line.Join(oneLine, oneLine, a.formatTime)
			if row.Caution {
				text = colorize(w, "warning", text)
			}
			fmt.Fprintf(w, "%-*s %s\n", width, label, text)
			label = ""
		}
	}
}

// printRedeployment prints the run that a rollback or restart started.
func (a *app) printRedeployment(environment, verb string, started events.Redeployment, answer events.Answer) error {
	out := newRedeployOutput(environment, started.Plan)
	out.Run, out.Record, out.Status = started.Run.ID, new(cmp.Or(answer.Record, started.Run.Records)), answer.Status
	return printResult(a, out, func(redeployOutput) {
		fmt.Fprintf(a.stdout, "started run %s to %s %s\n", oneLine(out.Run), verb, oneLine(environment))
	})
}

// followRedeployment waits for the run of a rollback or restart, or prints how to
// follow it.
func (a *app) followRedeployment(ctx context.Context, started events.Redeployment, wait bool) error {
	run := started.Run.ID
	switch {
	case wait && a.output == "json":
		defer func(stdout io.Writer) { a.stdout = stdout }(a.stdout)
		a.stdout = io.Discard // stdout stays one JSON object
		return a.watchRun(ctx, run, false)
	case wait:
		return a.watchRun(ctx, run, false)
	case a.output == "json":
		return nil
	case len(started.Plan.Approvals) > 0:
		a.printNote("hint: to approve: penstock approve %s", run)
	}
	a.printNote("hint: to follow the run: penstock watch %s", run)
	return nil
}
