package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func (a *app) runCommand() *cobra.Command {
	var inputs []string
	var file, id string
	var wait, exitStatus bool
	var secrets *[]string
	cmd := &cobra.Command{
		Use:   "run WORKFLOW",
		Short: "Start a run of a workflow",
		Long: `Starts a run of a workflow.

--input sets an input. The value is converted to the declared type: strings are
used as is, and other types are parsed as JSON (--input replicas=3,
--input 'regions=["eu","us"]'). --inputs reads inputs from a JSON file, or from
stdin with "-"; --input overrides them.

You are prompted for secret inputs, which are not echoed. --secret reads one
from a file or stdin. Do not use --input for secrets: it is visible in the
process list.

--wait follows the run until it ends; the exit code is 7 if it does not succeed.
--exit-status also exits with 6 when the run is waiting for user action. With
--id, starting the same run twice has no effect.`,
		Example: `  penstock run release --input commit=$(git rev-parse HEAD)
  penstock run release --inputs inputs.json --wait
  penstock run migrate --secret password=/run/secrets/db
  penstock run release --input commit=$SHA --id ci-$BUILD_NUMBER --wait --exit-status --timeout 30m`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			values, err := a.readInputs(file, inputs)
			if err != nil {
				return err
			}
			secretInputs, err := a.readSecrets(*secrets)
			if err != nil {
				return err
			}
			for name, value := range secretInputs {
				values[name] = value
			}
			start := events.StartRun{ID: cmp.Or(id, record.Derive(newCommandID())), Workflow: arg[0], Inputs: values}
			var run events.RunView
			answer, err := sendRequestWithSecrets(cmd.Context(), a, events.VerbStart, start, start.Inputs, &run)
			if err != nil {
				return a.withRunStartHint(cmd.Context(), err, answer, start)
			}
			a.warnAboutSecretArgs(inputs, run)
			if wait || exitStatus {
				a.printRunStarted(answer, run)
				return a.watchRun(cmd.Context(), run.ID, exitStatus)
			}
			return printResult(a, run, func(events.RunView) {
				a.printRunStarted(answer, run)
				fmt.Fprintln(a.stdout, run.ID)
				a.printNote("hint: penstock watch %s", run.ID)
			})
		},
	}
	secrets = addSecretFlag(cmd)
	f := cmd.Flags()
	f.StringArrayVarP(&inputs, "input", "i", nil, "an input as `NAME=VALUE`; repeatable")
	f.StringVar(&file, "inputs", "", "JSON `FILE` with inputs, - for stdin")
	f.StringVar(&id, "id", "", "`ID` of this request; repeating it returns the same run instead of starting another (default: a new one)")
	f.BoolVarP(&wait, "wait", "w", false, "follow the run until it ends")
	f.BoolVar(&exitStatus, "exit-status", false, "like --wait, but also exit with 6 when the run is waiting for user action")
	return cmd
}

// warnAboutSecretArgs warns about secret inputs that were passed as command-line
// arguments.
func (a *app) warnAboutSecretArgs(pairs []string, view events.RunView) {
	for _, pair := range pairs {
		name, value, _ := strings.Cut(pair, "=")
		if kept, ok := view.Inputs[name].(string); ok && kept != value && run.MaskDigest(kept) != "" {
			a.printNote("warning: %s is secret, but other users of this host can see program arguments: use --secret %s=FILE, or omit it to be prompted", oneLine(name), oneLine(name))
		}
	}
}

// withRunStartHint adds a hint to an error from starting a run: a similar workflow
// name, the flag for a missing input, or the full hash of an abbreviated commit.
func (a *app) withRunStartHint(ctx context.Context, err error, answer events.Answer, start events.StartRun) error {
	f := asFailure(ctx, err)
	if f.exitCode == exitNotFound {
		if near := workflows.Nearest(start.Workflow, completeWorkflows(ctx, a, nil)); near != "" {
			return f.withHint("did you mean %s?", near)
		}
	}
	invalid := answer.InputErrors()
	if invalid == nil {
		return f
	}
	if i := slices.IndexFunc(invalid.Errors, func(e events.InputError) bool { return e.Code == events.InputMissing }); i >= 0 {
		name, value := oneLine(invalid.Errors[i].Input), "VALUE"
		if name == "commit" {
			value = "$(git rev-parse HEAD)"
		}
		return f.withHint("--input %s=%s", name, value)
	}
	for _, e := range invalid.Errors {
		name := e.Input
		text, _ := start.Inputs[name].(string)
		if e.Code != events.InputPattern || text == "" || strings.HasPrefix(text, "-") {
			continue
		}
		if full := gitOutput(".", "rev-parse", "--verify", "--quiet", text+"^{commit}"); full != "" {
			return f.withHint("use the full hash: --input %s=%s\nget it with git rev-parse %s", name, full, shellQuote(text))
		}
	}
	return f
}

func (a *app) printRunStarted(answer events.Answer, run events.RunView) {
	verb := "started"
	if answer.Status == events.StatusAlready {
		verb = "already started"
	}
	a.printNote("%s run %s of %s", verb, oneLine(run.ID), oneLine(run.Workflow))
}

// readInputs reads the JSON object in file, if any, and overrides its fields with
// the NAME=VALUE pairs, as strings.
func (a *app) readInputs(file string, pairs []string) (map[string]any, error) {
	inputs := map[string]any{}
	if file != "" {
		p, err := a.readFile(file)
		if err != nil {
			return nil, err
		}
		if bytes.HasPrefix(p, []byte("\xff\xfe")) || bytes.HasPrefix(p, []byte("\xfe\xff")) {
			a.printNote("reading --inputs %s as UTF-16", file)
		}
		if err := events.DecodeJSON(p, &inputs); err != nil {
			return nil, usagef("--inputs %s: not a JSON object: %s", file, err)
		}
		if err := events.KeysOnce(p); err != nil {
			return nil, usagef("--inputs %s: %s", file, err)
		}
		if inputs == nil { // JSON null, which jq prints for a missing key
			inputs = map[string]any{}
		}
	}
	for _, pair := range pairs {
		name, text, ok := strings.Cut(pair, "=")
		if !ok || name == "" {
			return nil, usagef("invalid --input %q: use NAME=VALUE", pair)
		}
		if !utf8.ValidString(text) {
			return nil, usagef("--input %s: %q is not UTF-8; switch the console to UTF-8 (chcp 65001 on Windows), or use --inputs FILE", name, text)
		}
		inputs[name] = text
	}
	return inputs, nil
}

// readFile reads a file, or stdin for "-".
func (a *app) readFile(name string) ([]byte, error) {
	if name == "-" {
		return io.ReadAll(a.stdin)
	}
	p, err := os.ReadFile(name)
	if err != nil {
		return nil, usagef("%s", err)
	}
	return p, nil
}
