package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

func (a *app) historyCommand() *cobra.Command {
	q := events.ReadHistory{}
	cmd := &cobra.Command{
		Use:   "history ENVIRONMENT",
		Short: "List the deployments of an environment",
		Long: `Lists the deployments that went live in an environment, newest first, with their
status and who started and approved them. KIND is deploy, downgrade, rollback,
restart or stop. Artifacts marked as bad and emergency overrides are listed
below the table.`,
		Example: `  penstock history production
  penstock history production --all
  penstock history production -o json | jq -r '.deployments[0].commit'`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			q.Environment = arg[0]
			return fetchAndPrint(cmd.Context(), a, events.VerbEnvHistory, q, a.printHistory)
		},
	}
	cmd.Flags().IntVar(&q.Limit, "limit", 20, "maximum number of `DEPLOYMENTS`")
	cmd.Flags().BoolVar(&q.All, "all", false, "also list deployments that are in progress, failed, or were rolled back by their run")
	return cmd
}

func (a *app) printHistory(h events.History) {
	if len(h.Deployments) == 0 {
		if flag, in, ok := workflows.CutFlagPlace(h.Environment); ok {
			a.printNote("no release of %s in %s has completed yet; run penstock flags to see its current share", oneLine(flag), oneLine(in))
			return
		}
		a.printNote("nothing has been deployed to %s yet", oneLine(h.Environment))
		return
	}
	t := table{header: []string{"SINCE", "COMMIT", "ARTIFACT", "RUN", "STATUS", "KIND", "TITLE", "STARTED BY", "APPROVED BY"}}
	var marks []string
	for _, d := range h.Deployments {
		status := render.Status(d.Status)
		if len(d.Marks) > 0 {
			status += ", marked bad"
		}
		for _, m := range d.Marks {
			if text := oneLine(render.Mark(m)); !slices.Contains(marks, text) {
				marks = append(marks, text)
			}
		}
		t.addRow(a.formatTime(d.At), shortCommit(d.Commit), cmp.Or(render.Digests(render.ArtifactsOf(&d)), "(stopped)"), d.Run, status, render.Kind(&d),
			d.Title, d.StartedBy, strings.Join(d.ApprovedBy, ", "))
	}
	t.print(a.stdout, "")
	if len(marks) > 0 {
		fmt.Fprintf(a.stdout, "\n%s\n", strings.Join(marks, "\n"))
	}
	for _, d := range h.Deployments {
		if d.Glass != nil {
			fmt.Fprintf(a.stdout, "\n%s:", oneLine(d.Run))
			a.printOverrides([]events.GlassView{*d.Glass})
		}
	}
}
