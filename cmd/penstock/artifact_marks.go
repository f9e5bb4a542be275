package main

import (
	"cmp"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) markCommand() *cobra.Command {
	var req events.MarkArtifact
	cmd := &cobra.Command{
		Use:   "mark DIGEST --reason TEXT",
		Short: "Mark an artifact as bad, so that it cannot be deployed",
		Long: `Marks an artifact as bad, which blocks it from the environments where you have
the environment.hold permission. Where it is already live, it keeps running
until you roll back. A mark does not block a restart or a run's own undo step.

DIGEST is a digest, an image with its digest, or the short digest that penstock
history shows.`,
		Example: `  penstock artifact mark sha256:98a0d532ec12 --reason "corrupts orders"`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if strings.TrimSpace(req.Reason) == "" {
				return usagef("penstock artifact mark requires --reason").withHint("%s", cmd.UseLine())
			}
			req.ID, req.Artifact = newCommandID(), arg[0]
			answer, err := a.sendRequest(cmd.Context(), events.VerbArtifactMark, req, nil)
			if err != nil {
				return err
			}
			return a.printConfirmation("artifact", req.Artifact, answer, "marked "+shortDigest(req.Artifact)+" as bad")
		},
	}
	cmd.Flags().StringVarP(&req.Reason, "reason", "m", "", "`TEXT` shown to everyone who tries to deploy it")
	return cmd
}

func (a *app) unmarkCommand() *cobra.Command {
	var req events.UnmarkArtifact
	return withReasonFlag(&cobra.Command{
		Use:   "unmark DIGEST",
		Short: "Clear the mark on an artifact",
		Long: `Clears the marks on an artifact so that it can be deployed again. This requires
the environment.hold permission for the environments that a mark covers.`,
		Example: `  penstock artifact unmark sha256:98a0d532ec12 --reason "the database was at fault"`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			req.ID, req.Artifact = newCommandID(), arg[0]
			answer, err := a.sendRequest(cmd.Context(), events.VerbArtifactUnmark, req, nil)
			if err != nil {
				return err
			}
			return a.printConfirmation("artifact", req.Artifact, answer, "cleared the mark on "+shortDigest(req.Artifact))
		},
	}, &req.Reason)
}

func (a *app) marksCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "marks",
		Short:   "List the artifacts that are marked as bad",
		Long:    `Lists the artifacts that are marked as bad, newest first, with the environments that they are blocked from.`,
		Example: `  penstock artifact marks`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fetchAndPrint(cmd.Context(), a, events.VerbArtifactMarks, nil, a.printMarks)
		},
	}
}

func (a *app) printMarks(list events.ArtifactMarks) {
	if len(list.Marks) == 0 {
		a.printNote("no artifacts are marked as bad")
		return
	}
	t := table{header: []string{"ARTIFACT", "MARKED", "BY", "ENVIRONMENTS", "REASON"}}
	for _, m := range list.Marks {
		t.addRow(shortDigest(m.Artifact), a.formatTime(m.At), m.By, cmp.Or(strings.Join(m.Environments, ","), "(all)"), m.Reason)
	}
	t.print(a.stdout, "")
}
