package env

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// pageSize is the number of old deployments that are archived in each Page. The
// environment keeps at least that many recent deployments in its own state.
const pageSize = 16

// Page is the state of an aggregate that stores older deployments of an
// environment. It is written once.
type Page struct {
	record.HistoryPage
	Now int64 `json:"t"`
}

// PageID returns the ID of an environment's n-th page, counted from 1.
func PageID(environment string, n int) string { return fmt.Sprintf("%s/%d", environment, n) }

// Summary returns the parts of the state that are stored in the record header.
func (p *Page) Summary() record.Summary { return record.Summary{} }

func loadPage(state []byte) (*Page, error) {
	var p Page
	return &p, json.Unmarshal(state, &p)
}

func stepPage(prev *Page, in record.Input, now int64) Transition {
	switch {
	case in.Kind != record.InPageStore || !in.Complete():
		return Transition{Answer: invalidInput("a history page", in), State: prev}
	case prev != nil:
		return Transition{Answer: record.Answer{Status: events.StatusAlready}, State: prev}
	}
	return Transition{Record: true, Answer: record.Answer{Status: events.StatusApplied}, State: &Page{*in.Page, now}}
}

func invalidInput(aggregate string, in record.Input) record.Answer {
	return record.Answer{Status: events.StatusError, Code: events.CodeInvalid, Reason: fmt.Sprintf("%s does not accept the input %q", aggregate, in.Kind)}
}

// archiveDeployments moves the oldest deployments to a new page. Live ones and
// those that an undo would restore stay, because their status can still change.
func (e *Environment) archiveDeployments() {
	h := e.History
	if h == nil || len(h.Recent) < 2*pageSize {
		return
	}
	stays := func(d record.DeploymentEntry) bool {
		return h.HasLive(d.ID) || d.Seq > h.Count-pageSize ||
			slices.ContainsFunc(h.Recent, func(o record.DeploymentEntry) bool { return slices.Contains(o.Replaces, d.ID) && h.HasLive(o.ID) })
	}
	var page, kept []record.DeploymentEntry
	for _, d := range h.Recent {
		if stays(d) {
			kept = append(kept, d)
		} else {
			page = append(page, d)
		}
	}
	if len(page) < pageSize {
		return
	}
	h.Recent = kept
	h.Pages++
	e.Sent++
	e.Outbox = append(e.Outbox, record.Send{To: record.Page, ID: PageID(e.Name, h.Pages), Input: record.Input{
		ID: record.Derive("send", record.Environment, e.Name, e.Sent), Kind: record.InPageStore, By: "environment:" + e.Name, Page: &record.HistoryPage{Deployments: page}}})
}

// PendingPage returns the n-th page if it is still in the outbox, and otherwise nil.
func (e *Environment) PendingPage(n int) *record.HistoryPage {
	for _, m := range e.Outbox {
		if m.To == record.Page && m.ID == PageID(e.Name, n) {
			return m.Input.Page
		}
	}
	return nil
}
