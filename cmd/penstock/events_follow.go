package main

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/cdevents"
	"github.com/spf13/cobra"
)

func (a *app) eventsCommand() *cobra.Command {
	c := group("events", "Publish and follow events", a.publishCommand(), a.followCommand())
	c.Aliases = []string{"event"}
	return c
}

func (a *app) followCommand() *cobra.Command {
	var o bus.FollowOptions
	var all, cd bool
	cmd := &cobra.Command{
		Use:   "follow",
		Short: "Follow events, one line each",
		Long: `Prints new events, one line each, until it is stopped. No event is lost if the
connection breaks. With -o json each line is a CloudEvent in structured JSON.

--type accepts full or short types (run.finished); a final * matches any rest
(approval.*). --all starts with the oldest stored event, and with --run at the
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
	f.BoolVar(&cd, "cdevents", false, "print CDEvents, each as JSON, of those that have a meaning there")
	_ = cmd.RegisterFlagCompletionFunc("type", cobra.FixedCompletions(shortTypes(), cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

func shortTypes() []string {
	var out []string
	for _, t := range events.Types() {
		out = append(out, events.ShortType(t))
	}
	return out
}

// printCDEvents prints what an event is in CDEvents, if it is of the types.
func (a *app) printCDEvents(e *events.Event, site string, types []string) error {
	for _, one := range cdevents.From(e, site) {
		if !events.MatchTypes(types, one.Type) {
			continue
		}
		if err := a.printLine(&one); err != nil {
			return err
		}
	}
	return nil
}

func (a *app) followEvents(ctx context.Context, o bus.FollowOptions, all bool, print func(*events.Event) error) error {
	if err := a.connect(ctx); err != nil {
		return err
	}
	if o.Run != "" { // the whole id of an abbreviated one
		run, err := fetch[events.RunView](ctx, a, events.VerbGet, events.GetRun{Run: o.Run})
		if err != nil {
			return err
		}
		o.Run = run.ID
	}
	ctx, cancel := a.follow(ctx)
	defer cancel()
	ctx, end := context.WithCancelCause(ctx)
	defer end(nil)
	go a.endLockedOut(ctx, end)
	printed := map[string]bool{}
	for all && o.After == 0 {
		var err error
		if o.After, err = a.printKept(ctx, o, printed, print); err == nil && o.After == 0 {
			// Nothing is stored yet. To Follow, 0 means from now on, which would miss what comes just now.
			_, err = a.ask(ctx, events.VerbEvents, events.ReadEvents{Limit: 1, Wait: 2000}, nil)
		}
		if err != nil {
			return a.followEnd(ctx, err)
		}
	}
	return a.followEnd(ctx, a.conn.Follow(ctx, o, func(_ context.Context, e *events.Event) error {
		if printed[e.ID] {
			return nil
		}
		return print(e)
	}))
}

// endLockedOut ends what follows when the server does not accept the credential
// any more: nothing would come for ever.
func (a *app) endLockedOut(ctx context.Context, end context.CancelCauseFunc) {
	every := time.NewTicker(time.Second)
	defer every.Stop()
	for {
		select {
		case <-every.C:
			if err := a.conn.LockedOut(); err != nil {
				end(asFailure(ctx, err))
			}
		case <-ctx.Done():
			return
		}
	}
}

// followEnd gives the reason why a context of follow ended.
func (a *app) followEnd(ctx context.Context, err error) error {
	if f, ok := errors.AsType[*failure](context.Cause(ctx)); ok {
		return f
	}
	return err
}

// printKept prints the events that are kept and gives the cursor to follow
// from. Those of one run come from its record, and may come again behind that
// cursor: printed has their ids.
func (a *app) printKept(ctx context.Context, o bus.FollowOptions, printed map[string]bool, print func(*events.Event) error) (uint64, error) {
	q := events.ReadEvents{Run: o.Run, Types: o.Types, Whole: o.Run != ""}
	var now events.EventPage
	if q.Whole {
		if _, err := a.ask(ctx, events.VerbEvents, events.ReadEvents{End: true}, &now); err != nil {
			return 0, err
		}
	}
	for {
		var page events.EventPage
		if _, err := a.ask(ctx, events.VerbEvents, q, &page); err != nil {
			return 0, err
		}
		for i := range page.Events {
			e := &page.Events[i]
			if !fits(o, e) || printed[e.ID] {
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

// fits reports whether an event is of the workflow and environment that are
// asked for; type and run the engine has looked at.
func fits(o bus.FollowOptions, e *events.Event) bool {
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
