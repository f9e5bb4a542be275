package main

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/spf13/cobra"
)

func (a *app) environmentsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "environments",
		Aliases: []string{"environment", "env"},
		Short:   "List environments: what is deployed, who has the lock, who waits",
		Long: `Lists environments. RUNNING shows how many instances are healthy, as a worker
beside them sees it. After "!" it says what has differed from the deployment for
a minute: nothing runs, another artifact runs, instances are not healthy, or somebody has
changed something else. "restart due" means that the target, config or secret
references changed after the last deployment. BEHIND compares an environment with
the ones that it promotes from.`,
		Example: `  penstock environments
  penstock environments -o json | jq '.environments[] | {name, url}'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fetchAndPrint(cmd.Context(), a, events.VerbEnvironments, nil, a.printEnvironments)
		},
	}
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
			age = formatDuration(a.now().Sub(*e.At))
		}
		running := formatInstanceHealth(e)
		if e.RestartDue {
			running = joinWords(running, "(restart due)")
		}
		t.addRow(e.Name, cmp.Or(render.Digests(e.Live), shortDigest(e.Artifact)), shortCommit(e.Commit), e.Run, age, running, e.URL, e.Holder, strings.Join(e.Queue, ","),
			formatClosedReason(e), strings.Join(render.Differences(e.Behind), "; "))
	}
	t.print(a.stdout, "")
}

// formatInstanceHealth returns the number of healthy instances, or the drift from
// the last deployment.
func formatInstanceHealth(e events.EnvironmentView) string {
	switch {
	case e.Instances > 0 && e.Restarts > 1:
		return fmt.Sprintf("%d/%d, restarts again and again (%d times)", e.Healthy, e.Instances, e.Restarts)
	case e.Drift != "":
		return "! " + e.Drift
	case e.Instances == 0:
		return ""
	}
	return fmt.Sprintf("%d/%d", e.Healthy, e.Instances)
}

// formatClosedReason returns why an environment is closed to deployments, and until
// when.
func formatClosedReason(e events.EnvironmentView) string {
	if e.Undefined {
		return "its definition is gone"
	}
	if e.Closed == "" || e.Until == nil {
		return e.Closed
	}
	return e.Closed + ", until " + formatTime(*e.Until)
}

func (a *app) stopCommand() *cobra.Command {
	return a.stopOrRemoveCommand(events.StopEnvironment{}, &cobra.Command{
		Use:   "stop ENVIRONMENT",
		Short: "Stop the application in an environment",
		Long: `Stops the application in an environment. penstock environments restart starts it
again. A new run of the workflow that deployed it does this, so rules, windows
and the lock apply as for a deployment. This needs the permissions run.start and
run.retry.`,
		Example: `  penstock environments stop staging --reason "nobody needs it over the holidays"`,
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
			fmt.Fprintf(a.stdout, "run %s does it: %s\n", oneLine(run.ID), oneLine(run.Title))
			a.printNote("hint: penstock watch %s shows the progress", run.ID)
		})
	}
	return withReasonFlag(cmd, &req.Reason)
}

func (a *app) unlockCommand() *cobra.Command {
	f := events.FreeEnvironment{}
	return withReasonFlag(&cobra.Command{
		Use:   "free ENVIRONMENT",
		Short: "Free the lock after a deployment with unknown result",
		Long: `Frees the lock of an environment after a run ended without knowing what is
deployed there, so that the next run can deploy. Check the environment first:
this command repairs nothing. The decision is recorded.`,
		Example: `  penstock environments free production --reason "checked by hand, the old release runs"`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			f.ID, f.Environment = newCommandID(), arg[0]
			return a.sendEnvironmentCommand(cmd.Context(), events.VerbEnvFree, f.Environment, "is free", f)
		},
	}, &f.Reason)
}

func (a *app) holdCommand() *cobra.Command {
	h := events.HoldEnvironment{}
	until := ""
	cmd := &cobra.Command{
		Use:   "hold ENVIRONMENT",
		Short: "Keep new deployments out, for example during an incident",
		Long: `Keeps new deployments out of an environment until the hold ends: at a given
time, or with penstock environments unhold. The deployed application keeps
running, and a deployment that has started continues. Waiting runs show the
reason.`,
		Example: `  penstock environments hold production --reason "the incident first"
  penstock environments hold production --until 2h --reason "database maintenance"`,
		RunE: func(cmd *cobra.Command, arg []string) (err error) {
			if until != "" {
				if h.Until, err = a.parseFutureTime(until); err != nil {
					return err
				}
			}
			h.ID, h.Environment = newCommandID(), arg[0]
			return a.sendEnvironmentCommand(cmd.Context(), events.VerbEnvHold, h.Environment, "is held", h)
		},
	}
	cmd.Flags().StringVar(&until, "until", "", "end the hold at this `TIME`: 2026-11-23T18:00:00Z, or 2h for 2 hours from now")
	cmd.Flags().StringVarP(&h.Reason, "reason", "m", "", "`TEXT` for the record, shown to waiting runs")
	return cmd
}

func (a *app) unholdCommand() *cobra.Command {
	h := events.HoldEnvironment{}
	cmd := &cobra.Command{
		Use:   "unhold ENVIRONMENT",
		Short: "End the holds of an environment",
		Long: `Ends all holds of an environment, or the one given by --hold. Waiting runs
continue if windows and rules allow it.`,
		Example: `  penstock environments unhold production --reason "the incident is over"`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			h.ID, h.Environment = newCommandID(), arg[0]
			return a.sendEnvironmentCommand(cmd.Context(), events.VerbEnvUnhold, h.Environment, "is not held any more", h)
		},
	}
	cmd.Flags().StringVar(&h.Hold, "hold", "", "`ID` of a single hold, from penstock environments -o json")
	return withReasonFlag(cmd, &h.Reason)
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
