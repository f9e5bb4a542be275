package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/spf13/cobra"
)

func (a *app) flagsCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:     "flags",
		Aliases: []string{"flag"},
		Short:   "List feature flags: who gets them, since when, and what is switched off",
		Long: `Lists feature flags. SHARE is the percentage of the users who get what is released.
Of a flag that is off nobody gets it, and its share counts when it is on again.
Below the table stand flags of which everybody has got the same for a month: programs
need not ask for them any more.`,
		Example: `  penstock flags
  penstock flags -o json | jq -r '.flags[] | select(.debt) | .name'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fetchAndPrint(cmd.Context(), a, events.VerbFlags, nil, a.printFlags)
		},
	}
	cmd.AddCommand(a.flagSwitchCommand(false), a.flagSwitchCommand(true), a.flagEvalCommand())
	return cmd
}

func (a *app) printFlags(list events.Flags) {
	if len(list.Flags) == 0 {
		a.printNote("no flags are defined")
		return
	}
	t := table{header: []string{"FLAG", "ENVIRONMENT", "SHARE", "SINCE", "BY RUN", "NOTE"}}
	for _, f := range list.Flags {
		for _, p := range f.Environments {
			share := fmt.Sprintf("%d %%", p.Share)
			if p.Off != nil {
				share = "off (" + share + ")"
			}
			t.addRow(f.Name, p.Environment, share, a.formatRelativeTime(p.Since, "ago"), p.Run, formatFlagNote(f.Name, p))
		}
	}
	t.print(a.stdout, "")
	for _, f := range list.Flags {
		if f.Debt != "" {
			a.printNote("%s: %s", oneLine(f.Name), oneLine(f.Debt))
		}
	}
}

// formatFlagNote returns who turned a flag off, or which run is changing it.
func formatFlagNote(flag string, p events.FlagPlaceView) string {
	switch {
	case p.Unfinished && p.Off == nil:
		return "run " + p.Holder + " ended in the middle; penstock environments free " + workflows.FlagPlace(flag, p.Environment)
	case p.Off != nil && p.Holder != "" && !p.Unfinished:
		return joinWords("off since", formatTime(p.Off.At), "by", p.Off.By, quoteIfSet(p.Off.Reason)) + "; run " + p.Holder + " waits"
	case p.Off != nil:
		return joinWords("off since", formatTime(p.Off.At), "by", p.Off.By, quoteIfSet(p.Off.Reason))
	case p.Holder != "":
		return "run " + p.Holder + " releases it"
	}
	return ""
}

func (a *app) flagSwitchCommand(on bool) *cobra.Command {
	f := events.SwitchFlag{}
	verb, word := events.VerbFlagOff, "off"
	cmd := &cobra.Command{
		Use:   "off FLAG --environment ENVIRONMENT",
		Short: "Give everybody the default of a flag, at once",
		Long: `Gives everybody in an environment the default of a flag at once, whatever its share
and its targeting say. A run that releases it waits until penstock flags on.`,
		Example: `  penstock flags off new-checkout --environment production --reason "payments fail"`,
	}
	if on {
		verb, word = events.VerbFlagOn, "on"
		cmd.Use, cmd.Short = "on FLAG --environment ENVIRONMENT", "Switch on a flag that was switched off"
		cmd.Long = `Gives users back what they had when the flag was switched off, and lets a run that
