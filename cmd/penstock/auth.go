package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/spf13/cobra"
)

// principalKinds lists the credential kinds with their help descriptions.
var principalKinds = []struct{ kind, description string }{
	{bus.KindUser, "a person or bot: starts runs, decides, follows events, as its roles allow"},
	{bus.KindWorker, "a worker process: does tasks of its pool"},
	{bus.KindPublisher, "a service: publishes events of its own source and nothing else"},
	{bus.KindClient, "a program or a web page: reads feature flags and nothing else"},
	{bus.KindAdmin, "an administrator: may do everything, also make credentials"},
}

func (a *app) authCommand() *cobra.Command {
	sub := []*cobra.Command{a.authListCommand("", "List all credentials")}
	for _, k := range principalKinds {
		c := newParentCommand(k.kind, "Credentials for "+k.description,
			a.authAddCommand(k.kind), a.authRenewCommand(k.kind), a.authListCommand(k.kind, "List the credentials of "+k.kind+"s"), a.authRevokeCommand(k.kind))
		sub = append(sub, c)
	}
	sub = append(sub, a.authSessionCommand())
	c := newParentCommand("auth", "Make, renew, list and revoke credentials", sub...)
	c.Long = `Makes, renews, lists and revokes credentials. Only an administrator can: the server
writes the first one's credential into its data directory. What a user may do
is said by the Roles definitions, under the name that the credential is for.`
	return c
}

func (a *app) authAddCommand(kind string) *cobra.Command {
	var out credentialOutput
	var pool, expires string
	var environments []string
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Create a credential",
		Long: `Makes a credential for NAME and writes it to --out, readable only by you, or to
stdout. It is shown once; the server keeps no copy of its secret.

A name that was somebody else's is refused: who has it could speak as that
person. --force gives it all the same, for the person who had it.`,
		Example: fmt.Sprintf(`  penstock auth %s add NAME --out NAME.json
  penstock auth %s add NAME > NAME.json`, kind, kind),
		RunE: func(cmd *cobra.Command, arg []string) error {
			life, err := parseLifetime(expires)
			if err == nil {
				err = checkNoOverwrite(out.file, out.force)
			}
			if err != nil {
				return err
			}
			return a.asAdmin(cmd, func() error {
				var cred bus.Credential
				request := events.AddPrincipal{Kind: kind, Name: arg[0], Pool: pool, Environments: environments, Lifetime: life, Force: out.force}
				if _, err := a.sendRequest(cmd.Context(), events.VerbAuthAdd, request, &cred); err != nil {
					return err
				}
				if cred.Expires.IsZero() && expires != "" && !life.Endless {
					return (&failure{exitCode: exitFailed, code: "failed", message: "this server is older than the command and cannot create credentials that expire"}).
						withHint("penstock auth %s revoke %s revokes the new credential", kind, shellQuote(arg[0]))
				}
				if err := a.writeCredential(&cred, out); err != nil || kind != bus.KindUser {
					return err
				}
				var known events.Principals
				if _, err := a.sendRequest(cmd.Context(), events.VerbAuthList, nil, &known); err == nil && len(known.Roles[cred.Name]) == 0 {
					a.printNote("hint: no role names %s yet, so it has no permission; a file of the kind Roles gives it one", cred.Name)
				}
				return nil
			})
		},
	}
	out.addFlags(cmd, "replace FILE when it is there, and give a name that was somebody else's")
	if kind == bus.KindWorker {
		cmd.Flags().StringVar(&pool, "pool", "", "`POOL` the worker belongs to (default \""+events.DefaultPool+"\")")
	}
	if kind == bus.KindClient {
		cmd.Flags().StringSliceVar(&environments, "environment", nil, "only flags of these `ENVIRONMENTS`, separated by commas; * stands for any text")
		cmd.Example += "\n  penstock auth client add web --environment production --token"
	}
	if kind != bus.KindAdmin {
		cmd.Flags().StringVar(&expires, "expires", "", "expiry `TIME`: 14d from now, or the end of 2026-12-31 (default never)")
		cmd.Example += fmt.Sprintf("\n  penstock auth %s add NAME --expires 14d --out NAME.json", kind)
	}
	return cmd
}

