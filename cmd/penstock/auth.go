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

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// principalKinds lists the credential kinds with their help descriptions.
var principalKinds = []struct{ kind, description string }{
	{bus.KindUser, "a person or bot that starts runs, approves and follows events, as its roles allow"},
	{bus.KindWorker, "a worker process that runs the tasks of its pool"},
	{bus.KindPublisher, "a service that can only publish events from its own source"},
	{bus.KindClient, "a program or web page that can only read feature flags"},
	{bus.KindAdmin, "an administrator with full access, including managing credentials"},
}

func (a *app) authCommand() *cobra.Command {
	sub := []*cobra.Command{a.authListCommand("", "List all credentials")}
	for _, k := range principalKinds {
		c := newParentCommand(k.kind, "Credentials for "+k.description,
			a.authAddCommand(k.kind), a.authRenewCommand(k.kind), a.authListCommand(k.kind, "List "+k.kind+" credentials"), a.authRevokeCommand(k.kind))
		sub = append(sub, c)
	}
	sub = append(sub, a.authSessionCommand())
	c := newParentCommand("auth", "Create, renew, list and revoke credentials", sub...)
	c.Long = `Creates, renews, lists and revokes credentials. This requires an administrator's
credential; the server writes the first one to its data directory. Roles
definitions grant permissions to the name on a user's credential.`
	return c
}

func (a *app) authAddCommand(kind string) *cobra.Command {
	var out credentialOutput
	var pool, expires string
	var environments []string
	cmd := &cobra.Command{
		Use:   "add NAME",
		Short: "Create a credential",
		Long: `Creates a credential for NAME and writes it to --out, readable only by you, or
to stdout. It is shown only once; the server does not store the secret.

A name is rejected if it is an alias in Roles, or if it was revoked and has
decided in an unfinished run, because its new holder could impersonate the
previous one. Use --force to reissue the name to the same person.`,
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
					return (&failure{exitCode: exitFailed, code: "failed", message: "the server is too old to create credentials that expire"}).
						withHint("to revoke the new credential: penstock auth %s revoke %s", kind, shellQuote(arg[0]))
				}
				if err := a.writeCredential(&cred, out); err != nil || kind != bus.KindUser {
					return err
				}
				var known events.Principals
				if _, err := a.sendRequest(cmd.Context(), events.VerbAuthList, nil, &known); err == nil && len(known.Roles[cred.Name]) == 0 {
					a.printNote("hint: %s has no role yet, and so no permissions; add the user to a Roles definition", cred.Name)
				}
				return nil
			})
		},
	}
	out.addFlags(cmd, "overwrite an existing FILE, and allow a name that was used before")
	if kind == bus.KindWorker {
		cmd.Flags().StringVar(&pool, "pool", "", "`POOL` the worker belongs to (default \""+events.DefaultPool+"\")")
	}
	if kind == bus.KindClient {
		cmd.Flags().StringSliceVar(&environments, "environment", nil, "only flags of these `ENVIRONMENTS`, separated by commas; * is a wildcard")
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
		Short: "Rotate a credential's secret or extend its expiry",
		Long: fmt.Sprintf(`Generates a new secret for the credential of NAME. If --out is the existing
credential file, only its secret is replaced. The old secret stays valid for %s
or until it expires; to revoke it immediately, run
penstock auth %s revoke NAME --old.`, workflows.Duration(events.SecretOverlap), kind),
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
					a.printNote("the credential of %s %s %s", kind, arg[0], a.describeExpiry(&cred))
					return nil
				}
				if err := a.writeCredential(&cred, out); err != nil || request.SameSecret {
					return err
				}
				a.printNote("the old secret stays valid for %s unless it expires first; to revoke it now: penstock auth %s revoke %s --old",
					workflows.Duration(events.SecretOverlap), kind, shellQuote(arg[0]))
				return nil
			})
		},
	}
	out.addFlags(cmd, "overwrite FILE even if it does not contain this credential")
	if kind != bus.KindAdmin {
		cmd.Flags().StringVar(&expires, "expires", "", "expiry `TIME`: 14d from now, the end of 2026-12-31, or never (default: the same period as before)")
		cmd.Flags().BoolVar(&request.SameSecret, "same-secret", false, "keep the secret and change only the expiry")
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
		return l, usagef("invalid --expires %q: use a duration such as 14d, a date such as 2026-12-31, or never", s)
	}
	return events.Lifetime{Lasts: d.D().Milliseconds()}, nil
}

