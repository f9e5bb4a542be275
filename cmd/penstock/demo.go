package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/cmd/penstock/internal/demo"
)

func (a *app) demoCommand() *cobra.Command {
	var o demo.Options
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Watch Penstock take a real service to production",
		Long: `Starts a server and workers, creates a Git repository with a small HTTP service,
and takes several commits to production: builds, tests, gates, approvals,
canaries under traffic, an engine that is killed midway, a bad version that a
person rolls back, and a late event that deploys nothing. It needs git and the go
command, but no network, containers or fixed ports.

On a terminal it asks once how to approve; --yes approves everything. All files
are in a temporary directory that is removed at the end, and no process keeps
running. With --keep the data stays, and a server with a web console that shows it.
The exit code is 1 if something does not work as described.`,
		Example: `  penstock demo
  penstock demo --yes          by itself, for CI
  penstock demo --yes --keep   and leave a server, to look around in its web console`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			self, err := os.Executable()
			if err != nil {
				return err
			}
			o.In, o.Out, o.Executable, o.Command = a.stdin, a.stdout, self, invocationCommand(self)
			o.Terminal, o.Colour = isTerminal(a.stdin) && isTerminal(a.stdout), useColor(a.stdout)
			return demo.Run(cmd.Context(), o)
		},
		Annotations: map[string]string{outputsAnnotation: "text"},
	}
	cmd.Flags().BoolVarP(&o.Yes, "yes", "y", false, "approve everything without asking")
	cmd.Flags().BoolVar(&o.Keep, "keep", false, "keep the data, and a server that shows it")
	return cmd
}

// invocationCommand returns the command that a user types to run this executable.
func invocationCommand(self string) string {
	if strings.Contains(self, string(filepath.Separator)+"go-build") { // go run deletes its binary on exit
		return "go run ./cmd/penstock"
	}
	if found, err := exec.LookPath("penstock"); err == nil {
		if found, err = filepath.EvalSymlinks(found); err == nil && found == self {
			return "penstock"
		}
	}
	return self
}
