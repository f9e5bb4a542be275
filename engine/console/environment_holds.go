package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// Limits on the lists of the holds page.
const (
	maxListedHolds     = 50
	maxListedSingles   = 5 // holds on one environment, which its own page also lists
	maxNamesPerHold    = 12
	maxPreviewedNames  = 1000
	maxHoldReasonRunes = 500
)

// holdsBody is the data for the page that holds and releases several environments.
type holdsBody struct {
	Pattern, Labels string   // the selection, as typed
	Problem         string   // why the selection is invalid
	Selected        []string // names of the selected environments
	Refused         []string // names of the selected environments that the user may not hold
	Omitted         []string // names of the production environments that are not selected
	Stages          []string

	Holds     []*activeHold // newest first
	HoldCount int
	HeldCount int         // number of environments that are on hold
	Placed    *activeHold // the hold that the user has just placed
	Released  bool        // the user has just released a hold, and no environment has it
}

// activeHold is a hold and the environments that have it.
type activeHold struct {
	events.HoldView
	Environments []string
	Releasable   int // number of those in which the user may release it
}

// IsGroup reports whether the hold was placed on a selection of environments.
func (h *activeHold) IsGroup() bool { return strings.HasPrefix(h.ID, events.GroupHoldPrefix) }

// Names lists the first few environments that have the hold.
func (h *activeHold) Names() string { return render.And(render.Limit(h.Environments, maxNamesPerHold)) }

// Preview lists the selected environments.
func (b *holdsBody) Preview() string { return render.And(render.Limit(b.Selected, maxPreviewedNames)) }

// Holdable returns the number of selected environments that the user may hold.
func (b *holdsBody) Holdable() int { return len(b.Selected) - len(b.Refused) }

// RefusedNames lists the first few selected environments that the user may not hold.
func (b *holdsBody) RefusedNames() string {
	return render.And(render.Limit(b.Refused, maxNamesPerHold))
}

// checkPermissions finds where the user may not place or release holds. The answers are
// cached with the definitions. If one is missing, the service decides on submission.
func (b *holdsBody) checkPermissions(v *userRequest, defs *activeDefinitions) {
	everywhere := v.checkAccess(defs, workflows.ActEnvHold, "*").May
	isRefused := func(name string) bool {
		return !everywhere && v.checkAccess(defs, workflows.ActEnvHold, name) == accessCheck{}
	}
	for _, name := range b.Selected {
		if isRefused(name) {
			b.Refused = append(b.Refused, name)
		}
	}
	for _, h := range b.Holds {
		h.Releasable = len(slices.DeleteFunc(slices.Clone(h.Environments), isRefused))
	}
}

// OmittedNames lists the first few production environments that are not selected.
func (b *holdsBody) OmittedNames() string {
	return render.And(render.Limit(b.Omitted, maxNamesPerHold))
}

func holdsPage(v *userRequest) page {
	all := queryRequired[events.Environments](v, events.VerbEnvironments, events.ListEnvironments{Brief: true}).Environments
	defs := v.loadDefinitions()
	b := &holdsBody{Pattern: strings.TrimSpace(v.FormValue("pattern")), Labels: strings.TrimSpace(v.FormValue("labels")), Stages: defs.loadPipelineOrder().stages}
	if !v.Form.Has("pattern") && !v.Form.Has("labels") {
		b.selectProduction(all)
	}
	b.applySelection(all)
	holds := groupHolds(all)
	find := func(id string) int { return slices.IndexFunc(holds, func(h *activeHold) bool { return h.ID == id }) }
	if i := find(v.FormValue("placed")); i >= 0 {
		b.Placed = holds[i]
	}
	b.Released = v.FormValue("released") != "" && find(v.FormValue("released")) < 0
	listed := min(len(holds), maxListedHolds)
	if firstSingle := slices.IndexFunc(holds, func(h *activeHold) bool { return !h.IsGroup() }); firstSingle >= 0 {
		listed = min(listed, firstSingle+maxListedSingles)
	}
	b.Holds, b.HoldCount = holds[:listed], len(holds)
	b.checkPermissions(v, defs)
	for _, e := range all {
		b.HeldCount += min(len(e.Holds), 1)
	}
	p := page{Name: "environment_holds", Title: "Holds", Tab: "/environments", Command: "penstock environments hold PATTERN --reason TEXT", Body: b}
	if v.Method == http.MethodPost {
		p.Address = "/holds"
	}
	return p
}

// selectProduction sets the default selection: the label or pattern that matches the most
// production environments and the fewest others, or else the last stage.
func (b *holdsBody) selectProduction(all []events.EnvironmentView) {
	var candidates []holdsBody
	for _, e := range all {
		for _, key := range []string{"stage", "tier"} {
			label := key + "=" + e.Labels[key]
			if e.Labels[key] != "" && service.IsProduction(e) && !slices.ContainsFunc(candidates, func(c holdsBody) bool { return c.Labels == label }) {
				candidates = append(candidates, holdsBody{Labels: label})
			}
		}
	}
	var best *holdsBody
	for _, c := range append(candidates, holdsBody{Pattern: "*production*"}, holdsBody{Pattern: "*prod*"}) {
		c.applySelection(all)
		if len(c.Selected) > 0 && (best == nil || cmp.Or(len(c.Omitted)-len(best.Omitted), len(c.Selected)-len(best.Selected)) < 0) {
			best = &c
		}
	}
	if best != nil {
		b.Pattern, b.Labels = best.Pattern, best.Labels
	} else if len(b.Stages) > 0 {
		b.Labels = "stage=" + b.Stages[len(b.Stages)-1]
	}
}

