package main

import "github.com/spf13/cobra"

// adminCommand groups the commands that administer a whole installation. Each
// subcommand is defined in an admin_*.go file.
func (a *app) adminCommand() *cobra.Command {
	c := newParentCommand("admin", "Look after an installation as a whole",
		a.adminBackupCommand(),
		a.adminBootstrapCommand(),
		a.adminClockCommand(),
		a.adminEpochCommand(),
		a.adminOwnerCommand(),
		a.adminRestoreCommand(),
	)
	c.Long = `What is done with an installation as a whole, rarely, and by whoever is
responsible for it.`
	return c
}
