package main

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) compareCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "compare ENVIRONMENT OTHER",
		Short: "Show how many commits an environment is behind another",
		Long: `Compares the live versions of two environments, one artifact per line. The order
is unknown if the histories have diverged or a build reported no commit.
penstock diff --environment compares their settings.`,
		Example: `  penstock environments compare production staging
  penstock environments compare production staging -o json | jq '.artifacts[] | {relation, commits}'`,
		ValidArgsFunction: a.completeArgs(completeEnvironments, completeEnvironments),
		RunE: func(cmd *cobra.Command, arg []string) error {
			return fetchAndPrint(cmd.Context(), a, events.VerbEnvCompare, events.CompareEnvironments{Environment: arg[0], With: arg[1]}, a.printComparison)
		},
	}
}

func (a *app) printComparison(c events.EnvironmentComparison) {
	if len(c.Artifacts) == 0 {
		a.printNote("nothing is live in %s or %s", oneLine(c.Environment), oneLine(c.With))
		return
	}
	version := func(live *events.ArtifactView) string {
		if live == nil {
			return "-"
		}
		return render.Artifact(events.ArtifactView{Artifact: live.Artifact, Commit: live.Commit})
	}
	t := table{header: []string{"NAME", strings.ToUpper(oneLine(c.Environment)), strings.ToUpper(oneLine(c.With)), "RESULT"}}
	for _, artifact := range c.Artifacts {
		t.addRow(cmp.Or(artifact.Name, "-"), version(artifact.Here), version(artifact.There), render.Relation(artifact, c.With))
	}
	t.print(a.stdout, "")
}
