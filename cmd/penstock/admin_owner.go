package main

import (
	"cmp"
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) adminOwnerCommand() *cobra.Command {
	var q events.NameOwner
	cmd := &cobra.Command{
		Use:   "owner [SOURCE]",
		Short: "Show or set the source that owns this installation",
		Long: `One source of definitions owns an installation and may bring every definition.
Other sources bring what Roles allow. Only the owner, and people who may do
everything, can bring Roles. So nobody can grant permissions that they do not
have. penstock definitions lists the sources.

Without SOURCE the command shows the owner. With SOURCE an administrator sets it
and sees what changes; --dry-run changes nothing. The source "apply" is neither
a folder nor a repository: then only administrators, and roles that may do
everything, bring Roles. The audit log records the change.

An installation from an earlier version has no owner until one is set; its
permissions keep their wider meaning. --none returns to that.`,
		Example: `  penstock admin owner
  penstock admin owner folder:/srv/platform --dry-run
  penstock admin owner git+https://git.acme.example/platform.git#main:penstock
  penstock admin owner --none`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if len(arg) > 0 {
				q.Source = arg[0]
			}
			if q.None && q.Source != "" {
				return usagef("name a source, or give --none")
			}
			if q.DryRun && !q.None && q.Source == "" {
				return usagef("--dry-run needs the source that would be the owner, or --none")
			}
			return a.showOrSetOwner(cmd.Context(), q)
		},
	}
	cmd.Flags().BoolVar(&q.DryRun, "dry-run", false, "only show what would change")
	cmd.Flags().BoolVar(&q.None, "none", false, "remove the owner; permissions have their wider meaning of earlier versions")
	return cmd
}

func (a *app) showOrSetOwner(ctx context.Context, q events.NameOwner) error {
	if q.Source == "" && !q.None {
		info, err := fetch[events.ServerInfo](ctx, a, events.VerbServer, nil)
		if err != nil {
			return err
		}
		return printResult(a, events.OwnerNamed{Owner: info.Owner}, func(is events.OwnerNamed) { fmt.Fprintln(a.stdout, cmp.Or(stripControlChars(is.Owner), "none")) })
	}
	return fetchAndPrint(ctx, a, events.VerbOwner, q, func(named events.OwnerNamed) {
		for _, line := range named.Changes {
			fmt.Fprintln(a.stdout, oneLine(line))
		}
		switch {
		case q.DryRun:
			a.printNote("(dry run: nothing was changed)")
		case named.Owner == "":
			a.printNote("the installation no longer has an owner (was %s)", stripControlChars(cmp.Or(named.Before, "none")))
		default:
			a.printNote("the installation belongs to %s (was %s)", stripControlChars(named.Owner), stripControlChars(cmp.Or(named.Before, "none")))
		}
		if !q.None {
			a.printNote("Runs, credentials and other definitions stay. To undo this: penstock admin owner %s", shellQuote(cmp.Or(named.Before, "--none")))
		}
	})
}