// describeExpiry returns a phrase that says when a credential expires.
func (a *app) describeExpiry(c *bus.Credential) string {
	if c.Expires.IsZero() {
		return "does not expire"
	}
	return "expires at " + a.formatTime(c.Expires)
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
		err = writePrivateFile(out.file, []byte(cred.Token+"\n"))
	case out.existing != nil:
		out.existing.Renew(cred)
		err = out.existing.Write(out.file)
	default:
		err = cred.Write(out.file)
	}
	if err != nil {
		return &failure{exitCode: exitFailed, code: "failed", message: fmt.Sprintf("created the credential of %s %s but cannot write it: %s", cred.Kind, cred.Name, err),
			hint: fmt.Sprintf("penstock auth %s renew %s --out FILE", cred.Kind, cred.Name)}
	}
	a.printNote("wrote the credential of %s %s to %s; it %s", cred.Kind, cred.Name, out.file, a.describeExpiry(cred))
	return nil
}

// checkNoOverwrite returns an error if path exists and force is not set. Call it
// before creating a secret, which would be lost if it could not be written.
func checkNoOverwrite(path string, force bool) error {
	if path == "" || force {
		return nil
	}
	if _, err := os.Lstat(path); !errors.Is(err, fs.ErrNotExist) {
		return usagef("--out %s: file already exists", path).withHint("use --force to overwrite it")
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
		a.printNote("no credentials found")
		return
	}
	t := table{header: []string{"KIND", "NAME", "POOL", "AGE", "EXPIRES", "LAST USED", "ROLES"}}
	for _, p := range list.Principals {
		ends, used, roles := "never", "never", "-"
		if !p.ExpiresAt.IsZero() {
			ends = a.formatRelativeTime(&p.ExpiresAt, "left")
		}
		if !p.LastUsedAt.IsZero() {
			used = render.Duration(a.now().Sub(p.LastUsedAt)) + " ago"
		}
		if held := list.Roles[p.Name]; len(held) > 0 && (p.Kind == bus.KindUser || p.Kind == bus.KindAdmin) {
			roles = strings.Join(held, ",")
		}
		t.addRow(p.Kind, p.Name, cmp.Or(p.Pool, "-"), render.Duration(a.now().Sub(p.CreatedAt)), ends, used, roles)
	}
	t.print(a.stdout, "")
}

func (a *app) authRevokeCommand(kind string) *cobra.Command {
	old := false
	cmd := &cobra.Command{
		Use:   "revoke NAME",
		Short: "Revoke a credential immediately",
		Example: fmt.Sprintf(`  penstock auth %s revoke NAME
  penstock auth %s revoke NAME --old        # only secrets replaced by a renewal`, kind, kind),
		RunE: func(cmd *cobra.Command, arg []string) error {
			return a.asAdmin(cmd, func() error {
				if old {
					if _, err := a.sendRequest(cmd.Context(), events.VerbAuthRenew, events.RenewPrincipal{Kind: kind, Name: arg[0], EndOld: true}, nil); err != nil {
						return err
					}
					a.printNote("revoked the old secrets of %s %s; only the newest secret is valid", kind, arg[0])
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
	cmd.Flags().BoolVar(&old, "old", false, "revoke only secrets that were replaced by a renewal")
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
			message: fmt.Sprintf("%s requires an administrator's credential, but you are %s %q", cmd.CommandPath(), cred.Kind, cred.Name)}).
			withHint("using credential %s (from %s)\nto use admin.json in the server's data directory: --data DIR", from.path, from.source)
	}
	return fn()
}
