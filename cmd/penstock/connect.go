package main

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// webhookConnectionKinds are the valid KIND arguments of penstock connect.
var webhookConnectionKinds = []string{"github", "gitlab", "gitea", "bitbucket", "webhook"}

func (a *app) connectCommand() *cobra.Command {
	var req events.SetConnection
	var noComments bool
	cmd := &cobra.Command{
		Use:   "connect KIND [REPOSITORY]",
		Short: "Connect a Git provider so that pushes and merges start runs",
		Long: `Connects a Git provider: github, gitlab, gitea (also Forgejo) or
bitbucket. Its pushes, merges, tags, releases, comments and finished CI runs
become events that can trigger runs. The webhook kind accepts events from any
service that signs them according to Standard Webhooks.

With a token, the server creates the webhook for REPOSITORY, checks that the
provider can reach it, and requests redelivery of missed events. Run the command
again to repair the webhook. Without a token, it prints the settings to enter at
the provider.

--token and --secret take a FILE, or - for stdin; the server stores the value
encrypted. With env:NAME or file:PATH, the server reads the value each time
instead.`,
		Example: `  penstock connect github acme/checkout
  penstock connect github acme/checkout --token env:GITHUB_TOKEN
  penstock connect gitlab acme/shop --url https://git.acme.example --token token.txt
  penstock connect webhook --name billing`,
		Args: func(cmd *cobra.Command, arg []string) error {
			if len(arg) == 0 {
				return usagef("%s requires KIND: %s, slack or cdevents", cmd.CommandPath(), strings.Join(webhookConnectionKinds, ", ")).withHint("%s --help", cmd.CommandPath())
			}
			return expectArgs("KIND", "[REPOSITORY]")(cmd, arg)
		},
		ValidArgsFunction: func(_ *cobra.Command, given []string, _ string) ([]string, cobra.ShellCompDirective) {
			if len(given) > 0 {
				return nil, cobra.ShellCompDirectiveNoFileComp
			}
			return webhookConnectionKinds, cobra.ShellCompDirectiveNoFileComp
		},
		RunE: func(cmd *cobra.Command, arg []string) (err error) {
			if req.Kind = arg[0]; !slices.Contains(webhookConnectionKinds, req.Kind) {
				return usagef("%s supports %s, slack and cdevents, not %q", cmd.CommandPath(), strings.Join(webhookConnectionKinds, ", "), oneLine(req.Kind)).withHint("%s --help", cmd.CommandPath())
			}
			if len(arg) > 1 {
				if req.Repository, err = parseRepositoryArg(arg[1]); err != nil {
					return err
				}
			}
			if req.Secrets, err = a.readConnectionSecrets(cmd, map[string]string{"token": "token", "secret": "webhook"}); err != nil {
				return err
			}
			if cmd.Flags().Changed("no-comments") {
				req.NoComments = &noComments
			}
			return a.asAdmin(cmd, func() error {
				var set events.ConnectionSet
				if _, err := a.sendRequest(cmd.Context(), events.VerbConnectionSet, req, &set); err != nil {
					return err
				}
				return a.printConnectResult(&set, req.Repository)
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&req.Name, "name", "", "`NAME` of the connection, used as the prefix of its event sources (default KIND)")
	f.StringVar(&req.URL, "url", "", "`URL` of a self-hosted Git provider, such as https://git.acme.example")
	f.String("token", "", "API token for the Git provider: `FILE`, - for stdin, env:NAME or file:PATH on the server")
	f.String("secret", "", "secret of an existing webhook: `FILE`, - for stdin, env:NAME or file:PATH on the server")
	f.BoolVar(&req.NewSecret, "new-secret", false, "generate a new secret; manually created webhooks must be updated")
	f.BoolVar(&noComments, "no-comments", false, "do not comment on merge requests")
	cmd.AddCommand(a.connectListCommand(), a.connectRemoveCommand(), a.connectSlackCommand(), a.connectCDEventsCommand())
	return cmd
}

// parseRepositoryArg returns OWNER/REPO, given either that or a repository URL.
func parseRepositoryArg(text string) (string, error) {
	name := strings.TrimSuffix(strings.Trim(text, "/"), ".git")
	if _, rest, address := strings.Cut(name, "://"); address {
		_, name, _ = strings.Cut(rest, "/")
	}
	if !strings.Contains(name, "/") || strings.ContainsAny(name, " ?#") {
		return "", usagef("invalid repository %q: use the form acme/checkout", oneLine(text))
	}
	return name, nil
}

// readConnectionSecrets reads the secrets specified by flags, which maps flag names
// to secret names. It passes env: and file: references through for the server to
// resolve.
func (a *app) readConnectionSecrets(cmd *cobra.Command, flags map[string]string) (map[string]string, error) {
	secrets := map[string]string{}
	for flag, name := range flags {
		from, _ := cmd.Flags().GetString(flag)
		switch _, err := os.Stat(from); {
		case from == "":
			continue
		case strings.HasPrefix(from, "env:") || strings.HasPrefix(from, "file:"):
			secrets[name] = from
			continue
		case from != "-" && errors.Is(err, fs.ErrNotExist): // the value may be the secret itself, so do not echo it
			return nil, usagef("--%s: file not found", flag).withHint("save the secret to a file, or set an environment variable on the server: --%s env:NAME", flag)
		}
		p, err := a.readFile(from)
		if err != nil {
			return nil, err
		}
		value := strings.TrimSpace(string(p))
		if value == "" {
			return nil, usagef("--%s %s: file is empty", flag, from)
		}
		secrets[name] = value
	}
	return secrets, nil
}

func (a *app) printConnectResult(set *events.ConnectionSet, repository string) error {
	var problem error
	if w := set.Webhook; w != nil && (!w.Made || !w.Reached && !w.Untold) {
		text := "cannot create the webhook for %s: %s"
		if w.Made {
			text = "the webhook for %s exists, but no events arrive: %s"
		}
		f := &failure{exitCode: exitFailed, code: "failed", message: fmt.Sprintf(text, oneLine(w.Repository), oneLine(w.Problem))}
		if problem = f; set.Warning != "" {
			problem = f.withHint("%s", set.Warning)
		} else if w.Made {
			problem = f.withHint("the Git provider must be able to reach %s; to use another address: penstock server --http-url", set.Connection.Address)
		}
	}
	if a.output == "json" {
		if err := a.printJSON(set); err != nil {
			return err
		}
		return problem
	}
	c := &set.Connection
	if w := set.Webhook; w != nil && w.Made && problem == nil {
		fmt.Fprintf(a.stdout, "%s now sends events to connection %s\n", oneLine(w.Repository), c.Name)
		if w.Untold {
			a.printNote("%s; to test it, push a commit and run: penstock events follow --type 'event.*' --all", oneLine(w.Problem))
		}
	}
	if len(set.Enter) > 0 {
		a.printWebhookSettings(set)
	}
	if problem == nil && set.Warning != "" {
		a.printNote("warning: %s", set.Warning)
	}
	if problem == nil && c.Kind != "webhook" {
		fmt.Fprintf(a.stdout, "\nTo start a run on each merge, add this to a workflow:\n\n%s", exampleMergeTrigger(cmp.Or(repository, "OWNER/REPO")))
	}
	return problem
}

// printWebhookSettings prints the settings for creating the webhook manually.
func (a *app) printWebhookSettings(set *events.ConnectionSet) {
	fmt.Fprintf(a.stdout, "Create a webhook%s:\n\n", prefixIfSet(" at ", oneLine(set.Page)))
	secret := cmp.Or(set.Secret, "the connection's existing secret; use --new-secret to generate a new one")
	pairs := []string{set.Enter[0].Field, set.Enter[0].Value, "Secret", secret}
	for _, e := range set.Enter[1:] {
		pairs = append(pairs, e.Field, e.Value)
	}
	printFields(a.stdout, "  ", pairs...)
	if set.Secret != "" {
		a.printNote("the secret is shown only once")
	}
}

// exampleMergeTrigger returns a sample workflow trigger for merges in repository.
func exampleMergeTrigger(repository string) string {
	return fmt.Sprintf(`  triggers:
    - {on: merge, repository: %q}
`, repository)
}

func (a *app) connectListCommand() *cobra.Command {
	return &cobra.Command{
		Use: "list", Short: "List connections and their problems", Example: "  penstock connect list",
		RunE: func(cmd *cobra.Command, _ []string) error {
			return a.asAdmin(cmd, func() error {
				return fetchAndPrint(cmd.Context(), a, events.VerbConnectionList, nil, a.printConnections)
			})
		},
	}
}

func (a *app) printConnections(list events.Connections) {
	if len(list.Connections) == 0 {
		a.printNote("no connections; run penstock connect to create one")
		return
	}
	t := table{header: []string{"NAME", "KIND", "RECEIVED", "REPOSITORIES"}}
	for _, c := range list.Connections {
		received := "never"
		switch {
		case c.Kind == "cdevents": // a CDEvents connection only sends events
			received = "-"
		case !c.ReceivedAt.IsZero():
			received = render.Duration(a.now().Sub(c.ReceivedAt)) + " ago"
		}
		t.addRow(c.Name, c.Kind, received, cmp.Or(strings.Join(c.Repositories, ", "), "-"))
	}
	t.print(a.stdout, "")
	for _, c := range list.Connections {
		for _, p := range c.Problems {
			since := ""
			if !p.Since.IsZero() {
				since = " (" + render.Duration(a.now().Sub(p.Since)) + " ago)"
			}
			fmt.Fprintf(a.stdout, "\n%s: %s%s: %s\n", c.Name, connectionProblemLabels[p.What], since, oneLine(p.Reason))
		}
	}
}

// connectionProblemLabels maps each kind of connection problem to its description.
var connectionProblemLabels = map[string]string{"receive": "some or all events are not received", "missed": "events may be missing", "show": "run status is not published"}

func (a *app) connectRemoveCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "remove NAME [REPOSITORY]",
		Short: "Remove a connection and its webhooks, or the webhook of one repository",
		Example: `  penstock connect remove github acme/checkout
  penstock connect remove github`,
		RunE: func(cmd *cobra.Command, arg []string) (err error) {
			req := events.RemoveConnection{Name: arg[0]}
			if len(arg) > 1 {
				if req.Repository, err = parseRepositoryArg(arg[1]); err != nil {
					return err
				}
			}
			return a.asAdmin(cmd, func() error {
				return fetchAndPrint(cmd.Context(), a, events.VerbConnectionRemove, req, func(removed events.ConnectionRemoved) {
					fmt.Fprintf(a.stdout, "%s disconnected\n", oneLine(cmp.Or(req.Repository, req.Name)))
					for _, text := range removed.Left {
						a.printNote("%s", oneLine(text))
					}
				})
			})
		},
	}
}

func (a *app) connectCDEventsCommand() *cobra.Command {
	req := events.SetConnection{Kind: "cdevents"}
	cmd := &cobra.Command{
		Use:   "cdevents",
		Short: "Send run events to a URL as CDEvents",
		Long: `Posts run events to --url as CDEvents in structured CloudEvents format. With
--secret, each event is signed according to Standard Webhooks. Failed deliveries
are retried for up to a week.`,
		Example: "  penstock connect cdevents --url https://events.acme.example/penstock --secret secret.txt",
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if req.Secrets, err = a.readConnectionSecrets(cmd, map[string]string{"secret": "webhook"}); err != nil {
				return err
			}
			return a.asAdmin(cmd, func() error {
				return fetchAndPrint(cmd.Context(), a, events.VerbConnectionSet, req, func(set events.ConnectionSet) {
					fmt.Fprintf(a.stdout, "run events are now sent to %s\n", oneLine(set.Connection.URL))
				})
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&req.Name, "name", "", "`NAME` of the connection (default cdevents)")
	f.StringVar(&req.URL, "url", "", "`URL` to send the events to")
	f.String("secret", "", "signing secret: `FILE`, - for stdin, env:NAME or file:PATH on the server")
	return cmd
}
