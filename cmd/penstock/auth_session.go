package main

import (
	"cmp"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) authSessionCommand() *cobra.Command {
	c := newParentCommand("session", "Manage web console sessions", a.sessionListCommand(), a.sessionRevokeCommand())
	c.Long = `Lists and revokes your sessions, or all users' sessions if you are an
administrator. A session expires after 12 hours, one hour after its last page is
closed, or when the user's credential expires or is revoked.`
	return c
}

func (a *app) sessionListCommand() *cobra.Command {
	var req events.ListSessions
	cmd := &cobra.Command{
		Use: "list", Short: "List active sessions", Example: "  penstock auth session list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fetchAndPrint(cmd.Context(), a, events.VerbSessions, req, a.printSessions)
		},
	}
	cmd.Flags().StringVar(&req.Name, "user", "", "only sessions of `NAME`")
	return cmd
}

func (a *app) printSessions(list events.Sessions) {
	if len(list.Sessions) == 0 {
		a.printNote("no active sessions")
		return
	}
	t := table{header: []string{"SESSION", "NAME", "TYPE", "METHOD", "AGE", "EXPIRES", "LAST USED", "AGENT"}}
	for _, one := range list.Sessions {
		t.addRow(one.ID, one.Name, one.For, one.By, render.Duration(a.now().Sub(one.BeganAt)), a.formatRelativeTime(&one.EndsAt, "left"), render.Duration(a.now().Sub(one.LastUsedAt))+" ago", cmp.Or(one.Agent, "-"))
	}
	t.print(a.stdout, "")
}

func (a *app) sessionRevokeCommand() *cobra.Command {
	user := ""
	cmd := &cobra.Command{
		Use:   "revoke SESSION",
		Short: "Revoke a session immediately",
		Example: `  penstock auth session revoke 4be1f0c2a97d
  penstock auth session revoke --user marta        # all of marta's sessions`,
		Args: expectArgs("[SESSION]"),
		RunE: func(cmd *cobra.Command, arg []string) error {
			req := events.EndSession{Name: user}
			if len(arg) > 0 {
				req.Session = arg[0]
			}
			if req == (events.EndSession{}) {
				return usagef("%s requires SESSION, or --user NAME for all sessions of a user", cmd.CommandPath()).withHint("penstock auth session list")
			}
			return fetchAndPrint(cmd.Context(), a, events.VerbEndSession, req, func(ended events.Sessions) {
				for _, one := range ended.Sessions {
					a.printNote("revoked session %s of %s", one.ID, one.Name)
				}
			})
		},
	}
	cmd.Flags().StringVar(&user, "user", "", "revoke all sessions of `NAME`")
	return cmd
}
