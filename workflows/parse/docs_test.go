package parse

import (
	"encoding/json"
	"fmt"
	"maps"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/integration/pages"
	"github.com/penstock-cd/penstock/workflows"
)

func readPage(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func TestPages_CoverEveryKey(t *testing.T) {
	text := ""
	for _, page := range mustGlob(t, "docs/*.md") {
		text += readPage(t, page)
	}
	seen := map[reflect.Type]bool{}
	var visit func(reflect.Type)
	visit = func(typ reflect.Type) {
		for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, typ.Kind()) {
			typ = typ.Elem()
		}
		if typ.Kind() != reflect.Struct || seen[typ] || typ == exprType || typ == dataType {
			return
		}
		seen[typ] = true
		for f := range typ.Fields() {
			key, option, _ := strings.Cut(f.Tag.Get("yaml"), ",")
			if key == "-" {
				continue
			}
			if option != "inline" && !regexp.MustCompile("`[^`\n]*\\b"+key+"\\b[^`\n]*`").MatchString(text) {
				t.Errorf("no page explains the key %s of %s", key, typ.Name())
			}
			visit(f.Type)
		}
	}
	for _, kind := range workflows.Kinds() {
		visit(reflect.TypeOf(workflows.New(kind)))
	}
	for _, name := range slices.Concat(workflows.Kinds(), workflows.Actions()) {
		if !strings.Contains(text, "`"+name+"`") && !strings.Contains(text, "\n## "+name+"\n") {
			t.Errorf("no page names %s", name)
		}
	}
}

func TestTasksPage_ListsBuiltinKinds(t *testing.T) {
	var text strings.Builder
	shipped := workflows.ShippedKinds()
	for _, name := range slices.Sorted(maps.Keys(shipped)) {
		spec := shipped[name].Spec
		inputs := slices.Sorted(maps.Keys(spec.Inputs))
		slices.SortStableFunc(inputs, func(a, b string) int { // required inputs first
			return strings.Count(spec.Inputs[a], "?") - strings.Count(spec.Inputs[b], "?")
		})
		var rows [][]string
		for _, input := range inputs {
			is := workflows.ShippedInput(name, input)
			if !strings.HasSuffix(is, ".") {
				t.Errorf("the input %s of %s has no description: %q", input, name, is)
			}
			rows = append(rows, []string{"`" + input + ": " + spec.Inputs[input] + "`", strings.ReplaceAll(is, "*", `\*`)})
		}
		fmt.Fprintf(&text, "## %s\n\n`runs: %s`. Outputs: %s.\n\n%s\n", name, spec.Runs, formatDeclarations(spec.Outputs), pages.Table([]string{"Input", "Description"}, rows...))
	}
	pages.Holds(t, "docs/tasks.md", "kinds", text.String(), *update)
}

func formatDeclarations(declared map[string]string) string {
	var all []string
	for _, name := range slices.Sorted(maps.Keys(declared)) {
		all = append(all, "`"+name+": "+declared[name]+"`")
	}
	return strings.Join(all, ", ")
}

func TestExpressionsPage_ExampleResults(t *testing.T) {
	_, text, _ := strings.Cut(readPage(t, "../../docs/expressions.md"), "In the examples, ")
	names, table, _ := strings.Cut(text, "| Example | Result |\n| --- | --- |\n")
	values := regexp.MustCompile("`([^`]+)` is `([^`]+)`").FindAllStringSubmatch(names, -1)
	table, _, _ = strings.Cut(table, "\n\n")
	c, event := loadValidSet(t).Catalog(), map[string]any{}
	for _, v := range values {
		var value any
		if err := json.Unmarshal([]byte(v[2]), &value); err != nil {
			t.Fatalf("%s: %v", v[2], err)
		}
		event[strings.ReplaceAll(v[1], ".", "_")] = value
	}
	for row := range strings.Lines(table) {
		cells := regexp.MustCompile("^\\| `(.+)` \\| `(.+)` \\|\n?$").FindStringSubmatch(row)
		if cells == nil {
			t.Errorf("not an example and its result: %s", row)
			continue
		}
		example := cells[1]
		for _, v := range values {
			example = strings.ReplaceAll(example, v[1], "event."+strings.ReplaceAll(v[1], ".", "_"))
		}
		p, problems := Expression(c, c.Workflows["checkout-release"], "json.encode("+example+") == json.encode("+cells[2]+")")
		if p == nil {
			t.Errorf("%s: %s", example, Text(problems))
		} else if same, err := p.Eval(t.Context(), map[string]any{"event": event}); same != true {
			t.Errorf("%s does not give %s: %v", example, cells[2], err)
		}
	}
}

