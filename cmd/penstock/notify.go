package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/notify"
	"github.com/spf13/cobra"
)

func (a *app) notifyCommand() *cobra.Command {
	c := newParentCommand("notify", "Try out the channels that notifications go to", a.notifyPreviewCommand(), a.notifyTestCommand())
	c.Long = `Shows what a channel gets, and whether it arrives.`
	return c
}

func completeChannels(ctx context.Context, a *app, _ []string) (names []string) {
	for _, doc := range completeDocuments(ctx, a, nil) {
		if name, ok := strings.CutPrefix(doc, "Channel/"); ok {
			names = append(names, name)
		}
	}
	return names
}

func (a *app) notifyPreviewCommand() *cobra.Command {
	var q events.PreviewChannel
	var as string
	cmd := &cobra.Command{
		Use:   "preview CHANNEL",
		Short: "Show a message as a channel would get it; nothing is sent",
		Long: `Shows what a channel would get about a run as it stands. Without --run it is the
newest run, and without --template the template that the workflow names for the
channel. If the address of the channel does not show which service it is, the
message is shown in the form of each. A connected Slack adds what is approved, and
buttons.`,
		Example: `  penstock notify preview releases
  penstock notify preview releases --run k3f9 --as teams`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if as != "" && !slices.Contains(notify.Services(), as) {
				return usagef("there is no form for %q", as).withHint("one of %s", strings.Join(notify.Services(), ", "))
			}
			q.Channel = arg[0]
			m, err := fetch[events.ChannelMessage](cmd.Context(), a, events.VerbChannelPreview, q)
			if err != nil {
				return err
			}
			return a.printChannelPreview(m, as)
		},
	}
	cmd.Flags().StringVar(&q.Run, "run", "", "`RUN` that the message is about (default: the newest)")
	cmd.Flags().StringVar(&q.Template, "template", "", "`NAME` of a template of the channel")
	cmd.Flags().StringVar(&as, "as", "", "show the form of one `SERVICE`: "+strings.Join(notify.Services(), ", "))
	_ = cmd.RegisterFlagCompletionFunc("as", cobra.FixedCompletions(notify.Services(), cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

func (a *app) printChannelPreview(m events.ChannelMessage, onlyService string) error {
	services := notify.Services()
	switch {
	case onlyService != "":
		services = []string{onlyService}
	case slices.Contains(services, m.Service):
		services = []string{m.Service}
	}
	forms := map[string]string{}
	for _, service := range services {
		text, err := notify.Preview(service, m.Title, m.Text, m.Markup)
		if err != nil {
			return err
		}
		forms[service] = text
	}
	return printResult(a, map[string]any{"message": m, "forms": forms}, func(map[string]any) {
		if m.Problem != "" {
			a.printNote("template %s gives no text, so the default text is sent: %s", oneLine(m.Template), stripControlChars(m.Problem))
		}
		for i, service := range services {
			if i > 0 {
				fmt.Fprintln(a.stdout)
			}
			fmt.Fprintf(a.stdout, "%s\n%s\n", service+":", stripControlChars(forms[service]))
		}
	})
}

func (a *app) notifyTestCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "test CHANNEL",
		Short: "Send a test message to a channel and wait for the result",
		Long: `Sends a message that says that it is a test, by a worker, as every notification.
It is tried once, whatever the quiet time or the digest of the channel. If it
fails, the command says why and exits with 1.`,
		Example: `  penstock notify test releases`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			run, err := fetch[events.RunView](cmd.Context(), a, events.VerbChannelTest, events.TestChannel{ID: newCommandID(), Channel: arg[0]})
			if err != nil {
				return err
			}
			text, err := a.awaitDelivery(cmd.Context(), run.ID)
			if err != nil {
				return err
			}
			return printResult(a, map[string]any{"run": run.ID, "channel": arg[0], "result": text}, func(map[string]any) { fmt.Fprintln(a.stdout, text) })
		},
	}
}

// testDeliveryTimeout is how long to wait for a test message. It exceeds the
// worker's one-minute timeout for the service.
const testDeliveryTimeout = 90 * time.Second

// awaitDelivery waits until a test run's message is sent and returns a description
// of the result.
func (a *app) awaitDelivery(ctx context.Context, run string) (string, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, max(a.timeout, testDeliveryTimeout), errRequestTimeout)
	defer cancel()
	q, taskStarted, notificationRecord := events.ReadEvents{Run: run, Whole: true, Wait: 5000}, false, int64(0)
	for {
		var page events.EventPage
		if _, err := a.sendRequest(ctx, events.VerbEvents, q, &page); err != nil && !errors.Is(context.Cause(ctx), errRequestTimeout) {
			return "", err
		}
		for i := range page.Events {
			h, err := events.DecodeHappening(&page.Events[i])
			if err != nil {
				return "", err
			}
			switch events.ShortType(page.Events[i].Type) {
			case "notification":
				notificationRecord = h.Record
			case "task.queued":
				notificationRecord = 0
			case "task.started":
				taskStarted = true
			case "task.finished":
				if h.Outcome == events.Succeeded {
					return fmt.Sprintf("sent through %v", h.Outputs["service"]), nil
				}
				return "", &failure{exitCode: exitFailed, code: h.Error.Code, message: stripControlChars(h.Error.Message)}
			}
		}
		q.After = page.Next
		switch {
		case notificationRecord > 0 && len(page.Events) == 0: // the channel has no url
			return "subscribers and connected chats have it; the channel has no url", nil
		case ctx.Err() != nil && taskStarted:
			return "", &failure{exitCode: exitTimeout, code: "timeout", message: "the worker has not finished yet"}
		case ctx.Err() != nil:
			return "", (&failure{exitCode: exitTimeout, code: "timeout", message: "no worker has sent the message"}).withHint("a worker of the kind notify must run: penstock worker --kinds notify")
		}
	}
}
