package main

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) auditCommand() *cobra.Command {
	return newParentCommand("audit", "Show and verify the audit trail", a.auditReportCommand(), a.auditDefinitionsCommand(), a.auditShowCommand(), a.auditVerifyCommand(), a.auditLogCommand(), a.auditExportCommand())
}

func (a *app) auditShowCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "show RUN",
		Short: "Show every record of a run: its cause, decisions and effects",
		Long: `Shows the records of a run, oldest first. Each record is one transition: its
cause, the rules that were evaluated with their inputs and results, and its
effects. -o json prints the records as stored, with their hashes.`,
		Example: `  penstock audit show k3f9
  penstock audit show k3f9 -o json | jq '.records[].record.dec'`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			list, err := a.fetchRecords(cmd.Context(), arg[0])
			if err != nil {
				return err
			}
			if a.output == "json" {
				return a.printJSON(list)
			}
			return a.printRecords(list)
		},
	}
}

// fetchRecords returns all records of a run, following pagination.
func (a *app) fetchRecords(ctx context.Context, run string) (all events.Records, err error) {
	for q := (events.GetRun{Run: run}); ; {
		var page events.Records
		if _, err := a.sendRequest(ctx, events.VerbRecords, q, &page); err != nil {
			return all, err
		}
		all.Records = append(all.Records, page.Records...)
		if page.Next <= q.After {
			return all, nil
		}
		q.After = page.Next
	}
}

func (a *app) printRecords(list events.Records) error {
	for _, stored := range list.Records {
		r, err := record.Decode(stored.Record)
		if err != nil {
			return fmt.Errorf("record %d: %w", stored.Seq, err)
		}
		fmt.Fprintf(a.stdout, "%4d  %s  %s  %s\n", r.V, a.formatTimeColumn(time.UnixMilli(r.T)), shortDigest("sha256:"+stored.Hash), oneLine(describeRecordCause(r)))
		for _, d := range r.Decisions {
			fmt.Fprintf(a.stdout, "        rule   %s\n", oneLine(describeRuleEvaluation(d)))
		}
		for _, ev := range r.Events {
			fmt.Fprintf(a.stdout, "        event  %s\n", oneLine(events.ShortType(ev.Type)+prefixIfSet(" in ", ev.Data.State)+"  "+describeEvent(ev.Type, &ev.Data, a.clock())))
		}
		for _, t := range r.Tasks {
			fmt.Fprintf(a.stdout, "        task   %s\n", oneLine(joinWords(t.State, t.Kind, "attempt", strconv.Itoa(t.Attempt), t.ID)))
		}
	}
	return nil
}

// describeRecordCause describes the input that caused a record. If the input was not
// applied, it also includes the engine's response.
func describeRecordCause(r *record.Record) string {
	what := r.In.Kind
	switch {
	case r.In.Decide != nil:
		what = joinWords(what, r.In.Decide.Decision, r.In.Decide.State, quoteIfSet(r.In.Decide.Comment))
	case r.In.Attempt != nil:
		what = joinWords(what, r.In.Attempt.Task)
	case r.In.Cancel != nil:
		what = joinWords(what, quoteIfSet(r.In.Cancel.Reason))
	case r.In.Pause != nil:
		what = joinWords(what, quoteIfSet(r.In.Pause.Reason))
	case r.In.Glass != nil:
		what = joinWords(what, r.In.Glass.Environment, quoteIfSet(r.In.Glass.Reason))
	case r.In.Review != nil:
		what = joinWords(what, r.In.Review.Environment, quoteIfSet(r.In.Review.Comment))
	case r.In.Retry != nil:
		what = joinWords(what, r.In.Retry.From, quoteIfSet(r.In.Retry.Reason))
	case r.In.Signal != nil:
		what = joinWords(what, formatCause(&r.In.Signal.Cause))
	case r.In.Child != nil:
		what = joinWords(what, r.In.Child.Run, r.In.Child.Outcome)
	case r.In.Key != nil:
		what = joinWords(what, r.In.Key.Key, r.In.Key.Reason)
	}
	answer := ""
	if s := r.Answer.Status; s != "" && s != events.StatusApplied {
		answer = joinWords("–", s, prefixIfSet("because ", r.Answer.Reason))
	}
	return joinWords(what, prefixIfSet("by ", r.In.By), answer)
}

func describeRuleEvaluation(d record.Decision) string {
	result := "returned " + formatCompactValue(d.Value)
	if d.Error != "" {
		result = "failed: " + d.Error
	}
	return joinWords(d.Of, d.Rule+":", strings.TrimSpace(d.Source), result, parenthesizeList("inputs: ", sliceIfSet(formatKeyValues(d.Inputs))))
}

