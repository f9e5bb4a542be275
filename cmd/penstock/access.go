package main

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/sheet"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func (a *app) accessCommand() *cobra.Command {
	var files []string
	var at string
	var q events.AskAccess
	c := &cobra.Command{
		Use:   "access [WHO] [ACTION] [RESOURCE]",
		Short: "Show permissions and where they are granted",
		Long: `Lists permissions: who has them, the file and line that grants them, and since
when. WHO limits the list to one name. With ACTION, the command reports whether
WHO is allowed to perform it, the permission that applies or is the closest
match, and who else is allowed. The exit code is 0 if allowed and 4 if denied.

WHO is the name of a credential or a definition source. RESOURCE is a workflow, an
environment or a definition (KIND/NAME), depending on the action; '*' means all.
Checking another user's access requires an unrestricted run.read permission.

-f reads the permissions from files instead of a server, as if another source
owned the installation. Use it to test a policy in CI.

--at shows permissions as of the end of a past day. -o csv writes a spreadsheet
for an access review.

Until an installation has an owner, some permissions are broader than their
declared scope. --wide lists them, the actions that only this broader access
allowed in the last 90 days, and the permissions to add to keep that access.`,
		Example: `  penstock access
  penstock access --at 2026-10-01 -o csv > access.csv
  penstock access ana environment.hold payroll-production
  penstock access ana run.start payroll -f penstock/   # exit code 4 if ana is denied`,
		Annotations: map[string]string{outputsAnnotation: "text,csv,json"},
		RunE: func(cmd *cobra.Command, arg []string) (err error) {
			for i, to := range []*string{&q.Who, &q.Action, &q.Thing} {
				if i < len(arg) {
					*to = arg[i]
				}
			}
			if q.Wide && len(files)+len(arg) > 0 {
				return usagef("--wide lists all permissions on a server and cannot be combined with arguments or --file")
			}
			if a.output == "csv" && (q.Wide || q.Action != "") {
				return usagef("-o csv works only with the list of permissions, without ACTION or --wide")
			}
			if at != "" && (q.Wide || len(files) > 0) {
				return usagef("--at requires a server and cannot be combined with --wide or --file")
			}
			if q.At, err = parseAtFlag(at); err != nil {
				return err
			}
			if len(files) > 0 {
				return a.evaluateAccessFromFiles(files, q)
			}
			var out events.Access
			if _, err := a.sendRequestWithTimeout(cmd.Context(), a.longRequestTimeout(), events.VerbAccess, q, &out); err != nil {
				return err
			}
			return a.printAccess(out, q)
		},
	}
	c.Flags().StringArrayVarP(&files, "file", "f", nil, "read permissions from this `FILE|DIR` instead of a server; repeatable")
	c.Flags().StringVar(&at, "at", "", "show permissions at the end of this `DAY`, or at a time")
	c.Flags().BoolVar(&q.Wide, "wide", false, "list permissions that are broader than their declared scope until the installation has an owner")
	return c
}

// evaluateAccessFromFiles answers an access query from definition files, without a
// server. It gives the same result as a server that has these definitions and
// enforces Roles on every request.
func (a *app) evaluateAccessFromFiles(names []string, q events.AskAccess) error {
	files, problems, err := a.readDefinitionFiles(names)
	if err != nil {
		return err
	}
	set, more := parse.Files(files)
	if bad := slices.DeleteFunc(append(problems, more...), func(p workflows.Problem) bool { return p.Warning }); len(bad) > 0 {
		return &failure{exitCode: exitUsage, code: events.CodeInvalid, message: stripControlChars(bad[0].Error()), hint: "run penstock check to see all problems"}
	}
	c := set.Catalog()
	if known, hint := c.Knows(q.Who); q.Who != "" && !known && !workflows.IsSource(q.Who) {
		return &failure{exitCode: exitNotFound, code: events.CodeNotFound, message: "no role includes " + stripControlChars(q.Who), hint: hint}
	}
	out := &events.Access{Definitions: c.Digest, Grants: c.GrantsOf(q.Who)}
	if q.Action != "" {
		thing, err := c.Thing(q.Action, q.Thing)
		if err != nil {
			return usagef("%v", err)
		}
		out = c.Answer(workflows.Question{Who: q.Who, Roles: c.RolesOf(q.Who), Source: workflows.IsSource(q.Who), Action: q.Action, On: thing})
	}
	return a.printAccess(*out, q)
}

