package main

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

func (a *app) statusCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "status",
		Short: "Show the status of the server and its workers",
		Example: `  penstock status
  penstock status -o json | jq '.workers[].kinds'`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			return fetchAndPrint(cmd.Context(), a, events.VerbServer, nil, a.printStatus)
		},
	}
}

func (a *app) printStatus(info events.ServerInfo) {
	printFields(a.stdout, "", "Not ready", info.NotReady, "Degraded", strings.Join(info.Degraded, "; "),
		"Server", joinWords(info.Instance, info.Version), "Started", a.formatRelativeTime(&info.StartedAt, "ago"),
		"NATS", info.NATS, "HTTP", info.HTTP, "Data", info.Data, "Owner", formatOwner(info),
		"Runs", fmt.Sprintf("%d (%d waiting for user action)", info.Runs, info.Waiting))
	if len(info.Untold) > 0 { // the server lists only the newest runs
		a.printUndelivered([]string{"Notifications were not delivered for recent runs, including " + render.And(info.Untold) + "; see penstock why " + info.Untold[0]})
	}
	if len(info.FlagDebts) > 0 {
		printFields(a.stdout, "", "Stale flags", strings.Join(info.FlagDebts, ", ")+" (same value for all users); see penstock flags")
	}
	if len(info.WithoutPermission) > 0 {
		printFields(a.stdout, "", "No permission", render.And(info.WithoutPermission)+" can read only /metrics; to read runs and events, they need a role with run.read in Roles")
	}
	if names := outdatedSupervisors(info.Workers); len(names) > 0 {
		printFields(a.stdout, "", "Outdated", "the supervisor of "+render.And(names)+"; to replace it, deploy or run penstock environments restart "+shellQuote(names[0]))
	}
	for _, c := range info.EndingCredentials {
		printFields(a.stdout, "", "Expires soon", fmt.Sprintf("%s %s, at %s: penstock auth %s renew %s", c.Kind, c.Name, a.formatRelativeTime(&c.ExpiresAt, "left"), c.Kind, shellQuote(c.Name)))
	}
	a.printEngines(info.Engines)
	a.printSources(info.Sources)
	if len(info.Workers) == 0 {
		a.printNote("no workers are connected, so no tasks can start\nhint: penstock worker")
		return
	}
	t := table{header: []string{"WORKER", "POOL", "KINDS", "BUSY", "HOST", "VERSION", "LAST SEEN"}}
	for _, w := range info.Workers {
		t.addRow(w.Worker, w.Pool, strings.Join(w.Kinds, ","), strconv.Itoa(w.Busy)+"/"+strconv.Itoa(w.Slots), w.Host, w.Version,
			render.Duration(a.now().Sub(w.SeenAt))+" ago")
	}
	fmt.Fprintln(a.stdout)
	t.print(a.stdout, "")
	for _, w := range info.Workers {
		if !w.Trusts(info.TaskKeys) {
			a.printNote("worker %s cannot accept tasks, because its credential has an outdated signing key; create a new one with penstock auth worker add", w.Worker)
		}
	}
}

// formatOwner describes the source that owns the installation.
func formatOwner(info events.ServerInfo) string {
	switch {
	case info.Owner == "" && info.Installation == "": // response from an older server
		return ""
	case info.Wide == 1:
		return "none; 1 permission is broader than its declared scope: penstock access --wide"
	case info.Wide > 1:
		return fmt.Sprintf("none; %d permissions are broader than their declared scope: penstock access --wide", info.Wide)
	case info.Owner == "":
		return "none; set one with penstock admin owner"
	case info.Owner == "apply":
		return "administrators and roles with full access only"
	case len(info.CoOwners) > 0:
		return info.Owner + "; " + render.And(info.CoOwners) + " may also apply any definition"
	}
	return info.Owner
}

// printEngines prints a table of engines if there are several or one has a problem.
func (a *app) printEngines(engines []events.EngineInfo) {
	t := table{header: []string{"ENGINE", "VERSION", "PARTITIONS", "DUTIES", "STATE"}}
	hasProblem := false
	for _, e := range engines {
		state := []string{}
		if e.Leaving {
			state = append(state, "leaving")
		}
		state = append(state, events.StoppedLines(e.Stopped)...)
		for _, p := range e.Differ {
			state = append(state, fmt.Sprintf("partition %d is running, but a decision replays to a different result: %s", p.Partition, p.Reason))
		}
		if e.Clock != "" {
			state = append(state, e.Clock)
		}
		for _, name := range e.Folders {
			state = append(state, "its copy of "+name+" differs from the active definitions")
		}
		hasProblem = hasProblem || len(state) > 0
		if len(state) == 0 {
			state = []string{"ok"}
		}
		t.addRow(e.Instance, e.Version, strconv.Itoa(e.Partitions), strings.Join(e.Singletons, ","), strings.Join(state, "; "))
	}
	if len(engines) < 2 && !hasProblem {
		return
	}
	fmt.Fprintln(a.stdout)
	t.print(a.stdout, "")
}

// printSources prints the status of each definition source.
func (a *app) printSources(sources []events.DefinitionSource) {
	if len(sources) == 0 {
		return
	}
	t := table{header: []string{"DEFINITION SOURCE", "COMMIT", "AUTHOR", "LAST READ", "STATE"}}
	for _, src := range sources {
		state := "ok"
		switch {
		case src.Error != "":
			state = joinWords("not read since", a.formatRelativeTime(src.Since, "ago")) + ": " + src.Error
		case src.Problems > 0:
			state = render.Count(src.Problems, "problem")
		}
		t.addRow(src.Source, shortCommit(src.Commit), src.Author, a.formatRelativeTime(src.ReadAt, "ago"), state)
	}
	fmt.Fprintln(a.stdout)
	t.print(a.stdout, "")
	for _, src := range sources {
		if src.Problem != "" {
			a.printNote("%s", oneLine(src.Problem))
		}
	}
}

// outdatedSupervisors returns the environments whose supervisor is older than a worker.
func outdatedSupervisors(workers []events.WorkerInfo) (names []string) {
	for _, w := range workers {
		for _, t := range w.Targets {
			if t.SupervisorOutdated {
				names = append(names, oneLine(t.Environment))
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}
