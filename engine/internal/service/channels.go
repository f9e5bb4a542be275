package service

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/slack"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// MessageWorkflow is the name of the internal workflow whose runs deliver a message
// that is not about one particular run. It never appears in the active definitions.
// Using a run lets such a message be sent, retried and explained like any other
// notification. Reading these runs requires permission to read every run.
const MessageWorkflow = "penstock-message"

const messageWorkflowJSON = `{"apiVersion": "penstock/v1", "kind": "Workflow", "metadata": {"name": "` + MessageWorkflow + `"},
 "spec": {"title": "${{ inputs.title }}", "inputs": {"title": {"type": "string"}}, "initial": "sent", "states": {"sent": {"final": "succeeded"}}}}`

// Post sends a message that is not about a run, and returns the ID of the run that
// carries it. Calls with the same key send the message once.
func (s *Service) Post(ctx context.Context, who Principal, key, title string, tell record.Tell) (run string, a events.Answer) {
	catalog, err := s.o.Definitions.Beside(ctx, MessageWorkflow, []byte(messageWorkflowJSON))
	if err != nil {
		return "", errorToAnswer(s.wrapStoreFull("nothing was sent", err))
	}
	start := record.Start{Run: record.Derive("message", who.Kind, who.Name, key, tell.Channel), Workflow: MessageWorkflow, Catalog: catalog, Inputs: record.Values{"title": title}}
	a = s.sendCommand(ctx, who, record.Run, start.Run, record.Input{ID: key, Kind: record.InStart, Start: &start})
	if errorUnlessApplied(a) == nil {
		a = s.Tell(ctx, start.Run, key, tell)
	}
	return start.Run, a
}

// Tell makes a run send a notification that its workflow does not define.
func (s *Service) Tell(ctx context.Context, run, key string, tell record.Tell) events.Answer {
	return s.o.Owner.Do(ctx, record.Run, run, record.Input{ID: "tell:" + key, Kind: record.InTell, By: "engine", Tell: &tell})
}

// lookupChannel returns the channel with the given name, or an error with
// suggestions.
func (s *Service) lookupChannel(name string) (*workflows.Channel, error) {
	all := s.o.Definitions.Current().Channels
	if ch := all[name]; ch != nil {
		return ch, nil
	}
	names := slices.Sorted(maps.Keys(all))
	switch near := workflows.Nearest(name, names); {
	case near != "":
		return nil, notFoundErrorf(events.MissingChannel, "channel %q not found; did you mean %s?", name, near)
	case len(names) == 0:
		return nil, notFoundErrorf(events.MissingChannel, "channel %q not found, and no channels are defined; add a document of kind Channel", name)
	}
	return nil, notFoundErrorf(events.MissingChannel, "channel %q not found; the channels are %s", name, strings.Join(names, ", "))
}

func (s *Service) testChannel(ctx context.Context, who Principal, req events.TestChannel) (*events.RunView, error) {
	if err := s.requirePermission(who, workflows.ActRunStart, workflows.RunOf(&workflows.Workflow{Metadata: workflows.Metadata{Name: MessageWorkflow}})); err != nil {
		return nil, err
	}
	ch, err := s.lookupChannel(req.Channel)
	if err != nil {
		return nil, err
	}
	if ch.Spec.Chat != nil && s.o.Connections != nil {
		if why := s.o.Connections.Missing(ch.Spec.Chat); why != "" {
			return nil, requestErrorf(events.CodeConflict, "channel %s cannot deliver messages: %s", req.Channel, why)
		}
	}
	title := "Test of channel " + req.Channel
	id, a := s.Post(ctx, who, req.ID, title, record.Tell{Channel: req.Channel, Once: true,
		Text: fmt.Sprintf("%s: %s sent this message to check delivery. No action is needed.", title, who.Name)})
	if err := errorUnlessApplied(a); err != nil {
		return nil, err
	}
	if ch.Spec.Chat != nil && s.o.Connections != nil {
		if err := s.awaitChatDelivery(ctx, ch.Spec.Chat.Through(), id); err != nil {
			return nil, err
		}
	}
	return s.runDetails(ctx, who, id, false)
}

// awaitChatDelivery waits until a run's message has been delivered to a chat
// service, or returns the reason that it was not delivered.
func (s *Service) awaitChatDelivery(ctx context.Context, connection, run string) error {
	ctx, cancel := context.WithTimeout(ctx, deliveryCheckTimeout)
	defer cancel()
	memory, refusal := connect.NewMemory(s.o.Mirrors, connection), ""
	for sent := false; refusal == ""; {
		if shown, err := memory.Get(ctx, run); err == nil {
			sent, refusal = slack.Outcome(shown.Memory)
		}
		if sent {
			return nil
		}
		if !repeat.Pause(ctx, 100*time.Millisecond) {
			refusal = cmp.Or(refusal, "no response yet; see penstock connect list for problems")
		}
	}
	return requestErrorf(events.CodeConflict, "the message was not delivered: %s", refusal)
}

func (s *Service) previewChannel(ctx context.Context, who Principal, req events.PreviewChannel) (*events.ChannelMessage, error) {
	if req.Run == "" {
		var err error
		if req.Run, err = s.newestRun(ctx, who); err != nil {
			return nil, err
		}
	}
	line, err := s.resolveReadableRun(ctx, who, req.Run)
	if err != nil {
		return nil, err
	}
	ch, err := s.lookupChannel(req.Channel)
	if err != nil {
		return nil, err
	}
	if templates := slices.Sorted(maps.Keys(ch.Spec.Templates)); req.Template != "" && !slices.Contains(templates, req.Template) {
		return nil, notFoundErrorf(events.MissingTemplate, "channel %s has no template %q; its templates: %s", req.Channel, req.Template, cmp.Or(strings.Join(templates, ", "), "none"))
	}
	st, _, d, err := s.loadRun(ctx, line.ID)
	if err != nil {
		return nil, err
	}
	m, problem := run.Message(d, st, s.o.Owner.Now(), req.Channel, req.Template)
	if problem != nil {
		m.Problem = problem.Error()
	}
	if scheme, _, ok := strings.Cut(ch.Spec.URL, "://"); ok {
		m.Service, _, _ = strings.Cut(scheme, "+")
	}
	if ch.Spec.Chat != nil {
		m.Service = connect.Slack
	}
	return &m, nil
}

// newestRun returns the newest run that a principal may read, excluding runs that
// only carry a message.
func (s *Service) newestRun(ctx context.Context, who Principal) (string, error) {
	list, err := s.listRuns(ctx, who, events.ListRuns{Limit: 100})
	if err != nil {
		return "", err
	}
	for _, run := range list.Runs {
		if run.Workflow != MessageWorkflow {
			return run.ID, nil
		}
	}
	return "", notFoundErrorf(events.MissingRun, "no run found to preview the message with; start a run first")
}
