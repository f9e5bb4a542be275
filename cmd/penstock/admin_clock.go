package main

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
)

func (a *app) adminClockCommand() *cobra.Command {
	var q events.AcceptClock
	accept := &cobra.Command{
		Use:   "accept",
		Short: "Confirm that the clocks are correct and resume timers",
		Long: `If an engine's clock jumps, or records are dated ahead of it, the engine pauses
all timers: approvals do not expire, waits do not end and schedules do not fire.
Timers resume automatically when the clocks agree again.

If the current clock is correct, use this command to confirm it for all engines.
Time continues from the clock, or from the newest record if that is later, and
overdue timers fire immediately. Run "date" on every machine first. The audit
log records the reason and your name.`,
		Example: `  penstock admin clock accept --reason "the clock was an hour behind; NTP corrected it"`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if q.Reason == "" {
				return usagef("--reason is required: the audit log records why the clocks are correct")
			}
			return fetchAndPrint(cmd.Context(), a, events.VerbClockAccept, q, a.printClocks)
		},
	}
	accept.Flags().StringVarP(&q.Reason, "reason", "m", "", "`TEXT` for the audit log: why the clocks are correct")
	c := newParentCommand("clock", "Manage engine clocks", accept)
	c.Long = `Recovers from a clock jump or from clock skew between engines.`
	return c
}

func (a *app) printClocks(done events.ClockAccepted) {
	for _, e := range done.Engines {
		held := "no timers were paused"
		if e.Held != "" {
			held = "timers resumed; they were paused: " + e.Held
		}
		fmt.Fprintf(a.stdout, "engine %s: %s\n", e.Instance, oneLine(held))
	}
}
