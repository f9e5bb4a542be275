package main

import (
	"context"
	"fmt"
	"io"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) adminEpochCommand() *cobra.Command {
	var partition int
	var all, yes bool
	var reason string
	c := &cobra.Command{
		Use:   "new-epoch",
		Short: "Resume partitions after records were lost or changed",
		Long: `Runs are spread over 256 partitions. A partition stops if its records were lost
or changed, for example by a disk failure or a restore from an old backup,
because it might otherwise deploy with an approval that no longer exists. The
other partitions keep running.

Without --reason, the command lists the stopped partitions, the cause, and the
losses that the audit log shows. With --reason, a partition resumes with the
remaining data, after the audit log records the loss, the reason and your name.
Check the listed runs and their deployments first.`,
		Example: `  penstock admin new-epoch
  penstock admin new-epoch --partition 17 --reason "disk replaced; runs checked"
  penstock admin new-epoch --all --reason "restored from Monday's backup" --yes`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			one := cmd.Flags().Changed("partition")
			if reason != "" && one == all {
				return usagef("specify either --partition N or --all")
			}
			if one && (partition < 0 || partition >= events.Partitions) {
				return usagef("--partition must be between 0 and %d", events.Partitions-1)
			}
			var q events.NewEpoch
			if one {
				q.Partition = &partition
			}
			return a.runNewEpoch(cmd.Context(), q, reason, yes)
		},
	}
	f := c.Flags()
	f.IntVar(&partition, "partition", 0, "`NUMBER` of the partition")
	f.BoolVar(&all, "all", false, "all stopped partitions")
	f.StringVar(&reason, "reason", "", "`TEXT` for the audit log: why the partition can resume")
	f.BoolVar(&yes, "yes", false, "do not ask for confirmation")
	return c
}

// runNewEpoch lists the stopped partitions and, if reason is set, resumes them.
func (a *app) runNewEpoch(ctx context.Context, q events.NewEpoch, reason string, yes bool) error {
	ask := func(q events.NewEpoch) (list events.Epochs, err error) {
		_, err = a.sendRequestWithTimeout(ctx, max(a.timeout, verifyAllTimeout), events.VerbNewEpoch, q, &list)
		return list, err
	}
	stopped, err := ask(q)
	if err != nil {
		return err
	}
	if reason == "" || len(stopped.Epochs) == 0 {
		return printResult(a, stopped, func(events.Epochs) {
			if len(stopped.Epochs) == 0 {
				fmt.Fprintln(a.stdout, "no partitions are stopped")
				return
			}
			printEpochs(a.stdout, stopped)
			which := "--all"
			if q.Partition != nil {
				which = fmt.Sprint("--partition ", *q.Partition)
			}
			a.printNote("nothing was changed; to resume with the remaining data: penstock admin new-epoch %s --reason TEXT", which)
		})
	}
	if !yes {
		printEpochs(a.stderr, stopped)
		if err := a.confirm(ctx, "resume "+render.Count(len(stopped.Epochs), "partition")+" with the remaining data", "nothing was changed"); err != nil {
			return err
		}
	}
	var done events.Epochs
	for _, e := range stopped.Epochs {
		list, err := ask(events.NewEpoch{Partition: &e.Partition, Reason: reason, Confirm: true})
		if err != nil {
			return err
		}
		done.Epochs = append(done.Epochs, list.Epochs...)
	}
	return printResult(a, done, func(events.Epochs) { printEpochs(a.stdout, done) })
}

func printEpochs(w io.Writer, list events.Epochs) {
	var resumed []int
	var stopped []events.StoppedPartition // partitions with a stop reason but no further details
	for _, e := range list.Epochs {
		if e.Resumed {
			resumed = append(resumed, e.Partition)
		} else if len(e.Lost)+len(e.Problems) == 0 {
			stopped = append(stopped, events.StoppedPartition{Partition: e.Partition, Reason: e.Stopped})
		}
	}
	for _, line := range events.StoppedLines(stopped) {
		fmt.Fprintln(w, oneLine(line))
	}
	if len(resumed) > 0 {
		fmt.Fprintln(w, events.PartitionNames(resumed), "resumed")
	}
	for _, e := range list.Epochs {
		if len(e.Lost)+len(e.Problems) == 0 {
			continue
		}
		verb := "is"
		if e.Resumed {
			verb = "was"
		}
		cause := events.StoppedPartition{Partition: e.Partition, Reason: e.Stopped}.Cause()
		fmt.Fprintf(w, "partition %d %s stopped: %s\n", e.Partition, verb, oneLine(cause))
		for _, line := range e.Lost {
			fmt.Fprintf(w, "  lost   %s\n", oneLine(line))
		}
		for _, line := range e.Problems {
			fmt.Fprintf(w, "  found  %s\n", oneLine(line))
		}
	}
}
