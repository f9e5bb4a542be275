package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func (a *app) flagsCommand() *cobra.Command {
	var req events.ListFlags
	var all bool
	cmd := &cobra.Command{
		Use:     "flags",
		Aliases: []string{"flag"},
		Short:   "List feature flags and their rollout status",
		Long: `Lists feature flags. SHARE is the percentage of users who get the released
variant. While a flag is off, no users get it; its share applies again when it
is turned on. Flags that have served the same value to all users for a month are
listed below the table, because they can be removed from your code.

The table shows the environments in which a flag has a share or a release, or is
turned off. --all and --environment also show the others, as does -o json unless
you pass --used.`,
		Example: `  penstock flags
  penstock flags --flag 'checkout-*' --environment production
  penstock flags -o json | jq -r '.flags[] | select(.debt) | .name'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if all && req.Used {
				return usagef("specify either --all or --used")
			}
			req.Used = req.Used || !all && req.Environment == "" && a.output != "json"
			list, err := a.fetchFlags(cmd.Context(), req)
			if err != nil {
				return err
			}
			return printResult(a, list, func(list events.Flags) { a.printFlags(list, req) })
		},
	}
	f := cmd.Flags()
	f.StringVar(&req.Flag, "flag", "", "only flags with this `NAME`, in which * matches any string")
	f.StringVarP(&req.Environment, "environment", "e", "", "only environments with this `NAME`, in which * matches any string")
	f.BoolVar(&req.Used, "used", false, "only environments in which a flag has a share or a release, or is turned off")
	f.BoolVar(&all, "all", false, "list every flag in every environment")
	f.IntVar(&req.Limit, "limit", 0, "maximum `NUMBER` of flags (default all)")
	f.StringVar(&req.Cursor, "after", "", "only flags whose names sort after `NAME`")
	cmd.AddCommand(a.flagSwitchCommand(false), a.flagSwitchCommand(true), a.flagEvalCommand())
	return cmd
}

// flagsPerRequest is how many flags are requested at a time.
const flagsPerRequest = 200

// fetchFlags reads pages of flags until it has req.Limit of them, or all if that is 0.
func (a *app) fetchFlags(ctx context.Context, req events.ListFlags) (events.Flags, error) {
	list, limit := events.Flags{Flags: []events.FlagView{}}, req.Limit
	for {
		if req.Limit = flagsPerRequest; limit != 0 {
			req.Limit = min(req.Limit, limit-len(list.Flags))
		}
		page, err := fetch[events.Flags](ctx, a, events.VerbFlags, req)
		list.Flags, list.Next, req.Cursor = append(list.Flags, page.Flags...), page.Next, page.Next
		if err != nil || page.Next == "" || len(list.Flags) == limit {
			return list, err
		}
	}
}

func (a *app) printFlags(list events.Flags, req events.ListFlags) {
	if len(list.Flags) == 0 && req.Flag+req.Cursor != "" {
		a.printNote("no flags match")
		return
	}
	if len(list.Flags) == 0 {
		a.printNote("no flags are defined")
		return
	}
	t := table{header: []string{"FLAG", "ENVIRONMENT", "SHARE", "SINCE", "BY RUN", "NOTE"}}
	unavailable := false
	for _, f := range list.Flags {
		if len(f.Environments) == 0 && req.Used {
			t.addRow(f.Name, "", "0%", "", "", "not released")
		}
		for _, p := range f.Environments {
			unavailable = unavailable || p.Unavailable
			share := fmt.Sprintf("%d%%", p.Share)
			if p.Off != nil {
				share = "off (" + share + ")"
			}
			if p.Unavailable {
				share += ", not served"
			}
			t.addRow(f.Name, p.Environment, share, a.formatRelativeTime(p.Since, "ago"), p.Run, a.formatFlagNote(f.Name, p))
		}
	}
	t.print(a.stdout, "")
	if unavailable {
		a.printNote("flags in stopped partitions are not served; turn off those that must stay off, then resume with penstock admin new-epoch")
	}
	if list.Next != "" {
		a.printNote("there are more flags; continue with --after %s", oneLine(list.Next))
	}
	for _, f := range list.Flags {
		if f.Debt != "" {
			a.printNote("%s: %s", oneLine(f.Name), oneLine(f.Debt))
		}
	}
}

// formatFlagNote returns who turned a flag off, or which run is changing it.
func (a *app) formatFlagNote(flag string, p events.FlagPlaceView) string {
	switch {
	case p.Unfinished && p.Off == nil:
		return "run " + p.Holder + " ended during the release; to unlock: penstock environments free " + workflows.FlagPlace(flag, p.Environment)
	case p.Off != nil && p.Holder != "" && !p.Unfinished:
		return joinWords("off since", a.formatTime(p.Off.At), "by", p.Off.By, quoteIfSet(p.Off.Reason)) + "; run " + p.Holder + " is waiting"
	case p.Off != nil:
		return joinWords("off since", a.formatTime(p.Off.At), "by", p.Off.By, quoteIfSet(p.Off.Reason))
	case p.Holder != "":
		return "run " + p.Holder + " is releasing it"
	}
	return ""
}

func (a *app) flagSwitchCommand(on bool) *cobra.Command {
	f := events.SwitchFlag{}
	verb, word := events.VerbFlagOff, "off"
	cmd := &cobra.Command{
		Use:   "off FLAG --environment ENVIRONMENT",
		Short: "Turn off a flag for all users immediately",
		Long: `Serves a flag's default value to all users in an environment immediately,
regardless of its share and targeting. A run that is releasing the flag waits
until you run penstock flags on.`,
		Example: `  penstock flags off new-checkout --environment production --reason "payments are failing"`,
	}
	if on {
		verb, word = events.VerbFlagOn, "on"
		cmd.Use, cmd.Short = "on FLAG --environment ENVIRONMENT", "Turn a flag back on"
		cmd.Long = `Restores the values that users had before the flag was turned off, and lets a
waiting release continue. To start again with fewer users, start the release
first: it sets the flag's initial share and then waits.`
		cmd.Example = `  penstock flags on new-checkout --environment production --reason "the fix is deployed"`
	}
	cmd.RunE = func(cmd *cobra.Command, arg []string) error {
		f.ID, f.Flag = newCommandID(), arg[0]
		if err := a.sendEnvironmentCommand(cmd.Context(), verb, f.Flag+" in "+f.Environment, "is turned "+word, f); err != nil || a.output == "json" {
			return err
		}
		a.printFlagSwitchEffect(cmd.Context(), f, on)
		return nil
	}
	a.requireEnvironmentFlag(cmd, &f.Environment)
	cmd.Flags().StringVarP(&f.Reason, "reason", "m", "", "reason `TEXT` to record and show to users who release the flag")
	return cmd
}

