package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// showWorkflowOutput is the JSON output of penstock show for a workflow.
type showWorkflowOutput struct {
	events.DefinitionText
	Expanded bool           `json:"expanded"`
	Next     []upcomingTime `json:"next,omitempty"` // upcoming schedule times
}

// showVersionOutput is the JSON output of penstock show KIND/NAME.
type showVersionOutput struct {
	events.ShownDefinition
	Next []upcomingTime `json:"next,omitempty"` // upcoming schedules, windows and freezes, if the version is active
}

func (a *app) showCommand() *cobra.Command {
	var expanded bool
	var name, at string
	cmd := &cobra.Command{
		Use:   "show WORKFLOW|KIND|FILE|DIR|-|KIND/NAME[@DIGEST]",
		Short: "Print a workflow, a task kind or any other definition, current or past",
		Long: `Prints a workflow as written. --expanded prints it in full, as equivalent valid
YAML. Lines marked with "+" come from elsewhere: defaults, transitions with
their outcomes, deployment steps, users who can meet a quorum, and the rules of
environments and policies.

A file needs no server. Specify the whole folder if definitions refer to each
other. A name without a path is an active workflow, or a task kind such as
build, whose inputs and outputs are listed.

KIND/NAME, such as Roles/people, prints any definition, with its source and when
it took effect. Comments show the next five occurrences of schedules, deployment
windows and freezes, in their time zone. @DIGEST (or a prefix of it) and --at
select an earlier version; penstock audit definitions lists the versions.`,
		Example: `  penstock show release
  penstock show build
  penstock show penstock/ --expanded
  penstock show penstock/ --name release --expanded | less
  penstock show Roles/people --at 2026-10-01
  penstock show Environment/production@ec68d5177f72`,
		ValidArgsFunction: a.completeArgs(completeShowArgs),
		RunE: func(cmd *cobra.Command, arg []string) error {
			if q, ok := parseDefinitionRef(arg[0]); ok {
				return a.showDefinitionVersion(cmd, q, at, expanded)
			}
			if at != "" {
				return usagef("--at requires KIND/NAME, such as Workflow/%s", arg[0])
			}
			w, set, err := a.loadWorkflow(cmd.Context(), arg[0], name)
			if kind := findTaskKind(set, arg[0]); err != nil && kind != nil && !isFileArg(arg[0]) {
				return a.printTaskKind(kind)
			}
			if err != nil {
				return err
			}
			shown := showWorkflowOutput{DefinitionText: workflowDefinitionText(set, w), Expanded: expanded}
			if !expanded {
				shown.Next = upcomingTimes(&workflows.Catalog{Workflows: map[string]*workflows.Workflow{w.Metadata.Name: w}}, a.now())
			} else if shown.Text, err = expandWorkflowText(set, w); err != nil { // omit times, so that saved output can be compared
				return err
			}
			return printResult(a, shown, a.printWorkflow)
		},
	}
	cmd.Flags().BoolVar(&expanded, "expanded", false, "include defaults and the requirements of environments and policies")
	cmd.Flags().StringVar(&name, "name", "", "`NAME` of the workflow, if a file has several")
	cmd.Flags().StringVar(&at, "at", "", "show the version that was active at the end of this `DAY`, or at a time")
	return cmd
}

// parseDefinitionRef parses KIND/NAME or KIND/NAME@DIGEST. ok is false if arg has
// another form or is an existing file.
func parseDefinitionRef(arg string) (q events.ShowDefinition, ok bool) {
	kind, rest, _ := strings.Cut(arg, "/")
	q.Kind = canonicalKind(kind)
	q.Name, q.Digest, _ = strings.Cut(rest, "@")
	if q.Kind == "" || q.Name == "" || strings.Contains(rest, "/") {
		return q, false
	}
	_, err := os.Stat(arg)
	return q, errors.Is(err, fs.ErrNotExist)
}

// parseAtFlag parses --at: a timestamp, or a date, which means the end of that day.
func parseAtFlag(at string) (time.Time, error) {
	_, end, err := events.Period("", at)
	if err != nil {
		return end, usagef("--at: %v", err)
	}
	if len(at) == len(time.DateOnly) {
		end = end.Add(-time.Millisecond)
	}
	return end, nil
}

