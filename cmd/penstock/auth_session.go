package main

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) authSessionCommand() *cobra.Command {
	c := newParentCommand("session", "People who are signed in to the web console", a.sessionListCommand(), a.sessionRevokeCommand())
	c.Long = `Lists and ends sessions: your own, or everybody's with an administrator's
credential. A session ends after 12 hours, an hour after its last page was
closed, and with the credential of its person.`
	return c
}

func (a *app) sessionListCommand() *cobra.Command {
	var req events.ListSessions
	cmd := &cobra.Command{
		Use: "list", Short: "List who is signed in", Example: "  penstock auth session list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fetchAndPrint(cmd.Context(), a, events.VerbSessions, req, a.printSessions)
		},
	}
	cmd.Flags().StringVar(&req.Name, "user", "", "only sessions of `NAME`")
	return cmd
}

func (a *app) printSessions(list events.Sessions) {
	if len(list.Sessions) == 0 {
		a.printNote("none")
		return
	}
	t := table{header: []string{"SESSION", "NAME", "FOR", "BY", "AGE", "ENDS", "USED", "AGENT"}}
	for _, one := range list.Sessions {
		t.addRow(one.ID, one.Name, one.For, one.By, formatDuration(a.now().Sub(one.BeganAt)), a.formatRelativeTime(&one.EndsAt, "left"), formatDuration(a.now().Sub(one.LastUsedAt))+" ago", cmp.Or(one.Agent, "-"))
	}
	t.print(a.stdout, "")
}

func (a *app) sessionRevokeCommand() *cobra.Command {
	user := ""
	cmd := &cobra.Command{
		Use:   "revoke SESSION",
		Short: "End a session immediately",
		Example: `  penstock auth session revoke 4be1f0c2a97d
  penstock auth session revoke --user marta        # all of marta's`,
		Args: expectArgs("[SESSION]"),
		RunE: func(cmd *cobra.Command, arg []string) error {
			req := events.EndSession{Name: user}
			if len(arg) > 0 {
				req.Session = arg[0]
			}
			if req == (events.EndSession{}) {
				return usagef("%s needs SESSION, or --user NAME for all sessions of a person", cmd.CommandPath()).withHint("penstock auth session list")
			}
			return fetchAndPrint(cmd.Context(), a, events.VerbEndSession, req, func(ended events.Sessions) {
				for _, one := range ended.Sessions {
					a.printNote("ended session %s of %s", one.ID, one.Name)
				}
			})
		},
	}
	cmd.Flags().StringVar(&user, "user", "", "end all sessions of `NAME`")
	return cmd
}
