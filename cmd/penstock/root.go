package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// app holds the state of one invocation: its standard streams, server connection and
// global flags.
type app struct {
	stdin              io.Reader
	stdout, stderr     io.Writer
	now                func() time.Time
	interactive        bool                     // stdin and stderr are a terminal, so prompts are allowed
	promptReader       *bufio.Reader            // buffers stdin; created by the first prompt
	discoveredServer   *credentialLocation      // cached result of findLocalServer
	lastEventError     string                   // most recently printed event error
	conn               *bus.Conn                // opened by the first request
	cred               *bus.Credential          // the credential that conn uses
	expiringCredential *events.EndingCredential // set if cred expires soon

	credentialFlag string        // --credential
	dataFlag       string        // --data
	output         string        // --output
	timeout        time.Duration // --timeout; 0 means the command's default
}

func newApp(stdin io.Reader, stdout, stderr io.Writer) *app {
	return &app{stdin: stdin, stdout: stdout, stderr: stderr, now: time.Now, interactive: isTerminal(stdin) && isTerminal(stderr)}
}

// commandsByGroup returns all top-level commands, keyed by help group. Add new
// commands here; a test generates their entries in docs/cli.md. Each command is
// defined in the file with its name or that of a related command.
func (a *app) commandsByGroup() map[string][]*cobra.Command {
	return map[string][]*cobra.Command{
		"runs": {a.runCommand(), a.runsCommand(), a.getCommand(), a.watchCommand(), a.logsCommand(), a.artifactCommand(), a.whyCommand(),
			a.approveCommand(), a.rejectCommand(), a.requestChangesCommand(), a.withdrawCommand(), a.delegateCommand(), a.escalateCommand(), a.authorsCommand(), a.identifyCommand(),
			a.cancelCommand(), a.pauseCommand(), a.resumeCommand(), a.retryCommand(), a.breakGlassCommand(), a.reviewsCommand(), a.reviewCommand()},
		"definitions": {a.showCommand(), a.graphCommand(), a.diffCommand(), a.backtestCommand(),
			a.initCommand(), a.checkCommand(), a.testCommand(), a.evalCommand(), a.schemaCommand(), a.applyCommand(), a.definitionsCommand(), a.environmentsCommand(), a.flagsCommand(), a.historyCommand(), a.rollbackCommand()},
		"events": {a.eventsCommand(), a.notifyCommand(), a.connectCommand(), a.auditCommand(), a.doraCommand()},
		"server": {a.demoCommand(), a.serverCommand(), a.uiCommand(), a.loginCommand(), a.logoutCommand(), a.workerCommand(), a.superviseCommand(), a.statusCommand(), a.healthcheckCommand(), a.accessCommand(), a.authCommand(), a.credentialCommand(), a.adminCommand(), a.benchCommand(), a.benchProcessCommand(), a.versionCommand()},
	}
}

var helpGroups = []*cobra.Group{
	{ID: "runs", Title: "Runs:"},
	{ID: "definitions", Title: "Definitions:"},
	{ID: "events", Title: "Events and audit:"},
	{ID: "server", Title: "Server and workers:"},
}

// rootCommand builds the command tree.
func (a *app) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "penstock",
		Short: "Take changes to production with checks and approvals",
		Long: `Penstock takes changes from commit to production. Workflow files define how a
change is built, tested, approved and deployed. An engine executes the
workflows, workers run the tasks, and every decision is recorded.`,
		Example: `  penstock demo                                    take a one-minute tour
  penstock init && penstock server --workflows penstock
  penstock run checkout --input commit=$(git rev-parse HEAD) --wait
  penstock why RUN                                 see what a run is waiting for`,
		SilenceUsage:      true,
		SilenceErrors:     true,
		RunE:              func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
		PersistentPreRunE: a.validateGlobalFlags,
	}
	root.SetIn(a.stdin)
	root.SetOut(a.stdout)
	root.SetErr(a.stderr)
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		f := usagef("%s: %s", cmd.CommandPath(), formatFlagError(err))
		if near := suggestFlag(cmd, err); near != "" {
			return f.withHint("did you mean --%s?", near)
		}
		return f.withHint("%s --help", cmd.CommandPath())
	})
	f := root.PersistentFlags()
	f.StringVar(&a.credentialFlag, "credential", "", "credential `FILE` ($PENSTOCK_CREDENTIAL)")
	f.StringVar(&a.dataFlag, "data", "", "data `DIR` of a server; uses its administrator's credential ($PENSTOCK_DATA)")
	f.StringVarP(&a.output, "output", "o", "text", "output `FORMAT`: text or json")
	f.DurationVar(&a.timeout, "timeout", 0, "stop after this `DURATION` (default 15s; no limit for commands that follow events)")
	_ = root.RegisterFlagCompletionFunc("output", func(cmd *cobra.Command, _ []string, _ string) ([]string, cobra.ShellCompDirective) {
		return outputFormats(cmd), cobra.ShellCompDirectiveNoFileComp
	})
	root.AddGroup(helpGroups...)
	root.SetHelpCommandGroupID("server")
	root.SetCompletionCommandGroupID("server")
	tree := a.commandsByGroup()
	for _, g := range helpGroups {
		for _, c := range tree[g.ID] {
			c.GroupID = g.ID
			root.AddCommand(c)
		}
	}
	root.InitDefaultCompletionCmd()
	for _, c := range root.Commands() {
		if c.Name() == "completion" { // reject unknown shells, for which cobra would only print help
			c.Args, c.RunE = nil, requireSubcommand
		}
	}
	a.configureArgsAndCompletion(root)
	return root
}