// showDefinitionVersion prints the active version of a definition or an earlier one.
func (a *app) showDefinitionVersion(cmd *cobra.Command, q events.ShowDefinition, at string, expanded bool) error {
	if expanded {
		return usagef("--expanded requires a file or the name of an active workflow, not KIND/NAME").withHint("penstock show %s --expanded", q.Name)
	}
	var err error
	if q.At, err = parseAtFlag(at); err != nil {
		return err
	}
	var d showVersionOutput
	if _, err := a.sendRequest(cmd.Context(), events.VerbShowDefinition, q, &d.ShownDefinition); err != nil {
		return err
	}
	if d.Until == nil {
		set, _ := parse.Look([]parse.File{{Name: d.File, Content: []byte(d.Text)}})
		d.Next = upcomingTimes(set.Catalog(), a.now())
	}
	return printResult(a, d, func(showVersionOutput) {
		a.printOrigin(d.DefinitionText)
		activePeriod := "active"
		if d.Since != nil {
			activePeriod += " since " + a.formatTime(*d.Since)
		}
		fmt.Fprintf(a.stdout, "# %s\n", joinWords(activePeriod, a.formatUntil(d.Until)))
		a.printUpcomingTimes(d.Next)
		fmt.Fprint(a.stdout, stripControlChars(d.Text))
	})
}

func findWorkflowDocument(set *parse.Set, w *workflows.Workflow) parse.Document {
	for _, d := range set.Documents {
		if d.Kind == workflows.KindWorkflow && d.Name == w.Metadata.Name {
			return d
		}
	}
	return parse.Document{} // unreachable: every workflow in a set's catalog has a document
}

func workflowDefinitionText(set *parse.Set, w *workflows.Workflow) events.DefinitionText {
	d := findWorkflowDocument(set, w)
	return events.DefinitionText{Definition: events.Definition{Kind: d.Kind, Name: d.Name, Digest: d.Digest, File: d.Origin.Pos.File,
		Source: d.Origin.Source, Commit: d.Origin.Commit, Author: d.Origin.Author}, Line: d.Origin.Pos.Line, Text: string(d.Source)}
}

func expandWorkflowText(set *parse.Set, w *workflows.Workflow) (string, error) {
	out, err := set.Annotate(findWorkflowDocument(set, w), workflows.Expand(set.Catalog(), w))
	return string(out), err
}

// printWorkflow prints a workflow below a comment that identifies it.
func (a *app) printWorkflow(d showWorkflowOutput) {
	a.printOrigin(d.DefinitionText)
	if d.Expanded {
		fmt.Fprintf(a.stdout, "# Expanded. Lines marked with %q are not in the file.\n", strings.TrimSpace(parse.Added))
	}
	a.printUpcomingTimes(d.Next)
	fmt.Fprint(a.stdout, stripControlChars(d.Text))
}

// printOrigin prints comments with a definition's identity and source.
func (a *app) printOrigin(d events.DefinitionText) {
	from := d.File
	if d.Line > 1 {
		from += fmt.Sprintf(":%d", d.Line)
	}
	switch {
	case from == "":
		from = cmp.Or(d.Source, "stdin")
	case d.Source != "":
		from += " in " + d.Source
	}
	fmt.Fprintf(a.stdout, "# %s %s, %s, from %s\n", oneLine(d.Kind), oneLine(d.Name), shortDigest(d.Digest), oneLine(from))
	if d.Commit != "" || d.Author != "" {
		fmt.Fprintf(a.stdout, "# %s\n", oneLine(joinWords(prefixIfSet("commit ", d.Commit), prefixIfSet("by ", d.Author))))
	}
}

// maxUpcomingTimes is the number of upcoming times that show prints for each key.
const maxUpcomingTimes = 5

// upcomingTime is an upcoming schedule firing, deployment window or freeze, in the
// definition's time zone.
type upcomingTime struct {
	Key    string     `json:"key"`            // such as spec.windows.freeze
	From   *time.Time `json:"from,omitempty"` // nil for a window that is already open
	To     *time.Time `json:"to,omitempty"`
	Reason string     `json:"reason,omitempty"`
}

// upcomingTimes returns the upcoming times of a catalog's workflows and
// environments.
func upcomingTimes(c *workflows.Catalog, now time.Time) (list []upcomingTime) {
	for _, w := range c.Workflows {
		for i, t := range w.Spec.Triggers {
			if t.Schedule != nil {
				list = append(list, upcomingFirings(fmt.Sprintf("spec.triggers[%d].schedule", i), t.Schedule, now)...)
			}
		}
	}
	for _, e := range c.Environments {
		if e.Spec.Windows != nil {
			list = append(list, upcomingWindows(e.Spec.Windows, now)...)
		}
	}
	return list
}

