package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"net"
	neturl "net/url"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine"
)

// defaultClusterMembers are the NATS users in the printed configuration if --member
// is not set. They match the examples.
var defaultClusterMembers = []string{"admin:admin", "user:marta", "user:li", "user:bot", "worker:worker", "publisher:ci"}

func (a *app) adminBootstrapCommand() *cobra.Command {
	o := engine.Options{}
	var members, routes []string
	var apply, dry bool
	var out string
	cmd := &cobra.Command{
		Use:   "bootstrap [config|accounts|streams]",
		Short: "Configure an external NATS server for Penstock",
		Long: `Prints what an external NATS server or cluster needs for Penstock. "config"
prints a nats-server configuration with the same accounts, users and permissions
as the embedded server. "accounts" prints them as a table, for a server in
operator mode, where nsc creates accounts. "streams" prints a script for the
nats command that creates all streams and buckets. The script is optional,
because the engine creates them when it first starts.

--out writes the configuration to a directory, along with passwords, the
engine's logins (engine.json) and a credential file for each member. To add
members later, run it again with --member and reload the server.

--dry-run connects as the engine does and compares the existing streams with the
required ones. --apply also creates the missing ones. Existing streams are never
changed.

In operator mode, every export is private and needs an activation for its
account. Every service import must share connection information, which is how
the engine identifies the caller.`,
		Example: `  penstock admin bootstrap --route nats://nats-1:6222 --route nats://nats-2:6222 --route nats://nats-3:6222 > nats.conf
  penstock admin bootstrap --member admin:ops --member worker:builder-1:builders --member publisher:git > nats.conf
  penstock admin bootstrap --out nats --member admin:ops --member worker:builder-1
  penstock admin bootstrap streams --replicas 3
  penstock admin bootstrap --dry-run --nats nats://nats-1:4222,nats://nats-2:4222,nats://nats-3:4222 --creds /etc/penstock/creds
  penstock admin bootstrap --apply --context engine`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			what := append(arg, "config")[0]
			if !slices.Contains([]string{"config", "accounts", "streams"}, what) {
				return usagef("%s: %q is not config, accounts or streams", cmd.CommandPath(), what)
			}
			if out != "" {
				if apply || dry || what != "config" || o.Creds != "" || o.Context != "" {
					return usagef("--out writes a server configuration and can be combined only with --member, --route and --nats (the address in the credentials)")
				}
				return a.writeClusterConfig(out, o.External, members, routes)
			}
			if apply || dry {
				return a.bootstrapStreams(cmd.Context(), o, apply && !dry)
			}
			for flag, value := range map[string]string{"--nats": o.External, "--creds": o.Creds, "--context": o.Context} {
				if value != "" {
					return usagef("%s requires --dry-run or --apply", flag)
				}
			}
			if !cmd.Flags().Changed("member") {
				members = defaultClusterMembers
			}
			return a.printClusterConfig(what, members, routes, o.Replicas)
		},
	}
	addExternalNATSFlags(cmd, &o)
	f := cmd.Flags()
	f.StringArrayVar(&members, "member", nil, "NATS user to configure, as `KIND:NAME` or worker:NAME:POOL; repeatable (default: the users in the examples)")
	f.StringArrayVar(&routes, "route", nil, "`URL` of a server in the cluster, as nats://HOST:6222; repeatable")
	f.StringVar(&out, "out", "", "`DIR` to write the configuration, passwords and credentials to")
	f.BoolVar(&apply, "apply", false, "create missing streams and buckets")
	f.BoolVar(&dry, "dry-run", false, "only list streams and buckets that are missing or differ")
	return cmd
}

// writeClusterConfig writes a NATS server configuration to dir, along with its
// users' passwords and credentials.
func (a *app) writeClusterConfig(dir, url string, members, routes []string) error {
	if url == "" {
		var hosts []string
		for _, r := range routes {
			if u, err := neturl.Parse(r); err == nil {
				hosts = append(hosts, "nats://"+net.JoinHostPort(u.Hostname(), "4222"))
			}
		}
		url = cmp.Or(strings.Join(hosts, ","), "nats://127.0.0.1:4222")
	}
	written, err := engine.WriteCluster(dir, url, members, routes)
	if err != nil {
		return usagef("%v", err)
	}
	return printResult(a, map[string]any{"files": written}, func(map[string]any) {
		for _, path := range written {
			fmt.Fprintln(a.stdout, path)
		}
		a.printNote("these files contain passwords; give each credential only to its owner\nto apply the change to a running server: nats-server --signal reload")
	})
}

