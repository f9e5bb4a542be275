package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/cdevents"
)

func (a *app) eventsCommand() *cobra.Command {
	c := newParentCommand("events", "Publish, follow and inspect events", a.publishCommand(), a.followCommand(), a.eventsListCommand(), a.eventsShowCommand())
	c.Aliases = []string{"event"}
	return c
}

func (a *app) followCommand() *cobra.Command {
	var o bus.FollowOptions
	var all, cd bool
	cmd := &cobra.Command{
		Use:   "follow",
		Short: "Follow events, one line each",
		Long: `Prints new events, one per line, until interrupted. No events are lost if the
connection drops. With -o json, each line is a CloudEvent in structured JSON.

--type accepts full or short types (run.finished); a trailing * is a wildcard
(approval.*). --all starts from the oldest stored event or, with --run, from the
start of that run.`,
		Example: `  penstock events follow
  penstock events follow --type 'approval.*' --type run.finished
  penstock events follow --run k3f9 -o json | jq .data`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if all && o.After > 0 {
				return usagef("use either --all or --after")
			}
			print := func(e *events.Event) error { return a.printEvent(e, true) }
			if cd {
				types := o.Types
				o.Types, print = nil, func(e *events.Event) error { return a.printCDEvents(e, a.cred.HTTP, types) }
			}
			return a.followEvents(cmd.Context(), o, all, print)
		},
	}
	f := cmd.Flags()
	f.StringArrayVar(&o.Types, "type", nil, "only events of this `TYPE`; repeatable")
	f.StringVar(&o.Run, "run", "", "only events of this `RUN`")
	f.StringVar(&o.Workflow, "workflow", "", "only events of runs of this `WORKFLOW`")
	f.StringVar(&o.Environment, "environment", "", "only events of this `ENVIRONMENT`")
	f.Uint64Var(&o.After, "after", 0, "start after this `CURSOR`")
	f.BoolVar(&all, "all", false, "start with the oldest stored event")
	f.BoolVar(&cd, "cdevents", false, "print events that have a CDEvents equivalent as CDEvents JSON")
	_ = cmd.RegisterFlagCompletionFunc("type", cobra.FixedCompletions(shortEventTypes(), cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

func shortEventTypes() []string {
	var out []string
	for _, t := range events.Types() {
		out = append(out, events.ShortType(t))
	}
	return out
}

// printCDEvents prints the CDEvents equivalents of e that match types.
func (a *app) printCDEvents(e *events.Event, site string, types []string) error {
	for _, one := range cdevents.From(e, site) {
		if !events.MatchTypes(types, one.Type) {
			continue
		}
		if err := a.printJSONLine(&one); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) followEvents(ctx context.Context, o bus.FollowOptions, all bool, print func(*events.Event) error) error {
	if err := a.connect(ctx); err != nil {
		return err
	}
	if o.Run != "" { // resolve a run ID prefix
		run, err := fetch[events.RunView](ctx, a, events.VerbGet, events.GetRun{Run: o.Run})
		if err != nil {
			return err
		}
		o.Run = run.ID
	}
	ctx, cancel := a.withFollowTimeout(ctx)
	defer cancel()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	go a.cancelWhenLockedOut(ctx, end)
	printed := map[string]bool{}
	for all && o.After == 0 {
		var err error
		if o.After, err = a.printStoredEvents(ctx, o, printed, print); err == nil && o.After == 0 {
			// No events are stored yet. Follow treats cursor 0 as "from now on" and could miss
			// the first event, so wait for that event here.
			_, err = a.sendRequest(ctx, events.VerbEvents, events.ReadEvents{Limit: 1, Wait: 2000}, nil)
		}
		if err != nil {
			return a.followError(ctx, err)
		}
	}
	return a.followError(ctx, a.conn.Follow(ctx, o, func(_ context.Context, e *events.Event) error {
		if printed[e.ID] {
			return nil
		}
		return print(e)
	}))
}

// cancelWhenLockedOut cancels the context when the server stops accepting the
// credential. Otherwise the command would wait for events forever.
func (a *app) cancelWhenLockedOut(ctx context.Context, cancel context.CancelCauseFunc) {
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-ticker.C:
			if err := a.conn.LockedOut(); err != nil {
				cancel(asFailure(ctx, err))
			}
		case <-ctx.Done():
			return
		}
	}
}

// followError returns the failure that canceled ctx, if any, and err otherwise.
func (a *app) followError(ctx context.Context, err error) error {
	if f, ok := errors.AsType[*failure](context.Cause(ctx)); ok {
		return f
	}
	return err
}

// printStoredEvents prints the stored events and returns the cursor to follow from.
// The events of a single run are read from its records and may appear again after
// that cursor, so their IDs are added to printed to suppress the duplicates.
func (a *app) printStoredEvents(ctx context.Context, o bus.FollowOptions, printed map[string]bool, print func(*events.Event) error) (uint64, error) {
	q := events.ReadEvents{Run: o.Run, Types: o.Types, Whole: o.Run != ""}
	var now events.EventPage
	if q.Whole {
		if _, err := a.sendRequest(ctx, events.VerbEvents, events.ReadEvents{End: true}, &now); err != nil {
			return 0, err
		}
	}
	for {
		var page events.EventPage
		if _, err := a.sendRequest(ctx, events.VerbEvents, q, &page); err != nil {
			return 0, err
		}
		for i := range page.Events {
			e := &page.Events[i]
			if !matchesFollowFilter(o, e) || printed[e.ID] {
				continue
			}
			if err := print(e); err != nil {
				return 0, err
			}
			if q.Whole {
				printed[e.ID] = true
			}
		}
		if page.Next <= q.After {
			return cmp.Or(now.Next, q.After), nil
		}
		q.After = page.Next
	}
}

// matchesFollowFilter reports whether e matches the workflow and environment
// filters. The engine has already filtered by type and run.
func matchesFollowFilter(o bus.FollowOptions, e *events.Event) bool {
	if o.Workflow == "" && o.Environment == "" {
		return true
	}
	h, err := events.DecodeHappening(e)
	if err != nil || !strings.HasPrefix(e.Type, events.TypePrefix) {
		return false
	}
	return (o.Workflow == "" || h.Workflow == o.Workflow) &&
		(o.Environment == "" || h.Environment == o.Environment || slices.Contains(h.Environments, o.Environment))
}