// documentsByPosition has, for each position in the table in docs/expressions.md,
// documents with the placeholder X there. build represents states, and test
// represents branches.
var documentsByPosition = map[string][]string{
	"title, concurrency: key": {workflowWith("  title: 'x ${{ X }}'", ""), workflowWith("  concurrency: {key: 'x ${{ X }}'}", "")},
	"triggers: when, inputs":  {workflowWith("  triggers: [{event: a, when: 'X'}]", ""), workflowWith("  inputs: {any: {type: any}}\n  triggers: [{event: a, inputs: {any: '${{ X }}'}}]", "")},
	"with, undo: with": {workflowWith("", "    s: {task: command, environment: prod, with: {run: ['${{ X }}']}, next: done, onFail: done}"),
		workflowWith("", "    s: {task: command, environment: prod, with: {run: [a]}, undo: {task: command, with: {run: ['${{ X }}']}}, next: done, onFail: done}")},
	"deploy: artifact, artifacts, with": {workflowWith("", "    s: {deploy: {environment: prod, strategy: recreate, artifacts: {web: 'x${{ X }}'}}, next: done, onFail: done}"),
		workflowWith("", "    s: {deploy: {environment: prod, strategy: recreate, artifact: 'x${{ X }}'}, next: done, onFail: done}"), workflowWith("", "    s: {deploy: {environment: prod, strategy: recreate, artifact: x, with: {env: {A: 'x${{ X }}'}}}, next: done, onFail: done}")},
	"workflow: inputs; forEach: in; wait: until": {workflowWith("", "    s: {workflow: {name: child, inputs: {any: '${{ X }}'}}, next: done, onFail: done}"),
		workflowWith("", "    s: {forEach: {in: 'X ? [\"a\"] : [\"b\"]', as: m, do: {task: command, with: {run: [a]}}}, next: done, onFail: done}"),
		workflowWith("", "    s: {wait: {until: 'timestamp(string(X))'}, next: done}")},
	"wait: when; events: when":     {workflowWith("", "    s: {wait: {event: a, when: 'X'}, next: done}"), workflowWith("", "    s: {wait: {for: 1h}, events: [{event: a, when: 'X', to: done}], next: done}")},
	"gate: require, warn, message": {gateWorkflow("require: 'X'"), gateWorkflow("warn: 'X'"), gateWorkflow("require: 'true', message: 'x ${{ X }}'")},
	"transitions: when":            {workflowWith("", "    s: {wait: {for: 1s}, transitions: [{when: 'X', to: done}, {to: done}]}")},
	"retry: when":                  {workflowWith("", "    s: {task: command, with: {run: [a]}, retry: {attempts: 2, when: 'X'}, next: done, onFail: done}")},
	"analysis: pass, fail":         {analysisWorkflow("pass: 'X'"), analysisWorkflow("pass: 'true', fail: 'X'")},
	"approval: rule, reject, auto": {approvalWorkflow("rule: 'X'"), approvalWorkflow("rule: 'true', reject: 'X'"), approvalWorkflow("rule: 'true', auto: 'X'")},
	"approval: message; final: message; finally: when; outputs: value": {approvalWorkflow("rule: 'true', message: 'x ${{ X }}'"), strings.Replace(workflowWith("", ""), "{final: succeeded}", "{final: succeeded, message: 'x ${{ X }}'}", 1), workflowWith("  outputs: {any: {type: any, value: '${{ X }}'}}", "")},
	"environment, policy: expression, message":                         {ruleDocument("Environment", "expression: 'X'"), ruleDocument("Environment", "expression: 'true', message: 'x ${{ X }}'"), ruleDocument("Policy", "expression: 'X'"), ruleDocument("Policy", "expression: 'true', message: 'x ${{ X }}'")},
	"notify: when":                    {workflowWith("  notify: [{when: 'X', channel: c}]", "")},
	"invariants: never":               {workflowWith("  invariants: [{never: 'X'}]", "")},
	"targeting of a [flag](flags.md)": {"apiVersion: penstock/v1\nkind: Flag\nmetadata: {name: f}\nspec: {targeting: [{when: 'X', variant: on}]}\n"},
	"channel: templates":              {"apiVersion: penstock/v1\nkind: Channel\nmetadata: {name: d}\nspec: {templates: {a: 'x ${{ X }}'}}\n"},
}

