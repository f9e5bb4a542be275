package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/graph"
)

// graphRenderers maps each --format value to its renderer.
var graphRenderers = map[string]func(*workflows.Workflow, graph.Trace) string{"mermaid": graph.Mermaid, "dot": graph.DOT, "svg": graph.SVG}

// graphOutput is the JSON output of penstock graph.
type graphOutput struct {
	Workflow string `json:"workflow"`
	Format   string `json:"format"`
	Run      string `json:"run,omitempty"`
	Text     string `json:"text"`
}

func (a *app) graphCommand() *cobra.Command {
	var format, run, name string
	cmd := &cobra.Command{
		Use:   "graph [WORKFLOW|FILE|DIR|-]",
		Short: "Draw a workflow as Mermaid, DOT or SVG",
		Long: `Draws a workflow with its states, transitions and outcomes. A file needs no
server and may contain errors. A name refers to an active workflow. --run
highlights a run's path and current state, using that run's definition.

Many Git providers and wikis render Mermaid in a code block marked mermaid. SVG
is a standalone image that works on light and dark pages.`,
		Example: `  penstock graph release.yaml
  penstock graph release --format svg > release.svg
  penstock graph --run k3f9 --format svg > k3f9.svg
  penstock graph release.yaml --format dot | dot -Tpng > release.png`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			draw := graphRenderers[format]
			if draw == nil {
				return usagef("invalid --format %q: use mermaid, dot or svg", format)
			}
			if len(arg) == 0 && run == "" {
				return usagef("penstock graph requires WORKFLOW, FILE, DIR, - or --run RUN").withHint("%s", cmd.UseLine())
			}
			w, trace, err := a.loadGraphInput(cmd.Context(), strings.Join(arg, ""), run, name)
			if err != nil {
				return err
			}
			text := draw(w, trace)
			return printResult(a, graphOutput{Workflow: w.Metadata.Name, Format: format, Run: trace.Run, Text: text}, func(graphOutput) { fmt.Fprint(a.stdout, text) })
		},
	}
	cmd.Flags().StringVar(&format, "format", "mermaid", "`FORMAT`: mermaid, dot or svg")
	cmd.Flags().StringVar(&run, "run", "", "highlight the path of this `RUN`")
	cmd.Flags().StringVar(&name, "name", "", "`NAME` of the workflow, if a file has several")
	_ = cmd.RegisterFlagCompletionFunc("format", cobra.FixedCompletions([]string{"mermaid", "dot", "svg"}, cobra.ShellCompDirectiveNoFileComp))
	return cmd
}

// loadGraphInput returns the workflow to draw and, if run is set, that run's trace.
func (a *app) loadGraphInput(ctx context.Context, arg, run, name string) (w *workflows.Workflow, t graph.Trace, err error) {
	if run == "" {
		w, _, err = a.loadWorkflow(ctx, arg, name)
		return w, t, err
	}
	view, err := fetch[events.RunView](ctx, a, events.VerbGet, events.GetRun{Run: run})
	switch {
	case err != nil:
	case arg != "" && isFileArg(arg):
		w, _, err = a.loadWorkflow(ctx, arg, name)
	case arg != "" && arg != view.Workflow:
		err = usagef("run %s belongs to workflow %s, not %s", view.ID, view.Workflow, arg)
	default:
		w, err = a.fetchPinnedWorkflow(ctx, view)
	}
	return w, graph.TraceOf(view, time.Now()), err
}
