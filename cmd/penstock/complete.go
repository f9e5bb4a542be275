package main

import (
	"context"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// completers maps a placeholder in a usage line or flag description, such as RUN, to
// its completer.
var completers = map[string]completer{
	"RUN": completeRuns, "WORKFLOW": completeWorkflows, "ENVIRONMENT": completeEnvironments, "FLAG": completeFlags, "CHANNEL": completeChannels,
}

// configureArgsAndCompletion derives argument validation and shell completion for c
// and its subcommands from their usage lines and flag descriptions. It keeps
// anything that a command sets explicitly.
func (a *app) configureArgsAndCompletion(c *cobra.Command) {
	names, known := positionalArgNames(c), []completer{}
	for _, name := range names {
		name, _, _ = strings.Cut(strings.Trim(name, "[]."), "|")
		if completers[name] == nil {
			break
		}
		known = append(known, completers[name])
	}
	switch {
	case c.Args != nil:
	case c.HasSubCommands() && len(names) == 0:
		c.Args, c.SuggestionsMinimumDistance = rejectUnknownSubcommand, 2
	default:
		c.Args = expectArgs(names...)
	}
	if c.ValidArgsFunction == nil && len(known) > 0 {
		c.ValidArgsFunction = a.completeArgs(known...)
	}
	c.Flags().VisitAll(func(f *pflag.Flag) {
		if name, _ := pflag.UnquoteUsage(f); completers[name] != nil {
			_ = c.RegisterFlagCompletionFunc(f.Name, a.completeFlag(completers[name])) // an error means that the flag already has a completion function
		}
	})
	for _, sub := range c.Commands() {
		a.configureArgsAndCompletion(sub)
	}
}

// rejectUnknownSubcommand validates the arguments of a parent command, where any
// argument is probably a misspelled subcommand.
func rejectUnknownSubcommand(cmd *cobra.Command, given []string) error {
	if len(given) > 0 {
		return unknownCommandError(cmd, given[0])
	}
	return nil
}

// positionalArgNames returns the placeholders in c's usage line before the first
// flag.
func positionalArgNames(c *cobra.Command) (names []string) {
	for _, name := range strings.Fields(c.Use)[1:] {
		if strings.HasPrefix(name, "-") {
			break
		}
		names = append(names, name)
	}
	return names
}

// completeTimeout is how long shell completion waits for the server.
const completeTimeout = 2 * time.Second

// completer returns the completion candidates for an argument, given the preceding
// arguments. Each candidate is a value, optionally followed by a tab and a
// description. It returns nothing if the server does not respond.
type completer func(ctx context.Context, a *app, before []string) []string

// completeArgs returns a completion function with one completer for each positional
// argument. It never prints errors.
func (a *app) completeArgs(positions ...completer) cobra.CompletionFunc {
	return func(cmd *cobra.Command, before []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(before) >= len(positions) {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		ctx, cancel := context.WithTimeout(cmd.Context(), completeTimeout)
		defer cancel()
		quiet := *a
		quiet.stdout, quiet.stderr, quiet.timeout = io.Discard, io.Discard, completeTimeout
		found := make(chan []string, 1)
		go func() { // connecting may take longer than the shell should wait
			defer quiet.disconnect()
			found <- positions[len(before)](ctx, &quiet, before)
		}()
		var matches []string
		select {
		case list := <-found:
			for _, line := range list {
				if strings.HasPrefix(line, prefix) {
					matches = append(matches, line)
				}
			}
		case <-ctx.Done():
		}
		return matches, cobra.ShellCompDirectiveNoFileComp
	}
}

// completeFlag returns a completion function for a flag value.
func (a *app) completeFlag(c completer) cobra.CompletionFunc {
	return func(cmd *cobra.Command, _ []string, prefix string) ([]string, cobra.ShellCompDirective) {
		return a.completeArgs(c)(cmd, nil, prefix)
	}
}

func completeRuns(ctx context.Context, a *app, _ []string) (out []string) {
	page, _ := fetch[events.RunList](ctx, a, events.VerbList, events.ListRuns{Limit: 100})
	for _, r := range page.Runs {
		out = append(out, r.ID+"\t"+oneLine(joinWords(r.Workflow, displayStatus(r), r.State)))
	}
	return out
}

func completeWorkflows(ctx context.Context, a *app, _ []string) (out []string) {
	list, _ := fetch[events.Definitions](ctx, a, events.VerbDefinitions, nil)
	for _, d := range list.Definitions {
		if d.Kind == "Workflow" {
			out = append(out, d.Name)
		}
	}
	return out
}

func completeStates(ctx context.Context, a *app, before []string) (out []string) {
	run, _ := fetch[events.RunView](ctx, a, events.VerbGet, events.GetRun{Run: before[0]})
	for _, step := range run.Path {
		out = append(out, step.State)
	}
	for _, t := range run.Tasks {
		out = append(out, t.State)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

func completeApprovals(ctx context.Context, a *app, before []string) (out []string) {
	why, _ := fetch[events.WhyView](ctx, a, events.VerbWhy, events.GetRun{Run: before[0]})
	for _, r := range why.Waiting {
		if r.What == "approval" {
			out = append(out, r.State+"\t"+oneLine(r.Summary))
		}
	}
	return out
}

func completeEnvironments(ctx context.Context, a *app, _ []string) (out []string) {
	list, _ := fetch[events.Environments](ctx, a, events.VerbEnvironments, nil)
	for _, e := range list.Environments {
		out = append(out, e.Name)
	}
	return out
}

func completeShowArgs(ctx context.Context, a *app, before []string) []string {
	return append(completeWorkflows(ctx, a, before), completeDocuments(ctx, a, before)...)
}

// completeDocuments returns the definition kinds and the Kind/name of each
// definition.
func completeDocuments(ctx context.Context, a *app, _ []string) (out []string) {
	list, _ := fetch[events.Definitions](ctx, a, events.VerbDefinitions, nil)
	out = workflows.Kinds()
	for _, d := range list.Definitions {
		out = append(out, d.Kind+"/"+d.Name)
	}
	return out
}
