package scenario

import (
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// Limits on Generate's search for scenarios.
const (
	maxSimulations     = 4_000 // scenarios to try per workflow
	maxQueued          = 400   // candidates waiting to be explored
	maxCandidateValues = 6     // values to try per output or input
)

// Generated is a scenario that covers transitions or states that no other scenario
// covers.
type Generated struct {
	Scenario *workflows.Scenario
	Covers   []string // names of the coverage items
}

// Generate searches for scenarios that cover the transitions of a workflow that list
// does not cover. It changes one thing at a time in known scenarios (a task result,
// a decision, an event, an input or a fact) and continues from those that reach
// something new. Each returned scenario has been simulated and expects the result
// that it produced. The search is deterministic and bounded, so it may miss a
// transition.
//
// each calls do for 0 to n-1, possibly concurrently. If each is nil, the calls are
// sequential.
func Generate(c *workflows.Catalog, name string, list []*workflows.Scenario, each func(n int, do func(i int))) []Generated {
	wf := c.Workflows[name]
	if wf == nil {
		return nil
	}
	if each == nil {
		each = func(n int, do func(int)) {
			for i := range n {
				do(i)
			}
		}
	}
	g := &generator{forEach: each, catalog: c, wf: wf, literalsByField: collectLiterals(c, wf), covered: map[string]bool{}, seenPaths: map[string]bool{}, usedNames: map[string]bool{}, users: map[string]bool{}, triedChanges: map[string]bool{}}
	for _, doc := range c.Roles {
		for user := range doc.Spec.Users {
			g.users[user] = true
		}
		for _, role := range doc.Spec.Roles {
			for _, user := range role.Users {
				g.users[user] = true
			}
		}
	}
	for _, it := range NewCoverage(c, name).Items {
		if it.Sort != SortRule {
			g.items = append(g.items, it)
		}
	}
	for _, s := range c.Scenarios {
		g.usedNames[s.Metadata.Name] = true
	}
	for _, s := range list {
		r := Play(c, s)
		g.markCovered(r)
		g.queue = append(g.queue, candidate{s, true})
	}
	plain := &workflows.Scenario{Spec: workflows.ScenarioSpec{Workflow: name, Inputs: placeholderInputs(wf), Facts: workflows.Facts{Authors: []string{"author"}}}}
	plain.Spec.Facts.Branch, plain.Spec.Facts.Tag = g.firstStringLiteral("branch"), g.firstStringLiteral("tag")
	first := []*workflows.Scenario{plain}
	if attested := g.guessAttestations(); len(attested) > 0 { // without attestations, the run never requests approval
		first = append([]*workflows.Scenario{modifiedCopy(plain, func(spec *workflows.ScenarioSpec) { spec.Facts.Attestations = attested })}, plain)
	}
	if len(c.ReadsDeployed(wf)) > 0 { // most uses of deployed() fail if the environment has no live version
		first = append([]*workflows.Scenario{modifiedCopy(first[0], g.withLiveVersions)}, first...)
	}
	g.evaluate(first)
	for len(g.queue) > 0 && g.simulationCount < maxSimulations && slices.ContainsFunc(g.items, func(it *Item) bool { return !g.covered[it.key] }) {
		i := slices.IndexFunc(g.queue, func(c candidate) bool { return c.addedCoverage }) // prefer candidates that added coverage
		next := g.queue[max(i, 0)].scenario
		g.queue = slices.Delete(g.queue, max(i, 0), max(i, 0)+1)
		g.evaluate(g.neighbors(next))
	}
	return g.found
}

// generator holds the state of Generate.
type generator struct {
	forEach         func(n int, do func(i int))
	catalog         *workflows.Catalog
	wf              *workflows.Workflow
	literalsByField map[string][]any // by field name, the literals that rules compare the field with
	items           []*Item
	covered         map[string]bool // keys of the coverage items that are already covered
	seenPaths       map[string]bool
	usedNames       map[string]bool // scenario names that are already taken
	users           map[string]bool
	triedChanges    map[string]bool // keyed by the change and the path that leads to it
	queue           []candidate
	found           []Generated
	simulationCount int
}

// candidate is a scenario whose variations are still to be explored.
type candidate struct {
	scenario      *workflows.Scenario
	addedCoverage bool // whether the scenario covered a new item
}

func coversItem(r *Result, it *Item) bool {
	return r.trace.states[it.key] || r.trace.transitions[it.key]
}

// markCovered records the items that r covers and returns the new ones.
func (g *generator) markCovered(r *Result) []*Item {
	var fresh []*Item
	for _, it := range g.items {
		if !g.covered[it.key] && coversItem(r, it) {
			g.covered[it.key] = true
			fresh = append(fresh, it)
		}
	}
	return fresh
}

// evaluate simulates scenarios and queues those that cover a new item or take a new
// path through the workflow. It works in batches to limit memory use, because each
// result retains its whole simulation.
func (g *generator) evaluate(list []*workflows.Scenario) {
	for part := range slices.Chunk(list, 64) {
		g.evaluateBatch(part)
	}
}

func (g *generator) evaluateBatch(list []*workflows.Scenario) {
	results := make([]*Result, len(list))
	g.forEach(len(list), func(i int) { results[i] = Play(g.catalog, list[i]) })
	g.simulationCount += len(list)
	for i, r := range results {
		if r.sim.mainRun().runState() == nil {
			continue
		}
		fresh := g.markCovered(r)
		way := strings.Join(r.Path, " ") + " " + r.Outcome
		if slices.ContainsFunc(r.Story, func(m Moment) bool { return m.Event.Type == events.ApprovalRequested }) {
			way += ", with people"
		}
		if len(fresh) == 0 && (g.seenPaths[way] || len(g.queue) >= maxQueued) {
			continue
		}
		g.seenPaths[way] = true
		g.queue = append(g.queue, candidate{list[i], len(fresh) > 0})
		if len(fresh) > 0 {
			g.addGenerated(list[i], fresh)
		}
	}
}

// addGenerated minimizes and names a scenario, sets its expectations from its result
// and adds it to the output.
func (g *generator) addGenerated(s *workflows.Scenario, fresh []*Item) {
	s = g.shrink(s, fresh)
	var names []string
	for _, it := range fresh {
		names = append(names, it.Name)
	}
	last := names[len(names)-1]
	for _, it := range fresh {
		if it.Sort == SortTransition {
			last = it.Name
		}
	}
	s.Metadata.Name = last
	for n := 2; g.usedNames[s.Metadata.Name]; n++ {
		s.Metadata.Name = fmt.Sprintf("%s, %d", last, n)
	}
	g.usedNames[s.Metadata.Name] = true
	r := Play(g.catalog, s)
	s.Spec.Expect = workflows.Expectation{Path: r.Path, Outcome: r.Outcome}
	if r.Outcome == "" {
		s.Spec.Expect.Waits = r.At
	}
	if Play(g.catalog, s).Passed() {
		g.found = append(g.found, Generated{s, names})
	}
}

// shrink removes everything from a scenario that is not needed to cover items. If
// the engine rejects one of the remaining user actions, shrink marks that rejection
// as expected.
func (g *generator) shrink(s *workflows.Scenario, items []*Item) *workflows.Scenario {
	tryRemoving := func(change func(*workflows.ScenarioSpec)) {
		smaller := modifiedCopy(s, change)
		if r := Play(g.catalog, smaller); !slices.ContainsFunc(items, func(it *Item) bool { return !coversItem(r, it) }) {
			s = smaller
		}
	}
	s = modifiedCopy(s, func(spec *workflows.ScenarioSpec) { spec.Expect = workflows.Expectation{} })
	for i := len(s.Spec.People) - 1; i >= 0; i-- {
		tryRemoving(func(spec *workflows.ScenarioSpec) { spec.People = slices.Delete(spec.People, i, i+1) })
	}
	for i := len(s.Spec.Events) - 1; i >= 0; i-- {
		tryRemoving(func(spec *workflows.ScenarioSpec) { spec.Events = slices.Delete(spec.Events, i, i+1) })
	}
	for _, path := range sortedKeys(s.Spec.Tasks) {
		tryRemoving(func(spec *workflows.ScenarioSpec) { delete(spec.Tasks, path) })
	}
	for _, name := range sortedKeys(s.Spec.Environments) {
		tryRemoving(func(spec *workflows.ScenarioSpec) { delete(spec.Environments, name) })
	}
	tryRemoving(func(spec *workflows.ScenarioSpec) { spec.Facts.Attestations = nil })
	tryRemoving(func(spec *workflows.ScenarioSpec) { spec.Facts.Authors = nil })
	if len(s.Spec.People) == 0 {
		s.Spec.People = nil
	}
	if len(s.Spec.Events) == 0 {
		s.Spec.Events = nil
	}
	refused := Play(g.catalog, s).sim.rejectedActions
	return modifiedCopy(s, func(spec *workflows.ScenarioSpec) {
		for i, p := range spec.People {
			spec.People[i] = new(*p)
			spec.People[i].Expect = ""
			if refused[i] {
				spec.People[i].Expect = "refused"
			}
		}
	})
}

// modifiedCopy returns a shallow copy of s after applying change. change can modify
// the copy's slices and maps, but not their elements.
func modifiedCopy(s *workflows.Scenario, change func(*workflows.ScenarioSpec)) *workflows.Scenario {
	out := new(*s)
	out.Origin = workflows.Origin{}
	out.Spec.Inputs = cloneOrEmpty(s.Spec.Inputs)
	out.Spec.Tasks = cloneOrEmpty(s.Spec.Tasks)
	out.Spec.Environments = cloneOrEmpty(s.Spec.Environments)
	out.Spec.People = slices.Clone(s.Spec.People)
	out.Spec.Events = slices.Clone(s.Spec.Events)
	change(&out.Spec)
	return out
}

func cloneOrEmpty[V any](m map[string]V) map[string]V {
	if m == nil {
		return map[string]V{}
	}
	return maps.Clone(m)
}

// neighbors returns the scenarios that differ from s by one change.
func (g *generator) neighbors(s *workflows.Scenario) []*workflows.Scenario {
	r := Play(g.catalog, s)
	var out []*workflows.Scenario
	add := func(change func(*workflows.ScenarioSpec)) { out = append(out, modifiedCopy(s, change)) }
	seen := map[string]bool{}
	way := ""
	once := func(change string) bool {
		change = way + "\x00" + change
		again := g.triedChanges[change]
		g.triedChanges[change] = true
		return !again
	}
	for _, m := range r.Story {
		path := m.Event.Data.State
		if m.Run != "" {
			path = m.Run + "." + path
		}
		key := m.Event.Type + " " + path
		if seen[key] && m.Event.Type != events.StateEntered {
			continue
		}
		seen[key] = true
		switch m.Event.Type {
		case events.TaskQueued:
			g.varyTaskResults(s, r, path, m.Event.Data.Kind, once, add)
		case events.ApprovalRequested:
			if once(path + " is decided") {
				g.varyDecisions(s, path, m.At, add)
			}
		case events.StateEntered:
			if m.Event.Data.Kind != "" { // entering the state also queued its task, without a separate event
				g.varyTaskResults(s, r, path, m.Event.Data.Kind, once, add)
			}
			way += " " + path
			if once("events come") {
				g.varyEvents(s, path, m, add)
				g.failAllBranches(r, path, add)
			}
		}
	}
	g.varyInputs(s, add)
	g.satisfyEnvironments(s, r, add)
	add(func(spec *workflows.ScenarioSpec) {
		if spec.Facts.Authors == nil {
			spec.Facts.Authors = []string{"author"}
		} else {
			spec.Facts.Authors = nil
		}
	})
	return out
}

// varyTaskResults adds a variation for each result that a task could return. If the
// task runs more than once, it also varies the result of the next attempt.
func (g *generator) varyTaskResults(s *workflows.Scenario, r *Result, path, kind string, once func(string) bool, add func(func(*workflows.ScenarioSpec))) {
	ends := []*workflows.TaskAnswer{{}, {Fails: &workflows.TaskFailure{Code: "failed"}}, {Fails: &workflows.TaskFailure{Code: "failed", Retryable: true}},
		{TimesOut: true}, {NeverStarts: true}, {WorkerLost: true}, {After: workflows.Duration(time.Hour)}}
	for _, code := range g.literalsByField["code"] {
		if text, ok := code.(string); ok {
			ends = append(ends, &workflows.TaskAnswer{Fails: &workflows.TaskFailure{Code: text}})
		}
	}
	var outputs map[string]string
	if k := g.catalog.Kinds[kind]; k != nil {
		outputs = k.Spec.Outputs
	}
	for _, name := range sortedKeys(outputs) {
		typ, _ := workflows.Optional(outputs[name])
		for _, v := range g.candidateValues(name, typ) {
			ends = append(ends, &workflows.TaskAnswer{Outputs: map[string]any{name: v}})
		}
	}
	existing, startCount := s.Spec.Tasks[path], 0
	for _, e := range r.Effects {
		if e.Task == path {
			startCount++
		}
	}
	for i, a := range ends {
		if !once(fmt.Sprint(path, i, len(existing))) {
			continue
		}
		add(func(spec *workflows.ScenarioSpec) { spec.Tasks[path] = []*workflows.TaskAnswer{a} })
		if len(existing) == 1 && existing[0].Fails == nil && a.Outputs != nil { // also try the new outputs merged into the scenario's existing outputs
			both := new(*existing[0])
			both.Outputs = cloneOrEmpty(existing[0].Outputs)
			maps.Copy(both.Outputs, a.Outputs)
			add(func(spec *workflows.ScenarioSpec) { spec.Tasks[path] = []*workflows.TaskAnswer{both} })
		}
		if startCount > 1 && len(existing) > 0 && len(existing) < 3 {
			add(func(spec *workflows.ScenarioSpec) { spec.Tasks[path] = append(slices.Clone(existing), a) })
		}
	}
}

// candidateValues returns the values to try for an output or input, based on the
// rules that reference its name. It returns nil if no rule references the name.
func (g *generator) candidateValues(name string, t workflows.Type) []any {
	literals, referenced := g.literalsByField[name]
	if !referenced {
		return nil
	}
	var out []any
	add := func(v any) {
		if c, err := t.Conform(v); err == nil && len(out) < maxCandidateValues && !slices.ContainsFunc(out, func(x any) bool { return reflect.DeepEqual(x, c) }) {
			out = append(out, c)
		}
	}
	switch kind, _ := t.Split(); kind {
	case "bool":
		add(true)
		add(false)
	case "int", "double":
		for _, l := range literals {
			switch n := l.(type) {
			case int64:
				add(n + 1)
				add(n)
				add(n - 1)
			case float64:
				add(n * 2)
				add(n / 2)
			}
		}
		add(int64(1000))
	case "string", "any":
		for _, l := range literals {
			add(l)
		}
		add("other")
	case "list":
		add([]any{"other"})
	}
	return out
}

// varyDecisions adds variations of an approval: no response, approval or rejection
// by one or all eligible users, and cancellation.
func (g *generator) varyDecisions(s *workflows.Scenario, path string, at time.Duration, add func(func(*workflows.ScenarioSpec))) {
	var can []string
	var inputs map[string]any
	for _, reason := range PlayUntil(g.catalog, s, at).Waiting {
		if reason.Content != "" && reason.State == path {
			can = slices.DeleteFunc(slices.Clone(reason.Can), func(who string) bool { return !g.users[who] })
			inputs = approvalPlaceholders(reason.Inputs)
		}
	}
	on := func(p *workflows.PersonAct) bool {
		return slices.Contains([]string{p.Approves, p.Rejects, p.RequestsChanges, p.Withdraws, p.Delegates, p.Escalates}, path)
	}
	others := slices.DeleteFunc(slices.Clone(s.Spec.People), on)
	acts := func(make func(user string, at workflows.Duration) *workflows.PersonAct, users ...string) {
		people := slices.Clone(others)
		for i, user := range users {
			people = append(people, make(user, workflows.Duration(at+time.Duration(i+1)*time.Minute)))
		}
		add(func(spec *workflows.ScenarioSpec) { spec.People = people })
	}
	approves := func(user string, at workflows.Duration) *workflows.PersonAct {
		return &workflows.PersonAct{At: at, User: user, Approves: path, Inputs: inputs}
	}
	acts(approves)
	acts(approves, can...)
	rejects := func(user string, at workflows.Duration) *workflows.PersonAct {
		return &workflows.PersonAct{At: at, User: user, Rejects: path}
	}
	for i := range min(len(can), 3) {
		acts(approves, can[i])
		acts(rejects, can[i])
	}
	acts(rejects, can...)
	if len(can) > 0 {
		acts(func(user string, at workflows.Duration) *workflows.PersonAct {
			return &workflows.PersonAct{At: at, User: user, Cancels: true}
		}, can[0])
	}
}

// failAllBranches adds a variation in which every task of a state fails.
func (g *generator) failAllBranches(r *Result, state string, add func(func(*workflows.ScenarioSpec))) {
	var paths []string
	for _, e := range r.Effects {
		if strings.HasPrefix(e.Task, state+".") && !slices.Contains(paths, e.Task) {
			paths = append(paths, e.Task)
		}
	}
	if len(paths) > 1 {
		add(func(spec *workflows.ScenarioSpec) {
			for _, path := range paths {
				spec.Tasks[path] = []*workflows.TaskAnswer{{Fails: &workflows.TaskFailure{Code: "failed"}}}
			}
		})
	}
}

// satisfyEnvironments adds variations that meet the requirements of environments: an
// earlier success of the artifact, and attestations.
func (g *generator) satisfyEnvironments(s *workflows.Scenario, r *Result, add func(func(*workflows.ScenarioSpec))) {
	proofs := r.sim.mainRun().runState().Proofs
	missing := map[string][]string{} // unpromoted artifacts by environment; a deployment may need several at once
	for _, key := range sortedKeys(proofs) {
		if p := proofs[key]; !p.Proven {
			missing[p.Environment] = append(missing[p.Environment], p.Artifact)
		}
	}
	for _, name := range sortedKeys(missing) {
		add(func(spec *workflows.ScenarioSpec) {
			situation := editSituation(spec, name)
			situation.Succeeded = slices.Concat(situation.Succeeded, missing[name])
		})
	}
	if attested := g.guessAttestations(); len(attested) > 0 && s.Spec.Facts.Attestations == nil {
		add(func(spec *workflows.ScenarioSpec) { spec.Facts.Attestations = attested })
	}
}

// firstStringLiteral returns the first string that rules compare the named field
// with, or "".
func (g *generator) firstStringLiteral(name string) string {
	for _, v := range g.literalsByField[name] {
		if s, ok := v.(string); ok {
			return s
		}
	}
	return ""
}

// guessAttestations returns attestations that are likely to satisfy the rules of the
// workflow's environments.
func (g *generator) guessAttestations() []map[string]any {
	var attested []map[string]any
	for _, env := range referencedEnvironments(g.catalog, g.wf) {
		visit := func(_ string, e *workflows.Expr) {
			if words := tokenize(e.Source); len(words) > 0 && words[0].text == "attestations" {
				attested = append(attested, guessFields(words))
			}
		}
		walkExprs(reflect.ValueOf(g.catalog.Environments[env]).Elem(), "", visit)
		for _, name := range sortedKeys(g.catalog.Policies) {
			if p := g.catalog.Policies[name]; p.Matches(g.catalog.Environments[env], g.wf.Metadata.Name) {
				walkExprs(reflect.ValueOf(p).Elem(), "", visit)
			}
		}
	}
	return attested
}

// guessFields returns field values that are likely to satisfy a condition.
func guessFields(words []token) map[string]any {
	out := map[string]any{}
	for i := 1; i+2 < len(words); i++ {
		if words[i-1].kind != 'i' || !words[i].isOperator(".") || words[i+1].kind != 'i' || words[i+2].isOperator("(") {
			continue
		}
		if v, ok := satisfyingValue(words, i+2); ok {
			out[words[i+1].text] = v
		}
	}
	return out
}

// satisfyingValue returns a value that satisfies the comparison whose operator is at
// index i. For a name that is not compared with anything, it returns true.
func satisfyingValue(words []token, i int) (any, bool) {
	if i >= len(words) || words[i].isOperator("&&") || words[i].isOperator("||") || words[i].isOperator(")") {
		return true, true
	}
	if i+1 >= len(words) || words[i].kind != 'o' {
		return nil, false
	}
	v, ok := parseLiteral(words[i+1])
	if n, isInt := v.(int64); isInt && words[i].isOperator(">") {
		v = n + 1
	}
	return v, ok
}

// varyEvents adds a variation for each event that a state listens for, delivered
// while the state is active.
func (g *generator) varyEvents(s *workflows.Scenario, path string, m Moment, add func(func(*workflows.ScenarioSpec))) {
	wf := g.wf
	if m.Run != "" {
		wf = g.catalog.Workflows[m.Event.Data.Workflow]
	}
	if wf == nil || wf.Spec.States[m.Event.Data.State] == nil {
		return
	}
	st := wf.Spec.States[m.Event.Data.State]
	arms := slices.Clone(st.Events)
	if st.Wait != nil && st.Wait.Event != "" {
		arms = append(arms, &workflows.EventArm{Event: st.Wait.Event, When: st.Wait.When})
	}
	read := eventDataRefs(wf, st.Name)
	for _, arm := range arms {
		ev := &workflows.EventAct{At: workflows.Duration(m.At + time.Minute), Type: strings.ReplaceAll(arm.Event, "*", "x"), Data: guessEventData(arm.When)}
		for _, path := range read {
			setNested(&ev.Data, path, strings.Join(path, "."), false)
		}
		add(func(spec *workflows.ScenarioSpec) {
			spec.Events = append(spec.Events, ev)
			for _, b := range sortedKeys(st.Parallel) {
				spec.Tasks[path+"."+b] = []*workflows.TaskAnswer{{After: workflows.Duration(time.Hour)}}
			}
			if k := st.Kind(); k == "task" || k == "deploy" {
				spec.Tasks[path] = []*workflows.TaskAnswer{{After: workflows.Duration(time.Hour)}}
			}
		})
	}
}

// varyInputs adds variations of each input that is an enum or that a rule
// references.
func (g *generator) varyInputs(_ *workflows.Scenario, add func(func(*workflows.ScenarioSpec))) {
	for _, name := range sortedKeys(g.wf.Spec.Inputs) {
		in := g.wf.Spec.Inputs[name]
		values := in.Enum
		if values == nil {
			values = g.candidateValues(name, workflows.Type(in.Type))
		}
		for _, v := range values {
			add(func(spec *workflows.ScenarioSpec) { spec.Inputs[name] = v })
		}
	}
}

// collectLiterals maps each field name in the rules of a workflow and its
// environments to the literals that appear in the same rule.
func collectLiterals(c *workflows.Catalog, wf *workflows.Workflow) map[string][]any {
	out := map[string][]any{}
	visit := func(_ string, e *workflows.Expr) {
		words := tokenize(e.Source)
		var literals []any
		for _, t := range words {
			if v, ok := parseLiteral(t); ok {
				literals = append(literals, v)
			}
		}
		for i, t := range words {
			if i > 0 && t.kind == 'i' && (words[i-1].isOperator(".") || words[i-1].isOperator(".?")) {
				out[t.text] = append(out[t.text], literals...)
			}
		}
	}
	walkExprs(reflect.ValueOf(wf).Elem(), "", visit)
	for _, env := range referencedEnvironments(c, wf) {
		walkExprs(reflect.ValueOf(c.Environments[env]).Elem(), "", visit)
	}
	return out
}

// parseLiteral returns the value of a number token or of a string token without
// escapes.
func parseLiteral(t token) (any, bool) {
	switch t.kind {
	case 'n':
		if n, err := strconv.ParseInt(t.text, 10, 64); err == nil {
			return n, true
		}
		f, err := strconv.ParseFloat(t.text, 64)
		return f, err == nil
	case 's':
		if len(t.text) >= 2 && !strings.ContainsAny(t.text[1:len(t.text)-1], `\"'`) {
			return t.text[1 : len(t.text)-1], true
		}
	}
	return nil, false
}

// guessEventData returns event data that is likely to satisfy a condition, by
// setting each field to the literal that it is compared with.
func guessEventData(when *workflows.Expr) map[string]any {
	if when == nil {
		return nil
	}
	var data map[string]any
	words := tokenize(when.Source)
	for i := 0; i+2 < len(words); i++ {
		if words[i].text != "event" || !words[i+1].isOperator(".") || words[i+2].text != "data" {
			continue
		}
		var path []string
		j := i + 3
		for ; j+1 < len(words) && words[j].isOperator(".") && words[j+1].kind == 'i'; j += 2 {
			path = append(path, words[j+1].text)
		}
		if v, ok := satisfyingValue(words, j); ok && len(path) > 0 {
			setNested(&data, path, v, true)
		}
	}
	return data
}

// setNested sets the value at a path of keys, creating maps as needed. It replaces
// an existing value only if overwrite is true.
func setNested(into *map[string]any, path []string, v any, overwrite bool) {
	if *into == nil {
		*into = map[string]any{}
	}
	m := *into
	for _, key := range path[:len(path)-1] {
		next, ok := m[key].(map[string]any)
		if !ok {
			if m[key] != nil && !overwrite {
				return
			}
			next = map[string]any{}
			m[key] = next
		}
		m = next
	}
	if last := path[len(path)-1]; overwrite || m[last] == nil {
		m[last] = v
	}
}

// eventDataRefs returns the paths that a workflow reads from the data of the event
// that a state waits for.
func eventDataRefs(wf *workflows.Workflow, state string) [][]string {
	var out [][]string
	see := func(refs [][]string) {
		for _, ref := range refs {
			if len(ref) > 3 && ref[0] == state && ref[1] == "event" && ref[2] == "data" {
				out = append(out, ref[3:])
			}
		}
	}
	walkStructs(reflect.ValueOf(wf).Elem(), "", func(_ string, v reflect.Value) {
		switch part := v.Addr().Interface().(type) {
		case *workflows.Data:
			see(part.Refs())
		case *workflows.Expr:
			if part.Program != nil {
				see(part.Program.Refs())
			}
		}
	})
	return out
}
