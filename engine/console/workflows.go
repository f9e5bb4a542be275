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

// workflowRow is a workflow in the list.
type workflowRow struct {
	events.WorkflowView
	To []string // the environments that it deploys to
}

func workflowList(v *visit) page {
	list, defs := need[events.Workflows](v, events.VerbWorkflows, events.ListWorkflows{}), v.inForce()
	var rows []workflowRow
	for _, w := range list.Workflows {
		row := workflowRow{WorkflowView: w}
		if known := defs.Workflows[w.Name]; known != nil {
			for _, to := range defs.DeploysTo(known.Ordered()) {
				for _, environment := range to.Environments {
					row.To = append(row.To, defs.Called(environment))
				}
			}
		}
		row.To = slices.Compact(row.To) // each named artifact has its own placement
		rows = append(rows, row)
	}
	return page{Name: "workflows", Title: "Workflows", Tab: "/workflows", Command: "penstock definitions workflow", Body: rows}
}

// workflowBody is the page of a workflow.
type workflowBody struct {
	events.WorkflowView
	Drawing template.HTML
	States  []stateText
	Lines   []sourceLine
	Origin  workflows.Origin
	lastChange
	Runs []events.RunView

	Problems []workflows.Problem // tasks that no worker would take
}

// lastChange is how a workflow came to be as it is.
type lastChange struct {
	Last    *events.DefinitionVersion // since when it is, and by whom
	Meaning []events.Meaning          // where the visitor may read that
}

// stateText is a state as it is written.
type stateText struct {
	Name, Text string
	Line       int
	Page       string // on which it stands, where that is another one
}

// sourceLine is a line of a file.
type sourceLine struct {
	Number int
	Text   string
}

// someRuns are listed on the page of a workflow.
const someRuns = 8

func workflow(v *visit) page {
	name := v.PathValue("name")
	list, defs := need[events.Workflows](v, events.VerbWorkflows, events.ListWorkflows{Workflow: name}), v.inForce()
	w, doc := defs.Workflows[name], defs.document(workflows.KindWorkflow, name)
	if len(list.Workflows) == 0 || w == nil || doc == nil {
		return v.refuse(http.StatusNotFound, "there is no workflow %s", name)
	}
	b := workflowBody{WorkflowView: list.Workflows[0], Origin: doc.Origin, Lines: linesOf(doc), States: defs.statesOf(w, doc)}
	b.Drawing = template.HTML(graph.SVGIn(w, graph.Trace{}, graph.Frame{Embedded: true, Link: func(state string) string { return "#s-" + state }}))
	info := need[events.ServerInfo](v, events.VerbServer, nil)
	b.Problems = defs.unserved(&info, name)
	b.Runs = need[events.RunList](v, events.VerbList, events.ListRuns{Workflow: name, Limit: someRuns}).Runs
	b.lastChange, _ = known(defs, "change "+name, func() (lastChange, error) { return v.lastChange(name), v.refused })
	if b.Last == nil || b.Last.Since == nil { // the audit log does not have it yet
		defs.answers.Delete("change " + name)
	}
	return page{Name: "workflow", Title: name, Tab: "/workflows", Command: "penstock show " + name, Body: b}
}

func (v *visit) lastChange(name string) (b lastChange) {
	shown := need[events.ShownDefinition](v, events.VerbShowDefinition, events.ShowDefinition{Kind: workflows.KindWorkflow, Name: name})
	if len(shown.Versions) == 0 {
		return b
	}
	b.Last = &shown.Versions[len(shown.Versions)-1]
	if b.Last.Since == nil {
		return b
	}
	log, err := ask[events.DefinitionLog](v, events.VerbAuditDefinitions, events.ReadDefinitionLog{Kind: workflows.KindWorkflow, Name: name,
		From: *b.Last.Since, To: b.Last.Since.Add(time.Millisecond)})
	if err != nil {
		return b // it is for those who may read all runs
	}
	own := workflows.KindWorkflow + " " + name
	for _, c := range log.Changes {
		for _, m := range c.Meaning { // of all that was changed at once
			if strings.HasPrefix(m.Text, own+":") || strings.HasPrefix(m.Text, own+",") {
				b.Meaning = append(b.Meaning, m)
			}
		}
	}
	return b
}

// linesOf gives the lines of a document, with their numbers in its file.
func linesOf(doc *parse.Document) (lines []sourceLine) {
	first := cmp.Or(doc.Origin.Pos.Line, 1)
	for i, text := range strings.Split(strings.TrimRight(string(doc.Source), "\n"), "\n") {
		lines = append(lines, sourceLine{first + i, strings.TrimRight(text, "\r")})
	}
	return lines
}

// statesOf cuts the states out of the text of a workflow, and of the templates that
// it extends.
func (f *inForce) statesOf(w *workflows.Workflow, doc *parse.Document) (states []stateText) {
	docs, pages := []*parse.Document{doc}, []string{""}
	templates, _ := f.Extended(w)
	for _, name := range templates {
		docs = append(docs, f.document(workflows.KindWorkflowTemplate, name))
		pages = append(pages, "/definitions/"+workflows.KindWorkflowTemplate+"/"+name)
	}
	for _, s := range w.Ordered() {
		at := w.Origin.Place("spec.states." + s.Name)
		for i, doc := range docs {
			lines := linesOf(doc)
			if from := at.Line - lines[0].Number; doc.Origin.Pos.File == at.File && from >= 0 && from < len(lines) {
				states = append(states, stateText{s.Name, block(lines[from:]), at.Line, pages[i]})
				break
			}
		}
	}
	return states
}

// block is the text of the first of some lines and of those that belong to it,
// which are indented further.
func block(lines []sourceLine) string {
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
