package main

import (
	"fmt"

	"github.com/penstock-cd/penstock/events"
	"github.com/spf13/cobra"
)

func (a *app) adminClockCommand() *cobra.Command {
	var q events.AcceptClock
	accept := &cobra.Command{
		Use:   "accept",
		Short: "Confirm that the clocks are right and resume timers",
		Long: `If the clock of an engine jumps, or records are ahead of it, the engine holds
all timers: no approval expires, no wait ends, no schedule fires. It resumes by
itself when the clocks agree again.

If the clock is right as it is, this command tells all engines. Time continues
from the clock, or from the newest record if that is ahead, and overdue timers
fire at once. Run "date" on every machine first. The audit log keeps the reason
and your name.`,
		Example: `  penstock admin clock accept --reason "the clock was an hour behind since the repair; NTP has set it"`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if q.Reason == "" {
				return usagef("--reason is required: the audit log records why the clocks are right")
			}
			return fetchAndPrint(cmd.Context(), a, events.VerbClockAccept, q, a.printClocks)
		},
	}
	accept.Flags().StringVarP(&q.Reason, "reason", "m", "", "`TEXT` for the audit log: why the clocks are right")
	c := newParentCommand("clock", "Look after the clocks of the engines", accept)
	c.Long = `What is done when an engine does not know what time it is.`
	return c
}

func (a *app) printClocks(done events.ClockAccepted) {
	for _, e := range done.Engines {
		held := "no timers were held"
		if e.Held != "" {
			held = "timers go on; they were held: " + e.Held
		}
		fmt.Fprintf(a.stdout, "engine %s: %s\n", e.Instance, oneLine(held))
	}
}
