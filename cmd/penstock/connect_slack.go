package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) connectSlackCommand() *cobra.Command {
	req := events.SetConnection{Kind: "slack"}
	var webhook bool
	cmd := &cobra.Command{
		Use:   "slack",
		Short: "Connect Slack so that users can approve there",
		Long: `Without tokens, prints a Slack app manifest and setup instructions. With that
app's tokens, connects the workspace: runs are posted to channels, and users
respond with buttons and /penstock.

The server opens an outbound connection to Slack and needs no open port. If that
is not allowed, Slack can send requests to the server instead: --webhook prints
the manifest for that setup, and --signing-secret replaces --app-token.

--token, --app-token and --signing-secret take a FILE, or - for stdin; the
server stores the value encrypted. With env:NAME or file:PATH, the server reads
the value each time instead.`,
		Example: `  penstock connect slack
  penstock connect slack --token bot.txt --app-token app.txt
  penstock connect slack --token env:SLACK_BOT_TOKEN --app-token env:SLACK_APP_TOKEN`,
		RunE: func(cmd *cobra.Command, _ []string) (err error) {
			if req.Secrets, err = a.readConnectionSecrets(cmd, map[string]string{"token": "token", "app-token": "app", "signing-secret": "webhook"}); err != nil {
				return err
			}
			if len(req.Secrets) == 0 {
				return a.printSlackManifest(cmd, req.Name, webhook)
			}
			return a.asAdmin(cmd, func() error {
				return fetchAndPrint(cmd.Context(), a, events.VerbConnectionSet, req, func(set events.ConnectionSet) {
					fmt.Fprintf(a.stdout, "connected to workspace %s\n", oneLine(set.Workspace))
					a.printNote("next: type /invite @Penstock in a channel, then add a Channel definition for it:\n\n%s", exampleSlackChannel(set.Connection.Name))
				})
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&req.Name, "name", "", "`NAME` of the connection (default slack)")
	f.StringVar(&req.URL, "url", "", "`URL` of the API, if it is not https://slack.com/api")
	f.String("token", "", "bot token (xoxb-…): `FILE`, - for stdin, env:NAME or file:PATH on the server")
	f.String("app-token", "", "app-level token (xapp-…): `FILE`, -, env:NAME or file:PATH")
	f.String("signing-secret", "", "signing secret of the app: `FILE`, -, env:NAME or file:PATH")
	f.BoolVar(&webhook, "webhook", false, "print the manifest of an app that sends requests to the server")
	return cmd
}

// exampleSlackChannel returns a sample Channel definition for a Slack connection.
func exampleSlackChannel(connection string) string {
	return fmt.Sprintf(`apiVersion: penstock/v1
kind: Channel
metadata: {name: releases}
spec:
  chat: {connection: %s, to: C0123ABC} # the channel ID, at the bottom of the channel's details in Slack
`, connection)
}

// printSlackManifest prints the Slack app manifest and the setup steps.
func (a *app) printSlackManifest(cmd *cobra.Command, name string, webhook bool) error {
	address := ""
	if webhook {
		info, err := fetch[events.ServerInfo](cmd.Context(), a, events.VerbServer, nil)
		if err != nil {
			return err
		}
		if info.HTTP == "" {
			return (&failure{exitCode: exitFailed, code: events.CodeConflict, message: "the server cannot receive webhooks: it runs with --http none"}).withHint("run penstock connect slack without --webhook, which needs no open port")
		}
		address = strings.TrimSuffix(info.HTTP, "/") + "/v1/webhooks/" + cmp.Or(name, "slack")
	}
	fmt.Fprint(a.stdout, slackManifest(address))
	secret, flag := "Under Basic Information, App-Level Tokens, create a token (xapp-…) with the scope connections:write.", "--app-token app.txt"
	if webhook {
		secret, flag = "Under Basic Information, copy the signing secret.", "--signing-secret signing.txt"
	}
	a.printNote(`
1. Open https://api.slack.com/apps?new_app=1, choose "From a manifest", and paste the lines above.
2. Under Install App, copy the bot token (xoxb-…).
3. %s
4. penstock connect slack --token bot.txt %s`, secret, flag)
	return nil
}

// slackManifest returns the Slack app manifest. The app can only post in channels
// that it is invited to and respond to its slash command.
func slackManifest(address string) string {
	request, command := "", ""
	if address != "" {
		request, command = "\n    request_url: "+address, "\n      url: "+address
	}
	return fmt.Sprintf(`display_information:
  name: Penstock
  description: Posts deployment status and requests approvals
features:
  bot_user:
    display_name: Penstock
    always_online: true
  slash_commands:
    - command: /penstock
      description: Check runs, approve, roll back
      usage_hint: why | approve | runs | rollback | help
      should_escape: false%s
oauth_config:
  scopes:
    bot:
      - chat:write
      - commands
settings:
  interactivity:
    is_enabled: true%s
  org_deploy_enabled: false
  socket_mode_enabled: %t
  token_rotation_enabled: false
`, command, request, address == "")
}
