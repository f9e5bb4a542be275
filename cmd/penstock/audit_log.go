package main

import (
	"cmp"
	"fmt"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) auditLogCommand() *cobra.Command {
	var q events.ReadAudit
	var from, to string
	c := &cobra.Command{
		Use:   "log",
		Short: "Show administrative actions and rejected commands",
		Long: `Shows user actions outside of runs, oldest first: environment holds and their
release, unlocks, emergency overrides, credentials created and revoked,
definitions applied, backups, audit log reads (once a day), rejected commands,
and partitions resumed after data loss.

--kind matches the entry type shown after the time, or its first or last part:
hold, auth, definition.apply. --environment shows commands for the environment
and changes to its definition. Dates are in UTC. The period includes the --to
date.`,
		Example: `  penstock audit log --environment production --from 2026-12-18
  penstock audit log --kind backup
  penstock audit log -o json | jq '.entries[] | select(.code == "denied")'`,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if q.From, q.To, err = events.Period(from, to); err != nil {
				return usagef("%v", err)
			}
			var all events.AuditPage
			for q := q; ; {
				var page events.AuditPage
				if _, err := a.sendRequest(cmd.Context(), events.VerbAuditLog, q, &page); err != nil {
					return err
				}
				all.Entries = append(all.Entries, page.Entries...)
				if q.After = page.Next; q.After == 0 {
					break
				}
			}
			return printResult(a, all, func(events.AuditPage) {
				for _, e := range all.Entries {
					fmt.Fprintf(a.stdout, "%s  %s\n", a.formatTimeColumn(e.Time), oneLine(formatAuditEntry(e)))
					for _, line := range e.Lost {
						fmt.Fprintf(a.stdout, "        lost   %s\n", oneLine(line))
					}
				}
			})
		},
	}
	f := c.Flags()
	f.StringVarP(&q.Environment, "environment", "e", "", "only entries about this `ENVIRONMENT`")
	f.StringVar(&q.By, "by", "", "only actions by `NAME`")
	f.StringVar(&q.Kind, "kind", "", "only entries of this `KIND`, such as hold or auth")
	addPeriodFlags(f, &from, &to)
	return c
}

// addPeriodFlags adds the --from and --to flags.
func addPeriodFlags(f *pflag.FlagSet, from, to *string) {
	f.StringVar(from, "from", "", "first `DAY`, such as 2026-10-01, or a time")
	f.StringVar(to, "to", "", "last `DAY`")
}

// formatAuditEntry formats an audit log entry as one line.
func formatAuditEntry(e events.AuditEntry) string {
	if e.Partition != nil {
		return joinWords(fmt.Sprintf("partition %d resumed", *e.Partition), prefixIfSet("by ", e.By), "–", e.Reason, prefixIfSet("stop reason: ", e.What))
	}
	more := ""
	if e.Count > 1 {
		more = fmt.Sprintf("(one of %d)", e.Count)
	}
	return joinWords(e.Verb, prefixIfSet("by ", e.By), cmp.Or(e.Code, e.Status), more, e.What, prefixIfSet("because ", e.Reason))
}
