package console

import (
	"bytes"
	"cmp"
	"html/template"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/graph"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// workflowRow is a row in the list of workflows.
type workflowRow struct {
	events.WorkflowView
	To   []string // the environments that it deploys to
	More int      // number of environments that To omits
}

const maxListedEnvironments = 10

// workflowsBody is the data for one page of the list of workflows.
type workflowsBody struct {
	Rows  []workflowRow
	Pager listPager
}

func workflowSearchText(w events.WorkflowView) string { return w.Name + " " + w.Description }

func workflowsPage(v *userRequest) page {
	list, defs := queryRequired[events.Workflows](v, events.VerbWorkflows, events.ListWorkflows{}), v.loadDefinitions()
	var b workflowsBody
	list.Workflows, b.Pager = paginate(v, list.Workflows, rowsPerPage, workflowSearchText)
	for _, w := range list.Workflows {
		row := workflowRow{WorkflowView: w}
		if known := defs.Workflows[w.Name]; known != nil {
			for _, to := range defs.DeploysTo(known.Ordered()) {
				for _, environment := range to.Environments {
					row.To = append(row.To, defs.Called(environment))
				}
			}
		}
		row.To = slices.Compact(row.To) // an environment is listed once for each named artifact
		if len(row.To) > maxListedEnvironments {
			row.To, row.More = row.To[:maxListedEnvironments], len(row.To)-maxListedEnvironments
		}
		b.Rows = append(b.Rows, row)
	}
	return page{Name: "workflows", Title: "Workflows", Tab: "/workflows", Command: "penstock definitions workflow", Body: b}
}

// workflowBody is the data for a workflow's page.
type workflowBody struct {
	events.WorkflowView
	Drawing template.HTML
	States  []stateSource
	Lines   []sourceLine
	Origin  workflows.Origin
	workflowChange
	Runs []events.RunView

	Problems []workflows.Problem // tasks that no connected worker can run
}

// workflowChange describes the most recent change to a workflow's definition.
type workflowChange struct {
	Last    *events.DefinitionVersion // when the current version was applied, and by whom
	Meaning []events.Meaning          // the effects of the change, if the user can read them
}

// stateSource is the YAML source of one state.
type stateSource struct {
	Name, Text string
	Line       int
	Page       string // URL of the template that defines the state; empty if the workflow does
}

// sourceLine is a numbered line of a definition file.
type sourceLine struct {
	Number int
	Text   string
}

// maxWorkflowRuns is the number of recent runs listed on a workflow's page.
const maxWorkflowRuns = 8

func workflowPage(v *userRequest) page {
	name := v.PathValue("name")
	list, defs := queryRequired[events.Workflows](v, events.VerbWorkflows, events.ListWorkflows{Workflow: name}), v.loadDefinitions()
	w, doc := defs.Workflows[name], defs.findDocument(workflows.KindWorkflow, name)
	if len(list.Workflows) == 0 || w == nil || doc == nil {
		return v.abortPage(http.StatusNotFound, "workflow %s not found", name)
	}
	b := workflowBody{WorkflowView: list.Workflows[0], Origin: doc.Origin, Lines: sourceLines(doc), States: defs.stateSources(w, doc)}
	b.Drawing = template.HTML(graph.SVGIn(w, graph.Trace{}, graph.Frame{Embedded: true, Link: func(state string) string { return "#s-" + state }}))
	info := queryRequired[events.ServerInfo](v, events.VerbServer, nil)
	b.Problems = defs.findUnservedTasks(&info, name)
	b.Runs = queryRequired[events.RunList](v, events.VerbList, events.ListRuns{Workflow: name, Limit: maxWorkflowRuns}).Runs
	b.workflowChange, _ = cachedQuery(defs, "change "+name, func() (workflowChange, error) { return v.loadLastChange(name), v.pageErr })
	if b.Last == nil || b.Last.Since == nil { // the change is not in the audit log yet, so do not cache the result
		defs.queryCache.Delete("change " + name)
	}
	return page{Name: "workflow", Title: name, Tab: "/workflows", Command: "penstock show " + name, Body: b}
}

func (v *userRequest) loadLastChange(name string) (b workflowChange) {
	shown := queryRequired[events.ShownDefinition](v, events.VerbShowDefinition, events.ShowDefinition{Kind: workflows.KindWorkflow, Name: name})
	if len(shown.Versions) == 0 {
		return b
	}
	b.Last = &shown.Versions[len(shown.Versions)-1]
	if b.Last.Since == nil {
		return b
	}
	log, err := queryService[events.DefinitionLog](v, events.VerbAuditDefinitions, events.ReadDefinitionLog{Kind: workflows.KindWorkflow, Name: name,
		From: *b.Last.Since, To: b.Last.Since.Add(time.Millisecond)})
	if err != nil {
		return b // the audit log requires permission to read all runs
	}
	for _, c := range log.Changes {
		for _, m := range c.Meaning { // a change can cover several definitions
			if m.Kind == workflows.KindWorkflow && m.Name == name {
				b.Meaning = append(b.Meaning, m)
			}
		}
	}
	return b
}

// sourceLines returns the lines of a document, numbered as in its file.
func sourceLines(doc *parse.Document) (lines []sourceLine) {
	first := cmp.Or(doc.Origin.Pos.Line, 1)
	for i, text := range strings.Split(strings.TrimRight(string(doc.Source), "\n"), "\n") {
		lines = append(lines, sourceLine{first + i, strings.TrimRight(text, "\r")})
	}
	return lines
}

// stateSources extracts the source of each state from a workflow and the templates
// that it extends.
func (f *activeDefinitions) stateSources(w *workflows.Workflow, doc *parse.Document) (states []stateSource) {
	docs, pages := []*parse.Document{doc}, []string{""}
	templates, _ := f.Extended(w)
	for _, name := range templates {
		docs = append(docs, f.findDocument(workflows.KindWorkflowTemplate, name))
		pages = append(pages, "/definitions/"+workflows.KindWorkflowTemplate+"/"+name)
	}
	for _, s := range w.Ordered() {
		at := w.Origin.Place("spec.states." + s.Name)
		for i, doc := range docs {
			lines := sourceLines(doc)
			if from := at.Line - lines[0].Number; doc.Origin.Pos.File == at.File && from >= 0 && from < len(lines) {
				states = append(states, stateSource{s.Name, indentedBlock(lines[from:]), at.Line, pages[i]})
				break
			}
		}
	}
	return states
}

// indentedBlock returns the first line and the more deeply indented lines that
// follow it, with the first line's indentation removed.
func indentedBlock(lines []sourceLine) string {
	indent := func(s string) int { return len(s) - len(strings.TrimLeft(s, " ")) }
	own := indent(lines[0].Text)
	var b bytes.Buffer
	for i, l := range lines {
		if i > 0 && strings.TrimSpace(l.Text) != "" && indent(l.Text) <= own {
			break
		}
		b.WriteString(l.Text[min(own, indent(l.Text)):] + "\n")
	}
	return strings.TrimRight(b.String(), "\n")
}