func (a *app) printClusterConfig(what string, members, routes []string, replicas int) error {
	if replicas == 0 {
		if replicas = 1; len(routes) >= 3 {
			replicas = 3
		}
	}
	c, err := engine.ClusterFor(members, routes, replicas)
	if err != nil {
		return usagef("%v", err)
	}
	if a.output == "json" {
		return a.printJSON(c)
	}
	if what == "accounts" {
		a.printAccounts(c.Accounts)
		return nil
	}
	if what == "config" {
		_, err = io.WriteString(a.stdout, c.Config)
		return err
	}
	fmt.Fprint(a.stdout, `#!/bin/sh
# Creates Penstock's streams, buckets and consumers with the nats client, as
# the engine would. The client needs a context for each account: `+strings.Join(natsContextNames(c), ", ")+`.
set -eu
`)
	for _, s := range c.Streams {
		fmt.Fprintf(a.stdout, "\nnats --context %s stream add --config /dev/stdin <<'EOF'\n%s\nEOF\n", natsContextName(s.Account), s.Config)
	}
	for _, s := range c.Consumers {
		fmt.Fprintf(a.stdout, "\nnats --context %s consumer add PENSTOCK_TASKS --config /dev/stdin <<'EOF'\n%s\nEOF\n", natsContextName(s.Account), s.Config)
	}
	return nil
}

// printAccounts prints the exports, imports and users to create in each account.
func (a *app) printAccounts(list []engine.Account) {
	t := table{header: []string{"ACCOUNT", "", "", "SUBJECT", "DETAILS"}}
	for _, acc := range list {
		stores := "without JetStream"
		if acc.JetStream {
			stores = "with JetStream"
		}
		t.addRow(acc.Name, stores)
		for _, s := range acc.Exports {
			t.addRow("", "export", s.Kind, s.Subject, "for "+s.Account)
		}
		for _, s := range acc.Imports {
			from := "from " + s.Account
			if s.Kind == "service" {
				from += ", shares the connection"
			}
			t.addRow("", "import", s.Kind, s.Subject, from)
		}
		for _, u := range acc.Users {
			user := "user " + u.Name // shown in the user's first row only
			for _, s := range u.Publish {
				t.addRow("", user, "publish", s)
				user = ""
			}
			for _, s := range u.Subscribe {
				t.addRow("", user, "subscribe", s)
				user = ""
			}
			if user != "" {
				t.addRow("", user, "everything")
			}
		}
	}
	t.print(a.stdout, "")
}

// natsContextName returns the name of the nats context that the engine uses for an
// account.
func natsContextName(account string) string {
	word, _, _ := strings.Cut(strings.ToLower(account), "_")
	return strings.TrimSuffix("engine-"+word, "-engine")
}

func natsContextNames(c *engine.Cluster) []string {
	var list []string
	for _, s := range c.Streams {
		list = append(list, natsContextName(s.Account))
	}
	slices.Sort(list)
	return slices.Compact(list)
}

// bootstrapStreams compares the server's streams with the required ones and, if
// apply is set, creates the missing ones.
func (a *app) bootstrapStreams(ctx context.Context, o engine.Options, apply bool) error {
	if o.External == "" && o.Creds == "" && o.Context == "" {
		return usagef("no external NATS server specified; the embedded server needs no bootstrap").withHint("use --nats URL with --creds DIR, --context NAME or NATS_PASSWORD")
	}
	dir, err := os.MkdirTemp("", "penstock-bootstrap-") // the engine options require a data directory
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	o.Dir, o.Log = dir, newLogger(a.stderr, false)
	list, err := engine.Bootstrap(ctx, o, apply)
	if len(list) > 0 {
		if printErr := a.printStreamStates(list); printErr != nil {
			return printErr
		}
	}
	if err != nil {
		return err
	}
	different := slices.ContainsFunc(list, func(s engine.StreamState) bool { return s.State == "different" })
	if different {
		return (&failure{exitCode: exitFailed, code: "different", message: "some streams have incorrect settings; nothing was changed"}).
			withHint("fix them with nats stream edit, or delete them if they are empty")
	}
	if !apply && slices.ContainsFunc(list, func(s engine.StreamState) bool { return s.State == "missing" }) {
		a.printNote("use --apply to create the missing streams, or let the engine create them when it first starts")
	}
	return nil
}

func (a *app) printStreamStates(list []engine.StreamState) error {
	return printResult(a, map[string]any{"streams": list}, func(map[string]any) {
		t := table{header: []string{"ACCOUNT", "STREAM", "STATE"}}
		for _, s := range list {
			t.addRow(s.Account, s.Name, s.State)
			for _, d := range s.Differs {
				t.addRow("", "", "  "+d)
			}
		}
		t.print(a.stdout, "")
	})
}
