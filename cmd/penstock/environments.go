package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) environmentsCommand() *cobra.Command {
	var req events.ListEnvironments
	cmd := &cobra.Command{
		Use:     "environments",
		Aliases: []string{"environment", "env"},
		Short:   "List environments with their deployments, locks and queues",
		Long: `Lists environments. RUNNING shows how many instances are healthy, as reported by
a worker. "!" marks drift that has lasted for a minute: nothing is running, a
different artifact is running, instances are unhealthy, or something else was
changed outside of Penstock. It also marks possible drift, which is more recent,
and an unknown state after a failed deployment.

"restart due" means that the target, config or secret references changed after
the last deployment. "supervisor outdated" means that the next deployment or
restart replaces the supervisor of a local target. BEHIND compares an environment
with the ones that it promotes from.`,
		Example: `  penstock environments
  penstock environments -o json | jq '.environments[] | {name, url}'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fetchAndPrint(cmd.Context(), a, events.VerbEnvironments, req, func(list events.Environments) {
				if len(list.Environments) == 0 && req.Environment+req.Cursor != "" {
					a.printNote("no environments match")
					return
				}
				if a.printEnvironments(list); list.Next != "" {
					a.printNote("there are more environments; continue with --after %s", oneLine(list.Next))
				}
			})
		},
	}
	f := cmd.Flags()
	f.StringVarP(&req.Environment, "environment", "e", "", "only environments with this `NAME`, in which * matches any string")
	f.IntVar(&req.Limit, "limit", 0, "maximum `NUMBER` of environments (default all)")
	f.StringVar(&req.Cursor, "after", "", "only environments whose names sort after `NAME`")
	cmd.AddCommand(a.compareCommand(), a.restartCommand(), a.stopCommand(), a.removeCommand(), a.unlockCommand(), a.holdCommand(), a.unholdCommand())
	return cmd
}

func (a *app) printEnvironments(list events.Environments) {
	if len(list.Environments) == 0 {
		a.printNote("no environments are defined")
		return
	}
	t := table{header: []string{"ENVIRONMENT", "DEPLOYED", "COMMIT", "BY RUN", "AGE", "RUNNING", "URL", "LOCK", "WAITING", "CLOSED", "BEHIND"}}
	for _, e := range list.Environments {
		age := ""
		if e.At != nil {
			age = render.Duration(a.now().Sub(*e.At))
		}
		running := formatInstanceHealth(e)
		if e.RestartDue {
			running = joinWords(running, "(restart due)")
		}
		if e.SupervisorOutdated {
			running = joinWords(running, "(supervisor outdated)")
		}
		t.addRow(e.Name, cmp.Or(render.Digests(e.Live), shortDigest(e.Artifact)), shortCommit(e.Commit), e.Run, age, running, e.URL, e.Holder, strings.Join(e.Queue, ","),
			a.formatClosedReason(e), strings.Join(render.Differences(e.Behind), "; "))
	}
	t.print(a.stdout, "")
}

// formatInstanceHealth returns the number of healthy instances, or the drift from
// the last deployment.
func formatInstanceHealth(e events.EnvironmentView) string {
	switch {
	case e.Uncertain == events.UncertainFailed:
		return "! unknown after a failed deployment"
	case e.Instances > 0 && e.Restarts > 1:
		return fmt.Sprintf("%d/%d, crash looping (%d restarts)", e.Healthy, e.Instances, e.Restarts)
	case e.Drift != "":
		return "! " + e.Drift
	case e.Uncertain != "" && e.Healthy == e.Instances:
		return "! possible drift"
	case e.Instances == 0:
		return ""
	}
	return fmt.Sprintf("%d/%d", e.Healthy, e.Instances)
}

// formatClosedReason returns why an environment is closed to deployments, and until
// when.
func (a *app) formatClosedReason(e events.EnvironmentView) string {
	if e.Undefined {
		return "definition removed"
	}
	reason := e.Closed // older servers do not set Closure
	if e.Closure != nil {
		reason = render.Closure(*e.Closure)
	}
	if reason == "" || e.Until == nil {
		return reason
	}
	return reason + "; opens at " + a.formatTime(*e.Until)
}

func (a *app) stopCommand() *cobra.Command {
	return a.stopOrRemoveCommand(events.StopEnvironment{}, &cobra.Command{
		Use:   "stop ENVIRONMENT",
		Short: "Stop the application in an environment",
		Long: `Stops the application in an environment. To start it again, run penstock
environments restart. The stop is a new run of the workflow that deployed the
application, so rules, deployment windows and the lock apply. This requires the
run.start and run.retry permissions.`,
		Example: `  penstock environments stop staging --reason "not needed over the holidays"`,
	})
}

func (a *app) removeCommand() *cobra.Command {
	return a.stopOrRemoveCommand(events.StopEnvironment{Remove: true}, &cobra.Command{
		Use:   "remove ENVIRONMENT",
		Short: "Stop the application in an environment and remove its files",
		Long: `Stops the application in an environment and removes its files, including
artifacts and output. Do this before you delete the definition of an environment;
otherwise the application keeps running.`,
		Example: `  penstock environments remove review-17`,
	})
}

// stopOrRemoveCommand adds the flags and handler shared by environments stop and
// environments remove.
func (a *app) stopOrRemoveCommand(req events.StopEnvironment, cmd *cobra.Command) *cobra.Command {
	cmd.RunE = func(cmd *cobra.Command, arg []string) error {
		req.ID, req.Environment = newCommandID(), arg[0]
		return fetchAndPrint(cmd.Context(), a, events.VerbEnvStop, req, func(run events.RunView) {
			fmt.Fprintf(a.stdout, "started run %s: %s\n", oneLine(run.ID), oneLine(run.Title))
			a.printNote("hint: to follow the run: penstock watch %s", run.ID)
		})
	}
	return withReasonFlag(cmd, &req.Reason)
}

func (a *app) unlockCommand() *cobra.Command {
	f := events.FreeEnvironment{}
	return withReasonFlag(&cobra.Command{
		Use:   "free ENVIRONMENT",
		Short: "Unlock an environment after a deployment with an unknown result",
		Long: `Unlocks an environment after a run ended without knowing what is deployed there,
so that the next run can deploy. Check the environment first: this command does
not repair anything. The unlock is recorded.`,
		Example: `  penstock environments free production --reason "checked manually; the old release is running"`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			f.ID, f.Environment = newCommandID(), arg[0]
			return a.sendEnvironmentCommand(cmd.Context(), events.VerbEnvFree, f.Environment, "is unlocked", f)
		},
	}, &f.Reason)
}

// sendEnvironmentCommand sends a command to an environment and prints a
// confirmation.
func (a *app) sendEnvironmentCommand(ctx context.Context, verb, name, done string, request any) error {
	answer, err := a.sendRequest(ctx, verb, request, nil)
	if err != nil {
		return err
	}
	return a.printConfirmation("environment", name, answer, name+" "+done)
}
