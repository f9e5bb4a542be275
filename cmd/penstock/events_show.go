package main

import (
	"fmt"
	"go/token"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) eventsListCommand() *cobra.Command {
	var q events.ListIncoming
	cmd := &cobra.Command{
		Use:     "list",
		Short:   "List incoming events and what they started",
		Long:    "Lists the incoming events of the last seven days, newest first.",
		Example: "  penstock events list\n  penstock events list --limit 100 -o json",
		RunE: func(cmd *cobra.Command, _ []string) error {
			if q.Limit < 1 || q.Limit > 500 {
				return usagef("--limit must be between 1 and 500")
			}
			return fetchAndPrint(cmd.Context(), a, events.VerbIncomingList, q, a.printIncomingList)
		},
	}
	cmd.Flags().IntVar(&q.Limit, "limit", 20, "list at most this `NUMBER` of events")
	cmd.Flags().Uint64Var(&q.Before, "before", 0, "list the events before this `CURSOR`")
	return cmd
}

func (a *app) printIncomingList(list events.IncomingList) {
	if len(list.Events) == 0 {
		a.printNote("no incoming events")
		return
	}
	t := table{header: []string{"ID", "RECEIVED", "OUTCOME", "SOURCE", "TYPE", "RUNS"}}
	for _, e := range list.Events {
		t.addRow(e.ID, a.formatTime(e.ReceivedAt), e.Outcome, e.Cause.Source, e.Cause.Type, strings.Join(e.Runs, " "))
	}
	t.print(a.stdout, "")
	if list.Next > 0 {
		a.printNote("hint: for older events, add --before %d", list.Next)
	}
}

func (a *app) eventsShowCommand() *cobra.Command {
	q := events.ShowIncoming{Event: events.LatestIncoming}
	cmd := &cobra.Command{
		Use:   "show [EVENT]",
		Short: "Show an incoming event's fields and why each trigger did or did not match",
		Long: `Shows the fields of an incoming event, named as triggers read them, and the
result of each trigger with the values in its condition.

EVENT is an ID from penstock events list, or the sender's ID of a recent event,
such as a GitHub delivery ID. The default is the latest event.`,
		Example: `  penstock events show
  penstock events show 7d1kq2n8xw4m5c0e --workflow release --current
  penstock events show -o json | jq .fields.data`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if len(arg) > 0 {
				q.Event = arg[0]
			}
			return fetchAndPrint(cmd.Context(), a, events.VerbIncomingShow, q, func(e events.IncomingEvent) { a.printIncoming(e, q) })
		},
	}
	cmd.Flags().StringVar(&q.Workflow, "workflow", "", "only the triggers of this `WORKFLOW`")
	cmd.Flags().BoolVar(&q.Current, "current", false, "evaluate the active triggers instead of those at the time; starts nothing")
	return cmd
}

// triggerResultLabels describes each result of a trigger.
var triggerResultLabels = map[string]string{
	events.TriggerMatched:        "matches",
	events.TriggerOtherType:      "accepts another event type",
	events.TriggerOtherCommand:   "the comment is not its command",
	events.TriggerConditionFalse: "the condition is false",
	events.TriggerOwnCommit:      "skipped because Penstock made this commit for a deployment",
	events.TriggerError:          "error",
}

// maxOtherTypeTriggers is how many triggers for other event types are listed one by one.
const maxOtherTypeTriggers = 10

func (a *app) printIncoming(e events.IncomingEvent, q events.ShowIncoming) {
	printFields(a.stdout, "", "Event", e.ID, "Received", a.formatTime(e.ReceivedAt), "Publisher", e.Publisher, "Outcome", e.Outcome, "Runs", strings.Join(e.Runs, ", "))
	if e.Outcome == "refused" || len(e.Runs) == 0 && (e.Outcome == "matched" || len(e.Triggers) == 0) { // the triggers do not explain these outcomes
		for _, reason := range e.Reasons {
			fmt.Fprintf(a.stdout, "  %s\n", oneLine(reason))
		}
	}
	if len(e.Fields) > 0 {
		fields := table{header: []string{"FIELD", "VALUE"}}
		addFieldRows(&fields, "event", e.Fields)
		fmt.Fprintln(a.stdout)
		fields.print(a.stdout, "")
	}
	if q.Current {
		fmt.Fprintln(a.stdout, "\nWith the active definitions:")
	}
	triggers := slices.DeleteFunc(slices.Clone(e.Triggers), func(r events.TriggerResult) bool { return r.Result == events.TriggerOtherType })
	hidden := len(e.Triggers) - len(triggers)
	if hidden <= maxOtherTypeTriggers || q.Workflow != "" {
		triggers, hidden = e.Triggers, 0
	}
	for _, r := range triggers {
		a.printTriggerResult(r)
	}
	if hidden > 0 {
		fmt.Fprintf(a.stdout, "\nNot shown: %s for other event types.\n", render.Count(hidden, "trigger"))
	}
}

func (a *app) printTriggerResult(r events.TriggerResult) {
	fmt.Fprintf(a.stdout, "\n%s, trigger %d (%s): %s%s\n", oneLine(r.Workflow), r.Trigger, oneLine(r.Event), triggerResultLabels[r.Result], prefixIfSet(": ", oneLine(r.Error)))
	for _, p := range r.When {
		value := formatFullValue(p.Value)
		if p.Error != "" {
			value = "error: " + p.Error
		}
		fmt.Fprintf(a.stdout, "%s%s → %s\n", strings.Repeat("  ", p.Depth+1), oneLine(p.Source), oneLine(value))
	}
}

// addFieldRows adds a row for each value in v, named by its path in an expression.
func addFieldRows(t *table, path string, v any) {
	fields, ok := v.(map[string]any)
	if !ok || len(fields) == 0 {
		t.addRow(path, formatFullValue(v))
		return
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		selector := "." + name
		if !token.IsIdentifier(name) && !token.IsKeyword(name) {
			selector = fmt.Sprintf("[%q]", name)
		}
		addFieldRows(t, path+selector, fields[name])
	}
}
