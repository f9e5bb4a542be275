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
		Long: `One definition source owns an installation and can apply any definition. Other
sources can apply only what Roles allow. Only the owner and users with full
access can apply Roles, so users cannot grant permissions that they do not have.
Run penstock definitions to list the sources. The other folders of a server's
first start share the owner's access until a permission names them or you set
the owner.

Without SOURCE, the command shows the owner. With SOURCE, it sets the owner and
shows what changes; this requires an administrator. --dry-run changes nothing.
If the owner is the source "apply", which is neither a folder nor a repository,
only administrators and roles with full access can apply Roles. The audit log
records the change.

An installation created by an earlier version has no owner until you set one,
and its permissions keep their broader scope. --none restores that behavior.`,
		Example: `  penstock admin owner
  penstock admin owner folder:/srv/platform --dry-run
  penstock admin owner git+https://git.acme.example/platform.git#main:penstock
  penstock admin owner --none`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if len(arg) > 0 {
				q.Source = arg[0]
			}
			if q.None && q.Source != "" {
				return usagef("specify either a source or --none")
			}
			if q.DryRun && !q.None && q.Source == "" {
				return usagef("--dry-run requires a source or --none")
			}
			return a.showOrSetOwner(cmd.Context(), q)
		},
	}
	cmd.Flags().BoolVar(&q.DryRun, "dry-run", false, "only show what would change")
	cmd.Flags().BoolVar(&q.None, "none", false, "remove the owner; permissions return to the broader scope of earlier versions")
	return cmd
}

func (a *app) showOrSetOwner(ctx context.Context, q events.NameOwner) error {
	if q.Source == "" && !q.None {
		info, err := fetch[events.ServerInfo](ctx, a, events.VerbServer, nil)
		if err != nil {
			return err
		}
		for _, folder := range info.CoOwners {
			a.printNote("%s may also apply any definition; to end that, name it in a permission or set the owner again", oneLine(folder))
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
			a.printNote("the installation is now owned by %s (was %s)", stripControlChars(named.Owner), stripControlChars(cmp.Or(named.Before, "none")))
		}
		if !q.None {
			a.printNote("Runs, credentials and other definitions are unchanged. To undo: penstock admin owner %s", shellQuote(cmp.Or(named.Before, "--none")))
		}
	})
}