func (a *app) printAccess(out events.Access, q events.AskAccess) error {
	denied := out.Allowed != nil && !*out.Allowed
	switch {
	case a.output == "json":
		if err := a.printJSON(out); err != nil {
			return err
		}
	case a.output == "csv":
		return writeAccessCSV(a.stdout, out.Grants)
	case q.Wide:
		a.printBroadPermissions(out.Wide)
	case out.Allowed != nil:
		fmt.Fprintln(a.stdout, formatAccessAnswer(out))
	default:
		a.printGrants(out.Grants, q.Who)
	}
	if denied {
		return &failure{exitCode: exitDenied}
	}
	return nil
}

func formatAccessAnswer(out events.Access) string {
	word, since := "denied", ""
	if *out.Allowed {
		word = "allowed"
		if len(out.Grants) > 0 && out.Grants[0].Since != nil {
			since = ", since " + out.Grants[0].Since.UTC().Format(time.DateOnly)
		}
	}
	return oneLine(word + ": " + out.Why + since)
}

func (a *app) printGrants(grants []events.Grant, who string) {
	if len(grants) == 0 {
		a.printNote("%s", oneLine(cmp.Or(prefixIfSet("no permissions for ", who), "only administrators have permissions")))
		return
	}
	t := table{header: []string{"WHO", "ACTIONS", "SCOPE", "ROLE", "DEFINED IN", "SINCE"}}
	if !slices.ContainsFunc(grants, func(g events.Grant) bool { return g.Since != nil }) { // omit the SINCE column, which is empty for grants read from files
		t.header = t.header[:5]
	}
	for _, g := range grants {
		t.addRow(grantCells(g)[:len(t.header)]...)
	}
	t.print(a.stdout, "")
}

// grantCells returns the table cells for a grant.
func grantCells(g events.Grant) []string {
	since, by := "", g.File
	if g.Since != nil {
		since = g.Since.UTC().Format(time.DateOnly)
	}
	if g.Line > 0 {
		by += ":" + strconv.Itoa(g.Line)
	}
	may := strings.Join(g.May, ", ")
	if slices.Contains(g.May, workflows.ActEverything) {
		may = "everything"
	}
	return []string{g.Who, may, g.For, cmp.Or(strings.Join(g.Roles, ", "), g.Kind), by, since}
}

func (a *app) printBroadPermissions(wide []events.Wide) {
	if len(wide) == 0 {
		a.printNote("no permission is broader than its declared scope")
	}
	for _, w := range wide {
		fmt.Fprintln(a.stdout, oneLine(w.What))
		for _, used := range w.Used {
			fmt.Fprintln(a.stdout, "  used: "+oneLine(used))
		}
		if w.Keep != "" {
			fmt.Fprintln(a.stdout, "  to keep this access: "+oneLine(w.Keep))
		}
	}
}

// writeAccessCSV writes the grants as CSV.
func writeAccessCSV(out io.Writer, grants []events.Grant) error {
	rows := [][]string{{"who", "kind", "may", "for", "as", "by", "since", "source"}}
	for _, g := range grants {
		cells := grantCells(g)
		row := []string{g.Who, g.Kind, cells[1], g.For, strings.Join(g.Roles, sheet.Between), cells[4], formatCSVTime(g.Since), g.Source}
		for i := range row {
			row[i] = oneLine(row[i])
		}
		rows = append(rows, row)
	}
	return sheet.Write(out, rows...)
}
