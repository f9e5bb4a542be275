package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/notify"
)

func (a *app) notifyCommand() *cobra.Command {
	c := newParentCommand("notify", "Preview and test notification channels", a.notifyPreviewCommand(), a.notifyTestCommand())
	c.Long = `Previews the messages that a channel receives and tests their delivery.`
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
		Short: "Preview a channel's message without sending it",
		Long: `Shows the message that a channel would receive about a run in its current state.
The defaults are the newest run and the template that the workflow sets for the
channel. If the service cannot be inferred from the channel's URL, the message
is shown in every service's format. A Slack connection also adds the content to
approve and buttons.`,
		Example: `  penstock notify preview releases
  penstock notify preview releases --run k3f9 --as teams`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			if as != "" && !slices.Contains(notify.Services(), as) {
				return usagef("unknown service %q", as).withHint("valid services: %s", strings.Join(notify.Services(), ", "))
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
	cmd.Flags().StringVar(&q.Template, "template", "", "`NAME` of one of the channel's templates")
	cmd.Flags().StringVar(&as, "as", "", "show the format of one `SERVICE`: "+strings.Join(notify.Services(), ", "))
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
			a.printNote("template %s produces no text, so the default text is sent: %s", oneLine(m.Template), stripControlChars(m.Problem))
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
		Long: `Sends a test message through a worker, like any other notification. It is
attempted once and ignores the channel's quiet hours and digest settings. If
delivery fails, the command prints the reason and exits with 1.`,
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
			return "sent to subscribers and connected chats only; the channel has no url", nil
		case ctx.Err() != nil && taskStarted:
			return "", &failure{exitCode: exitTimeout, code: "timeout", message: "the worker has not finished yet"}
		case ctx.Err() != nil:
			return "", (&failure{exitCode: exitTimeout, code: "timeout", message: "no worker has sent the message"}).withHint("start a worker for notify tasks: penstock worker --kinds notify")
		}
	}
}