func (a *app) authRenewCommand(kind string) *cobra.Command {
	var out credentialOutput
	var expires string
	request := events.RenewPrincipal{Kind: kind}
	cmd := &cobra.Command{
		Use:   "renew NAME",
		Short: "Replace the secret of a credential, or extend it",
		Long: fmt.Sprintf(`Gives the credential of NAME a new secret. Where --out names the file of the
credential, only the secret in it is replaced. Whoever has the former secret can
go on with it for %s, or until it ends; penstock auth %s revoke NAME --old
ends it at once.`, workflows.Duration(events.SecretOverlap), kind),
		Example: "  penstock auth " + kind + " renew NAME --out NAME.json",
		RunE: func(cmd *cobra.Command, arg []string) (err error) {
			if request.Lifetime, err = parseLifetime(expires); err != nil {
				return err
			}
			request.Name = arg[0]
			if out.existing, err = bus.ReadCredential(out.file); err != nil || out.tokenOnly || out.existing.Kind != kind || out.existing.Name != arg[0] {
				out.existing = nil
				if err := checkNoOverwrite(out.file, out.force); err != nil {
					return err
				}
			}
			return a.asAdmin(cmd, func() error {
				var cred bus.Credential
				if _, err := a.sendRequest(cmd.Context(), events.VerbAuthRenew, request, &cred); err != nil {
					return err
				}
				if request.SameSecret && out.existing == nil {
					a.printNote("the credential of %s %s %s", kind, arg[0], describeExpiry(&cred))
					return nil
				}
				if err := a.writeCredential(&cred, out); err != nil || request.SameSecret {
					return err
				}
				a.printNote("the former secret works for another %s, unless it expires earlier; to revoke it now: penstock auth %s revoke %s --old",
					workflows.Duration(events.SecretOverlap), kind, shellQuote(arg[0]))
				return nil
			})
		},
	}
	out.addFlags(cmd, "replace FILE when it is something else than this credential")
	if kind != bus.KindAdmin {
		cmd.Flags().StringVar(&expires, "expires", "", "expiry `TIME`: 14d from now, the end of 2026-12-31, or never (default: the same period as before)")
		cmd.Flags().BoolVar(&request.SameSecret, "same-secret", false, "keep the secret, change only the expiry")
		cmd.Example += "\n  penstock auth " + kind + " renew NAME --same-secret --expires 30d"
	}
	return cmd
}

// parseLifetime parses --expires. A duration is sent as is, so that the server's
// clock determines the expiry.
func parseLifetime(s string) (l events.Lifetime, err error) {
	if s == "" {
		return l, nil
	}
	if l.Endless = s == "never"; l.Endless {
		return l, nil
	}
	if day, err := time.Parse(time.DateOnly, s); err == nil {
		l.ExpiresAt = day.AddDate(0, 0, 1)
		return l, nil
	}
	if l.ExpiresAt, err = events.ParseTime(s); err == nil {
		return l, nil
	}
	d, err := workflows.ParseDuration(s)
	if err != nil || d <= 0 {
		return l, usagef("--expires %q is neither a duration such as 14d, nor a day such as 2026-12-31, nor never", s)
	}
	return events.Lifetime{Lasts: d.D().Milliseconds()}, nil
}

// describeExpiry returns a phrase that says when a credential expires.
func describeExpiry(c *bus.Credential) string {
	if c.Expires.IsZero() {
		return "does not expire"
	}
	return "ends on " + formatTime(c.Expires)
}

// credentialOutput specifies where and how to write a new credential.
type credentialOutput struct {
	file             string
	force, tokenOnly bool
	existing         *bus.Credential // the credential already in the file, whose secret is replaced
}

func (o *credentialOutput) addFlags(cmd *cobra.Command, forceUsage string) {
	cmd.Flags().StringVar(&o.file, "out", "", "`FILE` to write the credential to, mode 0600 (default stdout)")
	cmd.Flags().BoolVar(&o.force, "force", false, forceUsage)
	cmd.Flags().BoolVar(&o.tokenOnly, "token", false, "write only the HTTP token, for Prometheus or curl")
}

// writeCredential writes a newly created or renewed credential.
func (a *app) writeCredential(cred *bus.Credential, out credentialOutput) (err error) {
	switch {
	case out.file == "" && out.tokenOnly:
		_, err = fmt.Fprintln(a.stdout, cred.Token)
		return err
	case out.file == "":
		return a.printJSON(cred)
	case out.tokenOnly:
		err = writeFileAtomic(out.file, []byte(cred.Token+"\n"))
	case out.existing != nil:
		out.existing.Renew(cred)
		err = out.existing.Write(out.file)
	default:
		err = cred.Write(out.file)
	}
	if err != nil {
		return &failure{exitCode: exitFailed, code: "failed", message: fmt.Sprintf("the credential of %s %s was created but not written: %s", cred.Kind, cred.Name, err),
			hint: fmt.Sprintf("penstock auth %s renew %s --out FILE", cred.Kind, cred.Name)}
	}
	a.printNote("wrote the credential of %s %s to %s; it %s", cred.Kind, cred.Name, out.file, describeExpiry(cred))
	return nil
}

