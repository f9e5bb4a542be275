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
		Short: "Watch Penstock deploy a real service to production",
		Long: `Starts a server and workers, creates a Git repository with a small HTTP service,
and takes several commits to production. It shows builds, tests, gates,
approvals, canaries under traffic, an engine killed in the middle of a run, a
manual rollback of a bad version, and a late event that deploys nothing. It
requires git and go, but no network, containers or fixed ports.

On a terminal, it asks once how to approve; --yes approves everything. All files
are in a temporary directory, which is removed at the end, and all processes are
stopped. --keep keeps the data and leaves a server running so that you can
explore it in the web console. The exit code is 1 if something does not work as
described.`,
		Example: `  penstock demo
  penstock demo --yes          no prompts, for CI
  penstock demo --yes --keep   also leave a server running, to explore the web console`,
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
	cmd.Flags().BoolVar(&o.Keep, "keep", false, "keep the data and leave a server running")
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
