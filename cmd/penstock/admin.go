package main

import "github.com/spf13/cobra"

// adminCommand groups the commands that administer a whole installation. Each
// subcommand is defined in an admin_*.go file.
func (a *app) adminCommand() *cobra.Command {
	c := newParentCommand("admin", "Administer an installation",
		a.adminBackupCommand(),
		a.adminBootstrapCommand(),
		a.adminClockCommand(),
		a.adminEpochCommand(),
		a.adminOwnerCommand(),
		a.adminRestoreCommand(),
	)
	c.Long = `Backs up, restores, configures and recovers an installation. These commands are
for its administrators.`
	return c
}
