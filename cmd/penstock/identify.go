package main

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) identifyCommand() *cobra.Command {
	var req events.IdentifyAuthor
	var external, bot bool
	cmd := &cobra.Command{
		Use:   "identify AUTHOR",
		Short: "State who an unidentified author is, for all runs",
		Long: `States who an author is whom Roles does not list. Until then, the author blocks
approvals that exclude authors. AUTHOR is git:<email> or an account such as
github:4711, as penstock why shows it.

This requires the run.authors permission without limits, and is recorded. You
count as an author of that author's changes until another user runs the same
command. To correct a mistake, identify the author again.`,
		Example: `  penstock identify git:ana@laptop.example --as ana
  penstock identify github:4711 --external -m "a contributor"`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			switch {
			case req.User != "" && !external && !bot:
				req.As = events.AuthorUser
			case req.User == "" && external && !bot:
				req.As = events.AuthorExternal
			case req.User == "" && bot && !external:
				req.As = events.AuthorBot
			default:
				return usagef("penstock identify requires exactly one of --as USER, --external and --bot")
			}
			req.ID, req.Author = newCommandID(), arg[0]
			answer, err := a.sendRequest(cmd.Context(), events.VerbIdentifyAuthor, req, nil)
			if err != nil {
				return err
			}
			if answer.Status == events.StatusAlready && a.output != "json" {
				a.printNote("%s is already identified as %s", req.Author, cmp.Or(req.User, req.As))
				return nil
			}
			return a.printConfirmation("author", req.Author, answer, "identified "+req.Author+" as "+cmp.Or(req.User, req.As))
		},
	}
	cmd.Flags().StringVar(&req.User, "as", "", "the `USER` who this author is")
	cmd.Flags().BoolVar(&external, "external", false, "the author is a person who is not a user")
	cmd.Flags().BoolVar(&bot, "bot", false, "the author is a program")
	return withReasonFlag(cmd, &req.Reason)
}