// printFlagSwitchEffect prints how turning a flag on or off affects users and any
// release in progress.
func (a *app) printFlagSwitchEffect(ctx context.Context, f events.SwitchFlag, on bool) {
	list, _ := fetch[events.Flags](ctx, a, events.VerbFlags, events.ListFlags{Flag: f.Flag, Environment: f.Environment}) // best effort: the switch has already succeeded
	for _, flag := range list.Flags {
		for _, p := range flag.Environments {
			switch {
			case flag.Name != f.Flag || p.Environment != f.Environment:
			case p.Unavailable:
				a.printNote("the flag is not served while its partition is stopped, and stays off when the partition resumes")
			case on && p.Holder != "" && !p.Unfinished:
				a.printNote("the flag is on for %d%% of users, and run %s continues its release", p.Share, p.Holder)
			case on:
				a.printNote("the flag is on for %d%% of users", p.Share)
			case p.Holder != "" && !p.Unfinished:
				a.printNote("run %s is releasing the flag and waits until it is turned on; to abandon the release, use penstock cancel", p.Holder)
			case p.Share > 0:
				a.printNote("penstock flags on restores it for %d%% of users immediately; to start with fewer, start its release first", p.Share)
			}
		}
	}
}

// requireEnvironmentFlag adds a required --environment flag to cmd.
func (a *app) requireEnvironmentFlag(cmd *cobra.Command, environment *string) {
	cmd.Flags().StringVarP(environment, "environment", "e", "", "name of the `ENVIRONMENT`")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, arg []string) error {
		if *environment == "" {
			return usagef("%s requires --environment", cmd.CommandPath()).withHint("%s", cmd.UseLine())
		}
		return run(cmd, arg)
	}
}

func (a *app) flagEvalCommand() *cobra.Command {
	q := events.EvalFlag{Context: map[string]any{}}
	var contextPairs []string
	cmd := &cobra.Command{
		Use:   "eval FLAG --environment ENVIRONMENT",
		Short: "Evaluate a flag for a user and explain the result",
		Long: `Shows the value of a flag for a user, and why. --context sets the user
attributes that your program would send; targetingKey identifies the user. JSON
values keep their type.`,
		Example:           `  penstock flags eval new-checkout --environment production --context targetingKey=user-42 --context plan=beta`,
		ValidArgsFunction: a.completeArgs(completeFlags),
		RunE: func(cmd *cobra.Command, arg []string) error {
			q.Flag = arg[0]
			for _, pair := range contextPairs {
				name, text, ok := strings.Cut(pair, "=")
				if !ok || name == "" {
					return usagef("invalid --context %q: use NAME=VALUE", pair)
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
	cmd.Flags().StringArrayVarP(&contextPairs, "context", "c", nil, "a user attribute as `NAME=VALUE`; repeatable")
	return cmd
}

func completeFlags(ctx context.Context, a *app, _ []string) (out []string) {
	list, _ := a.fetchFlags(ctx, events.ListFlags{Used: true})
	for _, f := range list.Flags {
		out = append(out, f.Name+"\t"+oneLine(f.Description))
	}
	return out
}