func upcomingFirings(key string, s *workflows.Schedule, now time.Time) (list []upcomingTime) {
	loc, err := workflows.Zone(s.Timezone)
	for at := now; err == nil && len(list) < maxUpcomingTimes; {
		if at, err = env.NextFiring(s, at); err == nil {
			list = append(list, upcomingTime{Key: key, From: new(at.In(loc))})
		}
	}
	return list
}

// upcomingWindows returns an environment's next open periods, excluding freezes,
// followed by its next freezes.
func upcomingWindows(w *workflows.Windows, now time.Time) (list []upcomingTime) {
	loc, err := workflows.Zone(w.Timezone)
	if err != nil {
		return nil
	}
	d := env.LookAt(w, now)
	var from *time.Time
	for len(w.Allow) > 0 && len(list) < maxUpcomingTimes && !d.Until.IsZero() {
		change := d.Until.In(loc)
		if d.Open {
			list = append(list, upcomingTime{Key: "spec.windows.allow", From: from, To: &change})
		}
		from, d = &change, env.LookAt(w, change)
	}
	for _, f := range env.NextFreezes(w, now, maxUpcomingTimes) {
		list = append(list, upcomingTime{Key: "spec.windows.freeze", From: new(f.From.In(loc)), To: new(f.To.In(loc)), Reason: f.Reason})
	}
	return list
}

// printUpcomingTimes prints the times as YAML comments.
func (a *app) printUpcomingTimes(list []upcomingTime) {
	const layout = "Mon 2006-01-02 15:04 -07:00"
	key := ""
	for _, t := range list {
		if t.Key != key {
			key = t.Key
			fmt.Fprintf(a.stdout, "# upcoming times for %s:\n", key)
		}
		line := "now"
		if t.From != nil {
			line = t.From.Format(layout)
		}
		if t.To != nil {
			line += " to " + t.To.Format(layout)
		}
		fmt.Fprintf(a.stdout, "#   %s\n", line+prefixIfSet(": ", oneLine(t.Reason)))
	}
}

// taskKindView is the JSON form of a task kind.
type taskKindView struct {
	Kind    string      `json:"kind"`
	About   string      `json:"about,omitempty"`
	Runs    string      `json:"runs"`
	Inputs  []fieldView `json:"inputs"`
	Outputs []fieldView `json:"outputs"`
}

// fieldView is an input or output of a task kind.
type fieldView struct {
	Name     string `json:"name"`
	Type     string `json:"type"`
	Optional bool   `json:"optional,omitempty"`
	Is       string `json:"is,omitempty"` // description
}

// findTaskKind returns the named task kind, either defined in set or built in, or
// nil.
func findTaskKind(set *parse.Set, name string) *workflows.TaskKind {
	if set != nil {
		return set.Catalog().Kinds[name]
	}
	return workflows.ShippedKinds()[name]
}

func (a *app) printTaskKind(k *workflows.TaskKind) error {
	view := taskKindView{Kind: k.Metadata.Name, About: k.Metadata.Description, Runs: k.Spec.Runs,
		Inputs:  toFieldViews(k.Spec.Inputs, func(name string) string { return workflows.ShippedInput(k.Metadata.Name, name) }),
		Outputs: toFieldViews(k.Spec.Outputs, func(string) string { return "" })}
	if a.output == "json" {
		return a.printJSON(view)
	}
	runs := map[string]string{events.RunsOnce: "must not run twice", events.RunsRepeatable: "may run twice"}[view.Runs]
	fmt.Fprintf(a.stdout, "Task kind %s: %s\n", oneLine(view.Kind), oneLine(joinWords(cmp.Or(view.About, "runs on a custom worker")+";", runs)))
	for _, part := range []struct {
		name   string
		fields []fieldView
	}{{"INPUT", view.Inputs}, {"OUTPUT", view.Outputs}} {
		t := table{header: []string{part.name, "TYPE", ""}}
		for _, f := range part.fields {
			typ := f.Type
			if f.Optional {
				typ += ", optional"
			}
			t.addRow(f.Name, typ, f.Is)
		}
		fmt.Fprintln(a.stdout)
		t.print(a.stdout, "")
	}
	return nil
}

// toFieldViews converts declared inputs or outputs to views, required ones first.
func toFieldViews(declared map[string]string, describe func(string) string) []fieldView {
	list := []fieldView{}
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		typ, optional := strings.CutSuffix(declared[name], "?")
		list = append(list, fieldView{name, typ, optional, describe(name)})
	}
	slices.SortStableFunc(list, func(a, b fieldView) int {
		if a.Optional == b.Optional {
			return 0
		} else if a.Optional {
			return 1
		}
		return -1
	})
	return list
}