// checkNoOverwrite returns an error if path exists and force is not set. Call it
// before creating a secret, which would be lost if it could not be written.
func checkNoOverwrite(path string, force bool) error {
	if path == "" || force {
		return nil
	}
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return usagef("--out %s: it is there already", path).withHint("--force replaces it")
	}
	return nil
}

func (a *app) authListCommand(kind, text string) *cobra.Command {
	example := "  penstock auth list"
	if kind != "" {
		example = "  penstock auth " + kind + " list"
	}
	return &cobra.Command{
		Use: "list", Short: text, Example: example,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.asAdmin(cmd, func() error {
				list, err := fetch[events.Principals](cmd.Context(), a, events.VerbAuthList, nil)
				if err != nil {
					return err
				}
				list.Principals = slices.DeleteFunc(nonNil(list.Principals), func(p events.Principal) bool { return kind != "" && p.Kind != kind })
				return printResult(a, list, a.printPrincipals)
			})
		},
	}
}

func (a *app) printPrincipals(list events.Principals) {
	if len(list.Principals) == 0 {
		a.printNote("none")
		return
	}
	t := table{header: []string{"KIND", "NAME", "POOL", "AGE", "ENDS", "USED", "ROLES"}}
	for _, p := range list.Principals {
		ends, used, roles := "never", "never", "-"
		if !p.ExpiresAt.IsZero() {
			ends = a.formatRelativeTime(&p.ExpiresAt, "left")
		}
		if !p.LastUsedAt.IsZero() {
			used = formatDuration(a.now().Sub(p.LastUsedAt)) + " ago"
		}
		if held := list.Roles[p.Name]; len(held) > 0 && (p.Kind == bus.KindUser || p.Kind == bus.KindAdmin) {
			roles = strings.Join(held, ",")
		}
		t.addRow(p.Kind, p.Name, cmp.Or(p.Pool, "-"), formatDuration(a.now().Sub(p.CreatedAt)), ends, used, roles)
	}
	t.print(a.stdout, "")
}

func (a *app) authRevokeCommand(kind string) *cobra.Command {
	old := false
	cmd := &cobra.Command{
		Use:   "revoke NAME",
		Short: "Revoke a credential immediately",
		Example: fmt.Sprintf(`  penstock auth %s revoke NAME
  penstock auth %s revoke NAME --old        # only the secrets that a renewal has replaced`, kind, kind),
		RunE: func(cmd *cobra.Command, arg []string) error {
			return a.asAdmin(cmd, func() error {
				if old {
					if _, err := a.sendRequest(cmd.Context(), events.VerbAuthRenew, events.RenewPrincipal{Kind: kind, Name: arg[0], EndOld: true}, nil); err != nil {
						return err
					}
					a.printNote("%s %s works with its newest secret only", kind, arg[0])
					return nil
				}
				request := events.RevokePrincipal{Kind: kind, Name: arg[0]}
				var done events.Revoked
				if _, err := a.sendRequest(cmd.Context(), events.VerbAuthRevoke, request, &done); err != nil {
					return err
				}
				a.printNote("revoked %s %s", kind, arg[0])
				for _, left := range done.Left {
					a.printNote("remaining steps: %s", left)
				}
				return nil
			})
		},
	}
	cmd.Flags().BoolVar(&old, "old", false, "revoke only secrets that a renewal has replaced")
	return cmd
}

// asAdmin calls fn if the credential is an administrator's. The server enforces this
// too; checking here gives a clearer error.
func (a *app) asAdmin(cmd *cobra.Command, fn func() error) error {
	cred, from, err := a.findCredential()
	if err != nil {
		return err
	}
	if cred.Kind != bus.KindAdmin {
		return (&failure{exitCode: exitDenied, code: events.CodeDenied,
			message: fmt.Sprintf("%s needs an administrator's credential, and %s %q is not one", cmd.CommandPath(), cred.Kind, cred.Name)}).
			withHint("the credential is %s (from %s)\nthe server's own is admin.json in its data directory: --data DIR", from.path, from.source)
	}
	return fn()
}