func ruleDocument(kind, line string) string {
	return "apiVersion: penstock/v1\nkind: " + kind + "\nmetadata: {name: e}\nspec: {require: [{name: a, " + line + "}]}\n"
}

func approvalWorkflow(line string) string {
	return workflowWith("", "    s: {approval: {expires: 1h, "+line+"}, next: done, onFail: done}")
}

func analysisWorkflow(line string) string {
	return workflowWith("", "    s: {deploy: {environment: prod, strategy: canary, artifact: x, steps: [{weight: 5}, {analyze: 1h}, {weight: 100}], analysis: [{name: a, query: {prometheus: q}, every: 1m, "+line+"}]}, next: done, onFail: done}")
}

func workflowWith(spec, state string) string {
	initial := "s"
	if state == "" {
		initial, state = "done", ""
	}
	return "apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: w}\nspec:\n" + spec + "\n  initial: build\n  states:\n" +
		"    build: {task: build, with: {repository: r, commit: c}, next: " + initial + ", onFail: stopped}\n" + state + "\n    done: {final: succeeded}\n    stopped: {final: failed}\n" +
		"---\napiVersion: penstock/v1\nkind: Environment\nmetadata: {name: prod}\n---\napiVersion: penstock/v1\nkind: Channel\nmetadata: {name: c}\n" +
		"---\napiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: child}\nspec: {inputs: {any: {type: any}}, initial: done, states: {done: {final: succeeded}}}\n"
}

func gateWorkflow(line string) string {
	return workflowWith("", "    s:\n      parallel: {test: {task: test, with: {repository: r, commit: c}}}\n      gate: [{name: a, "+line+"}]\n      next: done\n      onFail: done")
}

// allScopeNames lists every name that is available at some position.
var allScopeNames = []string{"inputs", "run", "event", "env", "outcome", "error", "attempt", "approvals", "rejections", "artifact", "state", "why", "visits()", "build", "test", "now",
	"attestations", "value", "samples", "baseline", "elapsed", "labels", "entered()", "approved()", "outcome()", "context", "deployed()"}

func TestScopes_MatchDocumentedTable(t *testing.T) {
	_, table, _ := strings.Cut(readPage(t, "../../docs/expressions.md"), "| Position | Names |\n")
	table, _, _ = strings.Cut(table, "\n\n")
	rows := strings.Split(table, "\n")[1:]
	if len(rows) != len(documentsByPosition) {
		t.Errorf("the table has %d rows, %d are known here", len(rows), len(documentsByPosition))
	}
	for _, row := range rows {
		cells := strings.Split(strings.Trim(row, "| "), " | ")
		documents := documentsByPosition[cells[0]]
		if documents == nil {
			t.Errorf("the position %q is not known here", cells[0])
			continue
		}
		names, _, _ := strings.Cut(cells[1], ";")
		want := []string{"now"}
		if cells[0] == "invariants: never" {
			want = nil
		}
		for _, m := range regexp.MustCompile("`([^`]+)`").FindAllStringSubmatch(names, -1) {
			want = append(want, m[1])
		}
		if strings.Contains(names, "states") {
			want = append(want, "build")
		}
		if strings.Contains(names, "branches") {
			want = append(want, "test")
		}
		for _, text := range documents {
			if diff := cmp.Diff(slices.Sorted(slices.Values(want)), availableNames(t, text)); diff != "" {
				t.Errorf("%s: page -, compiler +:\n%s\n%s", cells[0], diff, text)
			}
		}
	}
}

// availableNames substitutes each name for X and returns those that are in scope.
func availableNames(t *testing.T, text string) (names []string) {
	t.Helper()
	for _, name := range allScopeNames {
		expression := "size([" + name + "]) > 0"
		switch name {
		case "visits()":
			expression = `visits("build") > 0`
		case "deployed()":
			expression = `has(deployed("prod").artifact)`
		case "entered()":
			expression = `entered("build")`
		case "approved()":
			expression = `approved("build")`
		case "outcome()":
			expression = `outcome() == ""`
		}
		_, problems := Files([]File{{Name: "w.yaml", Content: []byte(strings.ReplaceAll(text, "X", expression))}})
		refused := false
		for _, p := range problems {
			switch {
			case p.Code == "unknown-name":
				refused = true
			case !p.Warning && p.Code != "wrong-type" && p.Code != "unknown-word" && p.Code != "invariant-broken":
				t.Fatalf("%s: %s\n%s", name, p, text)
			}
		}
		if !refused {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}
