package main

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func (a *app) auditDefinitionsCommand() *cobra.Command {
	var q events.ReadDefinitionLog
	var from, to string
	c := &cobra.Command{
		Use:   "definitions [KIND[/NAME]]",
		Short: "Show definition changes, their authors, and what they weakened",
		Long: `Shows every definition change, oldest first: when it took effect, who made it,
its source, the digests before and after, and its effects. "! weaker" marks
changes that weaken a safeguard, as in penstock diff. To print an earlier
version of a definition, run penstock show KIND/NAME@DIGEST.

Dates are in UTC. The period includes the --to date.`,
		Example: `  penstock audit definitions --weaker --from 2026-10-01 --to 2026-12-31
  penstock audit definitions Environment/production
  penstock audit definitions Roles -o json`,
		ValidArgsFunction: a.completeArgs(completeDocuments),
		RunE: func(cmd *cobra.Command, arg []string) (err error) {
			if q.From, q.To, err = events.Period(from, to); err != nil {
				return usagef("%v", err)
			}
			if len(arg) > 0 {
				kind, name, _ := strings.Cut(arg[0], "/")
				if q.Kind, q.Name = canonicalKind(kind), name; q.Kind == "" {
					return usagef("unknown kind %q; valid kinds are %s", kind, strings.Join(workflows.Kinds(), ", "))
				}
			}
			return a.runAuditDefinitions(cmd, q)
		},
	}
	f := c.Flags()
	f.StringVar(&q.By, "by", "", "only changes that `NAME` applied or authored")
	f.BoolVar(&q.Weaker, "weaker", false, "only changes that weaken something")
	addPeriodFlags(f, &from, &to)
	return c
}

// canonicalKind returns the definition kind that matches name, ignoring case, or ""
// if there is none.
func canonicalKind(name string) string {
	for _, kind := range workflows.Kinds() {
		if strings.EqualFold(kind, name) {
			return kind
		}
	}
	return ""
}

func (a *app) runAuditDefinitions(cmd *cobra.Command, q events.ReadDefinitionLog) error {
	all := events.DefinitionLog{Changes: []events.DefinitionChange{}}
	for more := true; more; more = q.After != 0 {
		var page events.DefinitionLog
		if _, err := a.sendRequestWithTimeout(cmd.Context(), a.longRequestTimeout(), events.VerbAuditDefinitions, q, &page); err != nil {
			return err
		}
		if a.output == "json" {
			all.Changes = append(all.Changes, page.Changes...)
		} else {
			a.printDefinitionLog(page.Changes)
		}
		q.After = page.Next
	}
	return printResult(a, all, func(events.DefinitionLog) {}) // text output was printed page by page
}

func (a *app) printDefinitionLog(changes []events.DefinitionChange) {
	for _, c := range changes {
		by := joinWords(prefixIfSet("by ", c.By), prefixIfSet("from ", c.Source))
		if c.By == c.Source {
			by = prefixIfSet("from ", c.Source)
		}
		if c.Commit != "" {
			by = joinWords(by, "at", shortCommit(c.Commit), prefixIfSet("authored by ", c.Author))
		}
		fmt.Fprintf(a.stdout, "%s  %s\n", a.formatTime(c.Time), oneLine(by))
		for _, d := range c.Definitions {
			fmt.Fprintf(a.stdout, "        %s\n", oneLine(joinWords(d.Change, d.Kind+"/"+d.Name, shortDigest(d.Digest), prefixIfSet("was ", shortDigest(d.Before)))))
		}
		for _, m := range c.Meaning {
			color := ""
			if m.Weaker {
				color = "problem"
			}
			fmt.Fprintf(a.stdout, "        %s\n", colorize(a.stdout, color, formatDiffLine(m)))
		}
	}
}