func (a *app) auditVerifyCommand() *cobra.Command {
	var all bool
	var keys []string
	c := &cobra.Command{
		Use:   "verify [RUN|FILE]",
		Short: "Verify that records are intact and replay to the same results",
		Long: `The server replays the run from its records, checks their hash chain and
reevaluates every rule with its recorded inputs. --all does this for every run,
environment, event, concurrency key and schedule. It also checks that the audit
log has no gaps and contains the same records as the store. The exit code is 1
if anything differs.

A FILE from penstock audit export is verified locally, without a server. Its
name must contain a dot or a slash. The output lists what an export cannot
prove.`,
		Example: `  penstock audit verify k3f9
  penstock audit verify evidence-k3f9.zip --key "$(cat penstock.pub)"
  penstock audit verify --all`,
		Args: func(cmd *cobra.Command, arg []string) error {
			if all {
				return expectArgs()(cmd, arg)
			}
			return expectArgs("RUN")(cmd, arg)
		},
		RunE: func(cmd *cobra.Command, arg []string) error {
			if !all && isArchive(arg[0]) {
				return a.verifyArchive(arg[0], keys)
			}
			if len(keys) > 0 {
				return usagef("--key works only with a file from penstock audit export")
			}
			if all {
				return a.verifyAll(cmd.Context())
			}
			v, err := fetch[events.Verification](cmd.Context(), a, events.VerbVerify, events.GetRun{Run: arg[0]})
			if err != nil {
				return err
			}
			return a.printRunVerification(v)
		},
	}
	c.Flags().BoolVar(&all, "all", false, "verify all records and the audit log")
	c.Flags().StringArrayVar(&keys, "key", nil, "public `KEY` that must have signed FILE (taskKeys in penstock status -o json)")
	return c
}

// verifyAllTimeout is the timeout for verifying all records.
const verifyAllTimeout = 12 * time.Hour

// verifyAll asks the server to verify all records and the audit log. Verification
// continues on the server while the request is retried.
func (a *app) verifyAll(ctx context.Context) error {
	var r events.AuditReport
	q := events.VerifyAudit{All: true, ID: newCommandID(), Wait: time.Minute.Milliseconds()}
	if _, err := a.sendRequestWithTimeout(ctx, max(a.timeout, verifyAllTimeout), events.VerbAuditVerify, q, &r); err != nil {
		return err
	}
	if !r.All {
		return &failure{exitCode: exitFailed, code: "not_supported", message: "the server is too old to support --all; use the same version of penstock as the server"}
	}
	return a.printAuditVerification(r)
}

func (a *app) printAuditVerification(r events.AuditReport) error {
	if err := printResult(a, r, func(events.AuditReport) {
		a.printVerdict(r.OK, fmt.Sprintf("%s in %s, %s replayed; %s in the audit log", render.Count(r.Records, "record"),
			render.Count(r.Aggregates, "aggregate"), render.Count(r.Decisions, "rule"), render.Count(r.Messages, "message")), r.OtherCore, r.Problems)
		for _, k := range r.Known {
			fmt.Fprintf(a.stdout, "  known: %s\n", oneLine(k))
		}
	}); err != nil {
		return err
	}
	return verificationError(r.OK, "the stored history", r.Problems)
}

func (a *app) printRunVerification(v events.Verification) error {
	if err := printResult(a, v, func(events.Verification) {
		a.printVerdict(v.OK, fmt.Sprintf("%s: %s, %s replayed, head %s", v.Run, render.Count(v.Records, "record"),
			render.Count(v.Decisions, "rule"), shortDigest("sha256:"+v.Head)), v.OtherCore, v.Problems)
	}); err != nil {
		return err
	}
	return verificationError(v.OK, "the history of run "+v.Run, v.Problems)
}

// printVerdict prints the result of a verification. otherCore is the number of
// records written by another version of Penstock.
func (a *app) printVerdict(ok bool, summary string, otherCore int, problems []string) {
	verdict := colorize(a.stdout, "ok", "verified")
	if !ok {
		verdict = colorize(a.stdout, "problem", "NOT verified")
	}
	fmt.Fprintf(a.stdout, "%s  %s\n", verdict, oneLine(summary))
	if otherCore > 0 {
		fmt.Fprintf(a.stdout, "  %s written by another version of Penstock, whose decisions or messages differ from this version's; this is not an error\n", render.Count(otherCore, "record"))
	}
	for _, p := range problems {
		fmt.Fprintf(a.stdout, "  %s\n", oneLine(p))
	}
}

func verificationError(ok bool, what string, problems []string) error {
	if ok {
		return nil
	}
	return &failure{exitCode: exitFailed, code: "not_verified", message: fmt.Sprintf("%s has %s", what, render.Count(len(problems), "problem"))}
}
