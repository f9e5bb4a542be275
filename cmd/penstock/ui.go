package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"os/exec"
	"runtime"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) uiCommand() *cobra.Command {
	print := false
	cmd := &cobra.Command{
		Use:   "ui",
		Short: "Open the web console, signed in",
		Long: `Opens the web console in your browser, signed in as the user of your credential.
If there is no browser, it prints a single-use sign-in link that expires in one
minute.`,
		Example: `  penstock ui
  penstock ui --print        # to open it on another machine`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fetchAndPrint(cmd.Context(), a, events.VerbSignInLink, nil, func(link events.SignInLink) {
				if !print && a.openBrowser(cmd.Context(), link.URL) == nil {
					a.printNote("opened the web console in your browser")
					return
				}
				fmt.Fprintln(a.stdout, link.URL)
				a.printNote("this sign-in link works once and expires in one minute")
			})
		},
	}
	cmd.Flags().BoolVar(&print, "print", false, "print the link instead of opening a browser")
	return cmd
}

// browserLaunchTimeout is how long the browser may take to start.
const browserLaunchTimeout = 5 * time.Second

// openBrowser opens url in the user's browser.
func (a *app) openBrowser(ctx context.Context, url string) error {
	open := []string{"xdg-open"}
	switch runtime.GOOS {
	case "darwin":
		open = []string{"open"}
	case "windows":
		open = []string{"rundll32", "url.dll,FileProtocolHandler"}
	default:
		if cmp.Or(os.Getenv("DISPLAY"), os.Getenv("WAYLAND_DISPLAY")) == "" {
			return fmt.Errorf("no display available")
		}
	}
	ctx, cancel := context.WithTimeout(ctx, browserLaunchTimeout)
	defer cancel()
	return exec.CommandContext(ctx, open[0], append(open[1:], url)...).Run()
}