releases it go on. To begin again with few users, start the release first: it gives
the flag its first share, and waits.`
		cmd.Example = `  penstock flags on new-checkout --environment production --reason "the fix is deployed"`
	}
	cmd.RunE = func(cmd *cobra.Command, arg []string) error {
		f.ID, f.Flag = newCommandID(), arg[0]
		if err := a.sendEnvironmentCommand(cmd.Context(), verb, f.Flag+" in "+f.Environment, "is switched "+word, f); err != nil || a.output == "json" {
			return err
		}
		a.printFlagSwitchEffect(cmd.Context(), f, on)
		return nil
	}
	a.requireEnvironmentFlag(cmd, &f.Environment)
	cmd.Flags().StringVarP(&f.Reason, "reason", "m", "", "`TEXT` for the record, and for those who want to release the flag")
	return cmd
}

// printFlagSwitchEffect prints how turning a flag on or off affects users and any
// release in progress.
func (a *app) printFlagSwitchEffect(ctx context.Context, f events.SwitchFlag, on bool) {
	list, _ := fetch[events.Flags](ctx, a, events.VerbFlags, nil) // best effort: the switch has already succeeded
	for _, flag := range list.Flags {
		for _, p := range flag.Environments {
			switch {
			case flag.Name != f.Flag || p.Environment != f.Environment:
			case on && p.Holder != "" && !p.Unfinished:
				a.printNote("%d %% of the users get it, and run %s goes on with its release", p.Share, p.Holder)
			case on:
				a.printNote("%d %% of the users get it", p.Share)
			case p.Holder != "" && !p.Unfinished:
				a.printNote("run %s, which releases it, waits until it is on again; penstock cancel gives the release up", p.Holder)
			case p.Share > 0:
				a.printNote("penstock flags on gives it back to %d %% of the users at once; to begin with fewer, start its release first", p.Share)
			}
		}
	}
}

// requireEnvironmentFlag adds a required --environment flag to cmd.
func (a *app) requireEnvironmentFlag(cmd *cobra.Command, environment *string) {
	cmd.Flags().StringVarP(environment, "environment", "e", "", "the `ENVIRONMENT`")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, arg []string) error {
		if *environment == "" {
			return usagef("%s needs --environment", cmd.CommandPath()).withHint("%s", cmd.UseLine())
		}
		return run(cmd, arg)
	}
}

func (a *app) flagEvalCommand() *cobra.Command {
	q := events.EvalFlag{Context: map[string]any{}}
	var contextPairs []string
	cmd := &cobra.Command{
		Use:   "eval FLAG --environment ENVIRONMENT",
		Short: "Show what a user gets of a flag, and why",
		Long: `Shows what a user gets of a flag, and why. --context says what the program would say
of the user; targetingKey is by what it tells users apart. Values that are JSON keep
their type.`,
		Example:           `  penstock flags eval new-checkout --environment production --context targetingKey=user-42 --context plan=beta`,
		ValidArgsFunction: a.completeArgs(completeFlags),
		RunE: func(cmd *cobra.Command, arg []string) error {
			q.Flag = arg[0]
			for _, pair := range contextPairs {
				name, text, ok := strings.Cut(pair, "=")
				if !ok || name == "" {
					return usagef("--context %q is not NAME=VALUE", pair)
				}
				var value any = text
				if name != "targetingKey" && json.Valid([]byte(text)) {
					_ = json.Unmarshal([]byte(text), &value) // validated above
				}
				q.Context[name] = value
			}
			return fetchAndPrint(cmd.Context(), a, events.VerbFlagEval, q, func(e events.FlagEvaluation) {
				gets := "the default in the program's code"
				if e.Error == "" {
					gets = joinWords(e.Variant, "("+formatFullValue(e.Value)+")")
				}
				fmt.Fprintf(a.stdout, "%s: %s\n", oneLine(gets), oneLine(e.Why))
			})
		},
	}
	a.requireEnvironmentFlag(cmd, &q.Environment)
	cmd.Flags().StringArrayVarP(&contextPairs, "context", "c", nil, "something about the user as `NAME=VALUE`; repeatable")
	return cmd
}

func completeFlags(ctx context.Context, a *app, _ []string) (out []string) {
	list, _ := fetch[events.Flags](ctx, a, events.VerbFlags, nil)
	for _, f := range list.Flags {
		out = append(out, f.Name+"\t"+oneLine(f.Description))
	}
	return out
}