// suggestFlag returns the flag closest to the unknown one in err, or "".
func suggestFlag(cmd *cobra.Command, err error) string {
	unknown, ok := errors.AsType[*pflag.NotExistError](err)
	if !ok {
		return ""
	}
	var names []string
	cmd.Flags().VisitAll(func(f *pflag.Flag) {
		if !f.Hidden {
			names = append(names, f.Name)
		}
	})
	return workflows.Nearest(unknown.GetSpecifiedName(), names)
}

// formatFlagError returns a flag error's message without strconv's function name.
func formatFlagError(err error) string {
	numErr, ok := errors.AsType[*strconv.NumError](err)
	if !ok {
		return err.Error()
	}
	return strings.Replace(err.Error(), numErr.Error(), "not a valid number, or out of range", 1)
}

// execute runs the command line args and returns the exit code.
func (a *app) execute(ctx context.Context, args []string) int {
	if wantsJSON(args) {
		a.output = "json" // report flag parsing errors as JSON too
	}
	format := a.output
	root := a.rootCommand()
	if n := len(args); n > 1 && args[0] == "init" && args[n-1] == "--from" {
		args = append(args[:n-1:n-1], "--from=list") // list the starters if no name is given
	}
	root.SetArgs(args)
	defer a.disconnect()
	err := root.ExecuteContext(ctx)
	a.warnIfCredentialExpiring()
	if err == nil {
		return exitOK
	}
	if format == "json" {
		a.output = format
	}
	return a.printFailure(asFailure(ctx, err))
}

func wantsJSON(args []string) bool {
	for i, arg := range args {
		switch arg {
		case "-o=json", "-ojson", "--output=json":
			return true
		case "-o", "--output":
			return i+1 < len(args) && args[i+1] == "json"
		case "--":
			return false
		}
	}
	return false
}

// outputsAnnotation is the command annotation that lists supported output formats
// other than the default of text and json.
const outputsAnnotation = "outputs"

func outputFormats(cmd *cobra.Command) []string {
	if list := cmd.Annotations[outputsAnnotation]; list != "" {
		return strings.Split(list, ",")
	}
	return []string{"text", "json"}
}

func (a *app) validateGlobalFlags(cmd *cobra.Command, _ []string) error {
	if a.credentialFlag != "" && a.dataFlag != "" {
		return usagef("use either --credential or --data")
	}
	if known := outputFormats(cmd); !slices.Contains(known, a.output) {
		return usagef("invalid --output %q: %s supports %s", a.output, cmd.CommandPath(), strings.Join(known, ", "))
	}
	return nil
}

// commandHints maps names that users often try as commands to hints about the real
// commands.
var commandHints = map[string]string{
	"deploy":  "to deploy, start a run: penstock run WORKFLOW\nto restore the previous version: penstock rollback ENVIRONMENT",
	"hold":    "an environment: penstock environments hold ENVIRONMENT\na run: penstock pause RUN",
	"ps":      "penstock runs, penstock environments, or penstock status",
	"restart": "an application: penstock environments restart ENVIRONMENT\na run: penstock retry RUN",
	"start":   "a run: penstock run WORKFLOW\na server: penstock server",
	"stop":    "a run: penstock cancel RUN\nan application: penstock environments stop ENVIRONMENT\na server or worker: Ctrl-C in its terminal, or SIGTERM",
	"unhold":  "an environment: penstock environments unhold ENVIRONMENT\na run: penstock resume RUN",
}

// unknownCommandError returns a usage error with a suggestion, if there is one.
func unknownCommandError(cmd *cobra.Command, name string) error {
	f := usagef("%s has no command %q", cmd.CommandPath(), name)
	if hint := commandHints[name]; hint != "" && !cmd.HasParent() {
		return f.withHint("%s", hint)
	}
	if near := cmd.SuggestionsFor(name); len(near) > 0 {
		return f.withHint("did you mean %s %s?", cmd.CommandPath(), strings.Join(near, " or "))
	}
	return f.withHint("run %s --help to list the commands", cmd.CommandPath())
}

// newParentCommand returns a command that only groups subcommands.
func newParentCommand(use, short string, sub ...*cobra.Command) *cobra.Command {
	c := &cobra.Command{Use: use, Short: short, RunE: requireSubcommand}
	c.AddCommand(sub...)
	return c
}

// requireSubcommand is the handler of a parent command. It returns a usage error.
func requireSubcommand(cmd *cobra.Command, _ []string) error {
	var names []string
	for _, s := range cmd.Commands() {
		names = append(names, s.Name())
	}
	return usagef("%s requires one of: %s", cmd.CommandPath(), strings.Join(names, ", ")).withHint("%s --help", cmd.CommandPath())
}

// expectArgs returns a validator that checks the number of arguments against
// placeholders such as "RUN" or "[STATE]".
func expectArgs(names ...string) cobra.PositionalArgs {
	required := len(slices.DeleteFunc(slices.Clone(names), func(n string) bool { return strings.HasPrefix(n, "[") }))
	return func(cmd *cobra.Command, given []string) error {
		switch {
		case len(given) < required:
			return usagef("%s requires %s", cmd.CommandPath(), names[len(given)]).withHint("%s", cmd.UseLine())
		case len(given) > len(names):
			extra, hint := given[len(names)], cmd.UseLine()
			if cmd.Flags().Lookup("input") != nil && strings.Contains(extra, "=") {
				hint = "--input " + shellQuote(extra)
			}
			return usagef("%s: unexpected argument %q", cmd.CommandPath(), extra).withHint("%s", hint)
		}
		return nil
	}
}

// printNote writes an informational line to stderr.
func (a *app) printNote(format string, args ...any) {
	fmt.Fprintf(a.stderr, format+"\n", args...)
}