// applySelection lists the environments that the pattern and labels select, and the
// production environments that they omit.
func (b *holdsBody) applySelection(all []events.EnvironmentView) {
	labels, err := parseLabels(b.Labels)
	if err != nil {
		b.Problem = toSentence(err.Error())
		return
	}
	for _, e := range all {
		if !e.Undefined && workflows.Match(cmp.Or(b.Pattern, "*"), e.Name) && workflows.HasLabels(e.Labels, labels) {
			b.Selected = append(b.Selected, e.Name)
		} else if service.IsProduction(e) {
			b.Omitted = append(b.Omitted, e.Name)
		}
	}
}

// groupHolds returns the active holds: group holds first, and then the newest first.
func groupHolds(all []events.EnvironmentView) (holds []*activeHold) {
	groups := map[string]*activeHold{}
	for _, e := range all {
		for _, view := range e.Holds {
			h := groups[view.ID]
			if h == nil {
				h = &activeHold{HoldView: view}
				h.Reason = render.Truncate(h.Reason, maxHoldReasonRunes)
				if holds = append(holds, h); h.IsGroup() {
					groups[h.ID] = h
				}
			}
			h.Environments = append(h.Environments, e.Name)
		}
	}
	slices.SortStableFunc(holds, func(a, b *activeHold) int {
		if a.IsGroup() == b.IsGroup() {
			return b.At.Compare(a.At)
		} else if a.IsGroup() {
			return -1
		}
		return 1
	})
	return holds
}

// parseLabels parses a list such as "stage=production, team=shop".
func parseLabels(text string) (map[string]string, error) {
	labels := map[string]string{}
	for label := range strings.SplitSeq(text, ",") {
		if label = strings.TrimSpace(label); label == "" {
			continue
		}
		key, value, ok := strings.Cut(label, "=")
		key = strings.TrimSpace(key)
		if _, repeated := labels[key]; !ok || key == "" || repeated {
			return nil, httpErrorf(http.StatusUnprocessableEntity, "invalid label %q; write each label once, as key=value", label)
		}
		labels[key] = strings.TrimSpace(value)
	}
	return labels, nil
}

// holdSelection holds the environments that the page listed.
func holdSelection(v *userRequest) (string, error) {
	pattern, labels := strings.TrimSpace(v.PostFormValue("pattern")), strings.TrimSpace(v.PostFormValue("labels"))
	if v.PostFormValue("do") != "hold" {
		return "/holds?" + url.Values{"pattern": {pattern}, "labels": {labels}}.Encode(), nil
	}
	if pattern != v.PostFormValue("shown-pattern") || labels != v.PostFormValue("shown-labels") {
		return "", httpErrorf(http.StatusConflict, "nothing was held, because you changed the selection. Review it and try again")
	}
	h, err := readHoldForm(v)
	if err != nil {
		return "", err
	}
	req := events.HoldEnvironments{ID: h.ID, Pattern: cmp.Or(pattern, "*"), Reason: h.Reason, Until: h.Until}
	if req.Labels, err = parseLabels(labels); err != nil {
		return "", err
	}
	results, err := queryService[events.HoldResults](v, events.VerbEnvHoldGroup, req)
	if err != nil {
		return "", err
	}
	return "/holds?" + url.Values{"placed": {results.Hold}}.Encode(), holdError("held", results)
}

// releaseHold releases one hold wherever it is active.
func releaseHold(v *userRequest) (string, error) {
	req := events.HoldEnvironments{ID: commandID(v), Pattern: cmp.Or(v.PostFormValue("environment"), "*"), Hold: v.PostFormValue("hold")}
	if req.Hold == "" {
		return "", httpErrorf(http.StatusUnprocessableEntity, "select the hold to release")
	}
	results, err := queryService[events.HoldResults](v, events.VerbEnvUnholdGroup, req)
	if err != nil {
		return "", err
	}
	return "/holds?" + url.Values{"released": {results.Hold}}.Encode(), holdError("released", results)
}

// holdError returns an error that names the environments where a request failed, or nil.
func holdError(done string, results events.HoldResults) error {
	changed, failed, byCause := 0, 0, map[string][]string{}
	for _, r := range results.Environments {
		switch {
		case r.Changed:
			changed++
		case r.Code == events.CodeDenied:
			failed, byCause["you do not have permission"] = failed+1, append(byCause["you do not have permission"], r.Environment)
		case r.Error != "":
			failed, byCause[r.Error] = failed+1, append(byCause[r.Error], r.Environment)
		}
	}
	if failed == 0 {
		return nil
	}
	sentences := []string{fmt.Sprintf("%s %d of %s", render.Capitalize(done), changed, render.Count(changed+failed, "environment"))}
	for _, cause := range slices.Sorted(maps.Keys(byCause)) {
		sentences = append(sentences, fmt.Sprintf("Not %s (%s): %s", done, cause, render.And(byCause[cause])))
	}
	return httpErrorf(http.StatusConflict, "%s", strings.Join(sentences, ". "))
}
