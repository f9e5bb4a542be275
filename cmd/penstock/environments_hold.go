package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) holdCommand() *cobra.Command {
	h := events.HoldEnvironment{}
	until := ""
	var labels []string
	cmd := &cobra.Command{
		Use:   "hold [ENVIRONMENT]",
		Short: "Block new deployments, for example during an incident",
		Long: `Blocks new deployments to an environment until a given time, or until you run
penstock environments unhold. The deployed application keeps running, and a
deployment in progress continues. Waiting runs show the reason.

To hold several environments, use a pattern in which * matches any string, or
--label. This requires --reason and keeps earlier holds. The command lists the
result for each environment, and fails unless all of them are held.`,
		Example: `  penstock environments hold production --reason "incident in progress"
  penstock environments hold production --until 2h --reason "database maintenance"
  penstock environments hold '*-production' --reason "incident in progress"
  penstock environments hold --label stage=production --reason "incident in progress"`,
		RunE: func(cmd *cobra.Command, arg []string) (err error) {
			if until != "" {
				if h.Until, err = a.parseFutureTime(until); err != nil {
					return err
				}
			}
			if selectsGroup(arg, labels) {
				return a.sendGroupHold(cmd, events.VerbEnvHoldGroup, "held", arg, labels, h)
			}
			h.ID, h.Environment = newCommandID(), arg[0]
			done := "is on hold"
			if !h.Until.IsZero() {
				done += " until " + a.formatTime(h.Until)
			}
			return a.sendEnvironmentCommand(cmd.Context(), events.VerbEnvHold, h.Environment, done, h)
		},
	}
	cmd.Flags().StringVar(&until, "until", "", "end the hold at this `TIME`: 2026-11-23T18:00:00Z, or 2h for 2 hours from now")
	cmd.Flags().StringVarP(&h.Reason, "reason", "m", "", "reason `TEXT` to record and show on waiting runs")
	addLabelFlag(cmd, &labels)
	return cmd
}

func (a *app) unholdCommand() *cobra.Command {
	h := events.HoldEnvironment{}
	var labels []string
	cmd := &cobra.Command{
		Use:   "unhold [ENVIRONMENT]",
		Short: "Release the holds on an environment",
		Long: `Releases all holds on an environment, or the one given by --hold. Waiting runs
continue if deployment windows and rules allow it.

With a pattern or --label, it releases only the hold that you placed with a
pattern or label, and lists the holds that remain. To release another user's
hold, or if you have placed several, use --hold.`,
		Example: `  penstock environments unhold production --reason "the incident is over"
  penstock environments unhold --label stage=production`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if selectsGroup(arg, labels) {
				return a.sendGroupHold(cmd, events.VerbEnvUnholdGroup, "released", arg, labels, h)
			}
			h.ID, h.Environment = newCommandID(), arg[0]
			return a.sendEnvironmentCommand(cmd.Context(), events.VerbEnvUnhold, h.Environment, "is no longer on hold", h)
		},
	}
	cmd.Flags().StringVar(&h.Hold, "hold", "", "`ID` of a single hold, from penstock environments -o json")
	addLabelFlag(cmd, &labels)
	return withReasonFlag(cmd, &h.Reason)
}

func addLabelFlag(cmd *cobra.Command, labels *[]string) {
	cmd.Flags().StringArrayVar(labels, "label", nil, "only environments with this label, as `KEY=VALUE` (repeatable)")
}

// selectsGroup reports whether the arguments of hold or unhold can select more than
// one environment.
func selectsGroup(args, labels []string) bool {
	return len(labels) > 0 || len(args) == 0 || strings.Contains(args[0], "*")
}

// newGroupRequest returns the request for the environments that args and labels select.
func newGroupRequest(cmd *cobra.Command, args, labels []string, h events.HoldEnvironment) (events.HoldEnvironments, error) {
	req := events.HoldEnvironments{ID: newCommandID(), Pattern: "*", Labels: map[string]string{}, Hold: h.Hold, Until: h.Until, Reason: h.Reason}
	if len(args) > 0 {
		req.Pattern = args[0]
	} else if len(labels) == 0 {
		return req, usagef("%s requires ENVIRONMENT", cmd.CommandPath()).withHint("%s", cmd.UseLine())
	}
	for _, label := range labels {
		key, value, ok := strings.Cut(label, "=")
		if _, repeated := req.Labels[key]; !ok || key == "" || repeated {
			return req, usagef("--label %q: use KEY=VALUE, and each key once", label)
		}
		req.Labels[key] = value
	}
	return req, nil
}

// sendGroupHold places or releases a hold on several environments and prints the
// result for each. It fails unless it succeeded for all of them.
func (a *app) sendGroupHold(cmd *cobra.Command, verb, done string, args, labels []string, h events.HoldEnvironment) error {
	req, err := newGroupRequest(cmd, args, labels, h)
	if err != nil {
		return err
	}
	var results events.HoldResults
	if _, err := a.sendRequestWithTimeout(cmd.Context(), a.longRequestTimeout(), verb, req, &results); err != nil {
		return err
	}
	if err := printResult(a, results, func(events.HoldResults) { a.printHoldResults(results, verb, done) }); err != nil {
		return err
	}
	return holdFailure(results, verb)
}

func (a *app) printHoldResults(results events.HoldResults, verb, done string) {
	t := table{header: []string{"ENVIRONMENT", "RESULT", "OTHER HOLDS"}}
	changed, stillHeld := 0, 0
	for _, r := range results.Environments {
		result := "did not have this hold"
		if r.Changed {
			result, changed = done, changed+1
		} else if r.Error != "" {
			result = "failed: " + r.Error
		}
		var others []string
		for _, h := range r.OtherHolds {
			others = append(others, h.By+": "+cmp.Or(h.Reason, "no reason given"))
		}
		if len(others) > 0 {
			stillHeld++
		}
		t.addRow(r.Environment, result, strings.Join(others, "; "))
	}
	t.print(a.stdout, "")
	switch {
	case verb == events.VerbEnvHoldGroup && changed > 0:
		a.printNote("hint: to release %s: penstock environments unhold '*' --hold %s", render.Count(changed, "environment"), oneLine(results.Hold))
	case verb == events.VerbEnvUnholdGroup && stillHeld > 0:
		a.printNote("other holds still block %s", render.Count(stillHeld, "environment"))
	}
}

// maxNamedFailures is how many environments an error names. The results list all of them.
const maxNamedFailures = 10

// holdFailure returns an error that names the environments where a request failed, or nil.
func holdFailure(results events.HoldResults, verb string) error {
	f := &failure{exitCode: exitDenied, code: events.CodeDenied}
	var failed []string
	for _, r := range results.Environments {
		if r.Error == "" {
			continue
		}
		if failed = append(failed, oneLine(r.Environment)); r.Code != events.CodeDenied {
			f.exitCode, f.code = exitFailed, "failed"
		}
	}
	if len(failed) == 0 {
		return nil
	}
	action := "hold"
	if verb == events.VerbEnvUnholdGroup {
		action = "release"
	}
	f.message = fmt.Sprintf("could not %s %d of %s: %s", action, len(failed), render.Count(len(results.Environments), "environment"), render.And(render.Limit(failed, maxNamedFailures)))
	return f
}
