package main

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) cancelCommand() *cobra.Command {
	var c events.CancelRun
	return withReasonFlag(&cobra.Command{
		Use:   "cancel RUN",
		Short: "Cancel a run",
		Long: `Cancels a run. Running tasks are stopped, unfinished deployments are rolled
back, and the cleanup tasks under finally run.`,
		Example: `  penstock cancel k3f9 --reason "wrong commit"`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			return a.sendRunCommand(cmd.Context(), events.VerbCancel, arg[0], "canceled", func(run string) any {
				c.ID, c.Run = newCommandID(), run
				return c
			}, nil)
		},
	}, &c.Reason)
}

func (a *app) pauseCommand() *cobra.Command {
	return a.pauseOrResumeCommand(events.VerbPause, "paused", &cobra.Command{
		Use:   "pause RUN",
		Short: "Pause a run; running tasks finish",
		Long: `Pauses a run, so that it enters no new state and queues or retries no task.
Running tasks finish. Users can still approve and reject, and approvals can
expire.`,
		Example: `  penstock pause k3f9 --reason "incident in progress"`,
	})
}

func (a *app) resumeCommand() *cobra.Command {
	return a.pauseOrResumeCommand(events.VerbResume, "resumed", &cobra.Command{
		Use:     "resume RUN",
		Short:   "Resume a paused run",
		Long:    `Resumes a paused run where it stopped.`,
		Example: `  penstock resume k3f9`,
	})
}

func (a *app) pauseOrResumeCommand(verb, done string, cmd *cobra.Command) *cobra.Command {
	var p events.PauseRun
	cmd.RunE = func(cmd *cobra.Command, arg []string) error {
		return a.sendRunCommand(cmd.Context(), verb, arg[0], done, func(run string) any {
			p.ID, p.Run = newCommandID(), run
			return p
		}, nil)
	}
	return withReasonFlag(cmd, &p.Reason)
}

func (a *app) retryCommand() *cobra.Command {
	var r events.RetryRun
	var secrets *[]string
	cmd := &cobra.Command{
		Use:   "retry RUN",
		Short: "Restart a run that has ended or is held",
		Long: `Restarts a run at a state, with its original definition and its earlier results.
The run must have ended, or be held by a rule that cannot be evaluated. Without
--from, it restarts at the last non-final state. Results that the state needs
must exist, and approvals and gates on the way are not skipped. If the run has
ended, you are prompted for its secret inputs again.`,
		Example: `  penstock retry k3f9
  penstock retry k3f9 --from staging --reason "the cluster is back"`,
		RunE: func(cmd *cobra.Command, arg []string) (err error) {
			if r.Secrets, err = a.readSecrets(*secrets); err != nil {
				return err
			}
			return a.sendRunCommand(cmd.Context(), events.VerbRetry, arg[0], "retried", func(run string) any {
				r.ID, r.Run = newCommandID(), run
				return r
			}, r.Secrets)
		},
	}
	secrets = addSecretFlag(cmd)
	cmd.Flags().StringVar(&r.From, "from", "", "`STATE` to restart at")
	return withReasonFlag(cmd, &r.Reason)
}

func (a *app) breakGlassCommand() *cobra.Command {
	b := events.BreakGlass{}
	return withReasonFlag(&cobra.Command{
		Use:   "break-glass RUN ENVIRONMENT --reason TEXT",
		Short: "Override an environment's rules for one run in an emergency",
		Long: `Lets one run enter an environment regardless of its rules, policies, deployment
windows and holds. You need a role listed under breakGlass in the environment.
The run still waits for the lock and for the approvals in its own workflow. The
reason is recorded permanently, and another user must review the override.`,
		Example: `  penstock break-glass k3f9 production --reason "the shop is down, this is the fix"`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if b.Reason == "" {
				return usagef("penstock break-glass requires --reason").withHint("%s", cmd.UseLine())
			}
			return a.sendRunCommand(cmd.Context(), events.VerbBreakGlass, arg[0], "recorded an emergency override of "+arg[1]+" for run", func(run string) any {
				b.ID, b.Run, b.Environment = newCommandID(), run, arg[1]
				return b
			}, nil)
		},
	}, &b.Reason)
}

// withReasonFlag adds the --reason flag to cmd and returns cmd.
func withReasonFlag(cmd *cobra.Command, reason *string) *cobra.Command {
	cmd.Flags().StringVarP(reason, "reason", "m", "", "reason `TEXT` to record")
	return cmd
}

// sendRunCommand resolves a run ID prefix, sends a command to that run and prints a
// confirmation. request builds the request from the full run ID. secrets is the
// request's map of secret inputs, or nil.
func (a *app) sendRunCommand(ctx context.Context, verb, prefix, done string, request func(run string) any, secrets map[string]string) error {
	run, err := fetch[events.RunView](ctx, a, events.VerbGet, events.GetRun{Run: prefix})
	if err != nil {
		return err
	}
	answer, err := sendRequestWithSecrets(ctx, a, verb, request(run.ID), secrets, nil)
	if err != nil {
		return err
	}
	if err := a.printConfirmation("run", run.ID, answer, done+" "+run.ID); err != nil || a.output == "json" {
		return err
	}
	a.printNote("hint: to follow the run: penstock watch %s", run.ID)
	return nil
}
