package main

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/spf13/cobra"
)

func (a *app) connectSlackCommand() *cobra.Command {
	req := events.SetConnection{Kind: "slack"}
	var webhook bool
	cmd := &cobra.Command{
		Use:   "slack",
		Short: "Let people approve in Slack",
		Long: `Without tokens it prints the manifest of a Slack app, and what to do with it. With
the tokens of that app it connects the workspace: runs are shown in channels, and
people answer with buttons and /penstock.

The server opens a connection to Slack and needs no open port. If it may not, Slack
can send requests to the server instead: --webhook prints the manifest for that, and
--signing-secret takes the place of --app-token.

--token, --app-token and --signing-secret take a FILE, or - for stdin. The server
keeps the value, encrypted. env:NAME and file:PATH are read by the server each time
instead.`,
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
					fmt.Fprintf(a.stdout, "connected to the workspace %s\n", oneLine(set.Workspace))
					a.printNote("next: type /invite @Penstock in a channel, and name the channel in a Channel document:\n\n%s", exampleSlackChannel(set.Connection.Name))
				})
			})
		},
	}
	f := cmd.Flags()
	f.StringVar(&req.Name, "name", "", "`NAME` of the connection (default slack)")
	f.StringVar(&req.URL, "url", "", "`URL` of the API, if it is not https://slack.com/api")
	f.String("token", "", "bot token (xoxb-…): `FILE`, - for stdin, env:NAME or file:PATH on the server")
	f.String("app-token", "", "app-level token (xapp-…), likewise: `FILE`, -, env:NAME or file:PATH")
	f.String("signing-secret", "", "signing secret of the app, likewise: `FILE`, -, env:NAME or file:PATH")
	f.BoolVar(&webhook, "webhook", false, "print the manifest of an app that sends requests to the server")
	return cmd
}

// exampleSlackChannel returns a sample Channel definition for a Slack connection.
func exampleSlackChannel(connection string) string {
	return fmt.Sprintf(`apiVersion: penstock/v1
kind: Channel
metadata: {name: releases}
spec:
  chat: {connection: %s, to: C0123ABC} # the id, at the end of the channel's details in Slack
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
			return (&failure{exitCode: exitFailed, code: events.CodeConflict, message: "this server takes no requests: it runs with --http none"}).withHint("penstock connect slack needs no open port")
		}
		address = strings.TrimSuffix(info.HTTP, "/") + "/v1/webhooks/" + cmp.Or(name, "slack")
	}
	fmt.Fprint(a.stdout, slackManifest(address))
	secret, flag := "Basic Information, App-Level Tokens, with the scope connections:write: the token xapp-…", "--app-token app.txt"
	if webhook {
		secret, flag = "Basic Information: the signing secret", "--signing-secret signing.txt"
	}
	a.printNote(`
1. Open https://api.slack.com/apps?new_app=1, choose "From a manifest", and paste the lines above.
2. Install App: the token xoxb-…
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
  description: Shows what is deployed, and asks who may approve it
features:
  bot_user:
    display_name: Penstock
    always_online: true
  slash_commands:
    - command: /penstock
      description: Ask about runs, approve, roll back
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
