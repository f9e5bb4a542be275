package parse

import (
	"context"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"cel.dev/cel-go/cel"
	"github.com/penstock-cd/penstock/workflows"
)

// allPositionsYAML has the placeholder X at every position that accepts an
// expression.
const allPositionsYAML = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w, labels: {tried: 'no'}}
spec:
  title: '${{ X }}!'
  inputs: {b: {type: bool}}
  outputs: {b: {type: bool, value: '${{ X }}'}}
  triggers: [{event: a, when: 'X', inputs: {b: '${{ X }}'}}, {schedule: {cron: '0 2 * * *'}, when: 'X', inputs: {b: '${{ X }}'}}]
  concurrency: {key: '${{ X }}!'}
  initial: a
  states:
    a:
      parallel:
        t: {task: test, with: {repository: '${{ X }}!', commit: c}, retry: {attempts: 2, when: 'X'}, undo: {task: command, with: {run: ['${{ X }}!']}}}
      gate: [{name: g, require: 'X', warn: 'X', message: '${{ X }}!'}]
      events: [{event: a, when: 'X', to: b}]
      transitions: [{when: 'X', to: b}, {to: b}]
    b:
      approval: {rule: 'X', reject: 'X', auto: 'X', message: '${{ X }}!', expires: 1h}
      next: c
      onFail: c
    c:
      deploy:
        environment: e
        strategy: canary
        artifact: '${{ X }}!'
        with: {args: ['${{ X }}!'], env: {A: '${{ X }}!'}}
        steps: [{weight: 5}, {analyze: 10m}, {weight: 100}]
        analysis: [{name: m, query: {prometheus: q}, every: 1m, pass: 'X', fail: 'X'}]
      next: f
      onFail: f
    f:
      forEach:
        in: 'X ? ["e"] : []'
        as: member
        do: {deploy: {environment: '${{ member }}', strategy: recreate, artifact: '${{ X }}!'}}
      next: g
      onFail: g
    g: {workflow: {name: child, inputs: {b: '${{ X }}'}}, next: h, onFail: h}
    h: {wait: {until: 'X ? now : now'}, next: i}
    i: {wait: {event: a, when: 'X'}, next: j}
    j: {task: command, with: {run: ['${{ X }}!']}, undo: {task: command, with: {run: ['${{ X }}!']}}, next: z, onFail: z}
    z: {final: succeeded}
  finally: [{task: command, with: {run: ['${{ X }}!']}}]
  notify: [{when: 'X', channel: n}]
  invariants: [{never: 'labels.tried == "yes" && X'}]
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: child}
spec: {inputs: {b: {type: bool}}, initial: z, states: {z: {final: succeeded}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: e}
spec: {require: [{name: r, expression: 'X', message: '${{ X }}!'}]}
---
apiVersion: penstock/v1
kind: Policy
metadata: {name: p}
spec: {require: [{name: r, expression: 'X', message: '${{ X }}!'}]}
---
apiVersion: penstock/v1
kind: Channel
metadata: {name: n}
spec: {templates: {t: '${{ X }}!'}}
`

// compileAtAllPositions returns the programs for an expression at every position. It
// disables the cost estimate check.
func compileAtAllPositions(t *testing.T, expression string) map[string]workflows.Program {
	t.Helper()
	maxEstimatedCost = math.MaxUint64
	defer func() { maxEstimatedCost = CostLimit }()
	text := strings.ReplaceAll(allPositionsYAML, "X", expression)
	set, problems := Files([]File{{Name: "w.yaml", Content: []byte(text)}})
	if Failed(problems) {
		t.Fatal(Text(problems))
	}
	programs := map[string]workflows.Program{}
	c := set.Catalog()
	walkPrograms("", reflect.ValueOf([]any{c.Workflows, c.Environments, c.Policies, c.Channels}), func(path string, p workflows.Program) { programs[path] = p })
	if want := strings.Count(text, expression); len(programs) != want {
		t.Fatalf("%d programs, the file has %d expressions", len(programs), want)
	}
	return programs
}

// walkPrograms calls found for every program in a definition, using reflection.
func walkPrograms(path string, v reflect.Value, found func(string, workflows.Program)) {
	switch v.Kind() {
	case reflect.Pointer, reflect.Interface:
		if v.Kind() == reflect.Interface && !v.IsNil() {
			if p, ok := v.Interface().(workflows.Program); ok {
				found(path, p)
				return
			}
		}
		if !v.IsNil() {
			walkPrograms(path, v.Elem(), found)
		}
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				walkPrograms(path+"."+v.Type().Field(i).Name, v.Field(i), found)
			}
		}
	case reflect.Slice:
		for i := range v.Len() {
			walkPrograms(fmt.Sprintf("%s[%d]", path, i), v.Index(i), found)
		}
	case reflect.Map:
		for _, key := range v.MapKeys() {
			walkPrograms(path+"."+key.String(), v.MapIndex(key), found)
		}
	}
}

// expensiveExpr quickly exceeds the cost limit by doubling a string until it is 6.5
// MB long.
var expensiveExpr = func() string {
	e := "size(a11) > 0"
	for i := 11; i > 0; i-- {
		e = fmt.Sprintf("cel.bind(a%d, a%d + a%d, %s)", i, i-1, i-1, e)
	}
	return fmt.Sprintf("cel.bind(a0, %q, %s)", strings.Repeat("x", 3200), e)
}()

func TestCostLimit_AppliesAtAllPositions(t *testing.T) {
	for path, p := range compileAtAllPositions(t, expensiveExpr) {
		if _, err := p.Eval(t.Context(), map[string]any{}); !isCostLimitError(err) {
			t.Errorf("%s: %v, want the cost limit", path, err)
		}
		parts := []any{p}
		if data, ok := p.(*template); ok {
			if parts, ok = data.root.(stringTemplate); !ok {
				parts = []any{data.root}
			}
		}
		for _, part := range parts {
			if p, ok := part.(*program); ok {
				checkExplainHitsCostLimit(t, path, p)
			}
		}
	}
}

func isCostLimitError(err error) bool {
	return err != nil && strings.Contains(err.Error(), "cost limit exceeded")
}

// checkExplainHitsCostLimit checks the cost limit in both explanation programs:
// tracking and partial.
func checkExplainHitsCostLimit(t *testing.T, path string, p *program) {
	t.Helper()
	if x := p.Explain(t.Context(), map[string]any{}); !strings.Contains(x.Error, "cost limit exceeded") {
		t.Errorf("%s: explained as %v, %q, want the cost limit", path, x.Value, x.Error)
	}
	e, err := p.loadExplainer()
	if err != nil {
		t.Fatal(err)
	}
	vars, err := cel.PartialVars(map[string]any{}, cel.AttributePattern("run"))
	if err != nil {
		t.Fatal(err)
	}
	if _, _, err := e.partial.ContextEval(t.Context(), vars); !isCostLimitError(err) {
		t.Errorf("%s: partially evaluated: %v, want the cost limit", path, err)
	}
}

func TestCanceledContext_StopsAllPositions(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for path, p := range compileAtAllPositions(t, `lists.range(2000).all(i, i >= 0)`) {
		if v, err := p.Eval(ctx, map[string]any{}); err == nil {
			t.Errorf("%s went on and gave %v", path, v)
		}
		if x, ok := p.(*program); ok {
			if x := x.Explain(ctx, map[string]any{}, "run"); x.Error == "" {
				t.Errorf("%s: its explanation went on and gave %v", path, x.Value)
			}
		}
	}
}

// checkConditionWithInputs returns the problems of a workflow with the given inputs
// and condition.
func checkConditionWithInputs(inputs, condition string) []workflows.Problem {
	text := "apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: w}\nspec:\n  inputs: {" + inputs + "}\n  initial: a\n  states:\n    a:\n      wait: {for: 1m}\n" +
		"      transitions:\n        - when: >-\n            " + condition + "\n          to: b\n        - {to: b}\n    b: {final: succeeded}\n"
	_, problems := Files([]File{{Name: "w.yaml", Content: []byte(text)}})
	return problems
}

func TestCostEstimate_RejectsExpensiveExpressions(t *testing.T) {
	tests := []struct {
		name, inputs, condition string
		refused                 bool
	}{
		{"a loop", "l: {type: list(string)}", `inputs.l.all(x, x != "")`, false},
		{"a loop over long texts", "l: {type: list(string)}, s: {type: string}", `inputs.l.all(x, x != inputs.s)`, false},
		{"a loop in a loop", "l: {type: list(string)}", `inputs.l.all(x, inputs.l.exists(y, y == x))`, true},
		{"a loop in a loop in a loop", "l: {type: list(int)}", `inputs.l.all(x, inputs.l.exists(y, inputs.l.exists(z, x + y + z > 0)))`, true},
		{"a loop over a part in a loop", "l: {type: list(string)}", `inputs.l.all(x, inputs.l.slice(0, 20).exists(y, y == x))`, false},
		{"a loop of 100 in a loop of 1,000", "l: {type: list(int)}", `inputs.l.all(x, lists.range(100).exists(y, y == x))`, false},
		{"a text that doubles", "s: {type: string}", expensiveExpr, true},
		{"a large range", "n: {type: int}", `lists.range(1000000).all(i, i != inputs.n)`, true},
		{"10^9", "n: {type: int}", `lists.range(1000).all(a, lists.range(1000).all(b, lists.range(1000).all(c, a + b + c != inputs.n)))`, true},
		{"contains on long texts in a loop", "l: {type: list(string)}, s: {type: string}", `inputs.l.exists(x, inputs.s.contains(x))`, true},
		{"contains on a short text", "l: {type: list(string)}, s: {type: string, pattern: '^[a-z]{1,8}$'}", `inputs.l.exists(x, x.contains(inputs.s))`, false},
		{"a pattern that is not anchored", "l: {type: list(string)}, s: {type: string, pattern: '[a-z]{1,8}'}", `inputs.l.exists(x, x.contains(inputs.s))`, true},
		{"a list as text", "l: {type: list(string)}", `inputs.l.join(", ") != ""`, false},
		{"the different ones in their order", "l: {type: list(string)}", `inputs.l.distinct().sort().join(", ") != ""`, false},
		{"a text taken apart and put together", "s: {type: string}", `inputs.s.split(",").join("-") != ""`, false},
		{"another text", "s: {type: string}", `regex.replace(inputs.s, "[^a-z]", "-") != ""`, false},
		{"values as JSON", "l: {type: list(string)}", `json.encode({"all": inputs.l}) != yaml.encode(inputs.l)`, false},
		{"values of JSON", "s: {type: string}", `json.parse(inputs.s).?level.orValue(0) > 1 && json.parse(inputs.s, int).hasValue()`, false},
		{"all as JSON for each", "l: {type: list(string)}", `inputs.l.all(x, json.encode(inputs.l) != x)`, true},
		{"a list sorted for each of its items", "l: {type: list(string)}", `inputs.l.all(x, inputs.l.sort()[0] != x)`, true},
		{"contains on one of few", "l: {type: list(string)}, s: {type: string, enum: [red, green]}", `inputs.l.exists(x, x.contains(inputs.s))`, false},
	}
	for _, tt := range tests {
		problems := checkConditionWithInputs(tt.inputs, tt.condition)
		if tt.refused != (len(problems) == 1 && problems[0].Code == "too-expensive" && problems[0].Pos.Line == 12) || !tt.refused && len(problems) > 0 {
			t.Errorf("%s: refused %v, want %v\n%s", tt.name, len(problems) > 0, tt.refused, Text(problems))
		}
	}
}

// stringsAndListsYAML is a workflow whose inputs and task outputs are strings and
// lists.
const stringsAndListsYAML = `
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  inputs: {known: {type: list(string)}, branch: {type: string}, from: {type: string}, labels: {type: map(string)}, some: {type: any}}
  initial: verify
  states:
    verify:
      parallel: {test: {task: test, with: {repository: r, commit: c}}, scan: {task: scan, with: {artifact: a}}, tell: {task: command, with: {run: [a]}}}
      next: end
      onFail: end
    end: {final: succeeded}
`

// maxSizeScope returns values of the largest size that estimates assume. The strings
// in a list differ only at the end.
func maxSizeScope() map[string]any {
	words := func(of string) (list []any) {
		for i := range assumedListItems {
			list = append(list, strings.Repeat("x", assumedNameBytes-5)+fmt.Sprint(of, i*7919%9000+1000))
		}
		return list
	}
	labels, findings := map[string]any{}, []any{}
	for i, word := range words("f") {
		labels[word.(string)] = word
		short := word.(string)[assumedNameBytes-assumedNestedItems:]
		findings = append(findings, map[string]any{"id": short, "package": short, "severity": "high", "score": float64(i), "files": []any{short}})
	}
	text, files, commits := strings.Repeat("ab/c,d-1", assumedStringBytes/8), []any{}, []any{}
	for range assumedNestedItems {
		files = append(files, "docs/some/file.1.txt")
	}
	for range assumedListItems {
		commits = append(commits, map[string]any{"added": files, "modified": files, "removed": files})
	}
	return map[string]any{
		"event":  map[string]any{"data": map[string]any{"commits": commits}},
		"inputs": map[string]any{"known": words("k"), "branch": text, "from": strings.Repeat("ab/c,d-2", assumedStringBytes/8), "labels": labels, "some": words("s")},
		"verify": map[string]any{"test": map[string]any{"failures": words("t"), "failed": int64(assumedListItems)}, "scan": map[string]any{"findings": findings},
			"tell": map[string]any{"output": map[string]any{"names": words("n"), "name": "a,b"}}},
	}
}

// Typical string and list expressions are accepted, and their actual cost does not
// exceed the estimate.
func TestCostEstimate_BoundsActualCost(t *testing.T) {
	set, problems := Files([]File{{Name: "w.yaml", Content: []byte(stringsAndListsYAML)}})
	if Failed(problems) {
		t.Fatal(Text(problems))
	}
	c, values := set.Catalog(), maxSizeScope()
	for _, source := range []string{
		`verify.test.failures.join(", ")`,
		`string(verify.test.failed) + " failed: " + verify.test.failures.sort().join("\n")`,
		`verify.test.failures.distinct().sort().join(", ")`,
		`(verify.test.failures + inputs.known).distinct().sort().join(", ")`,
		`verify.test.failures.filter(f, !(f in inputs.known)).join(", ")`,
		`verify.test.failures.all(f, f in inputs.known || f.startsWith("flaky"))`,
		`verify.test.failures.map(f, f.split("/")[0]).distinct().size()`,
		`verify.test.failures.transformList(i, f, string(i + 1) + ". " + f).join("\n")`,
		`sets.contains(inputs.known, verify.test.failures) || sets.intersects(inputs.known, verify.test.failures)`,
		`inputs.known.hasAll(verify.test.failures) && inputs.known.hasOnly(verify.test.failures)`,
		`verify.scan.findings.filter(f, f.severity == "high").map(f, f.id + " in " + f.package).join(", ")`,
		`verify.scan.findings.map(f, "%s (%s)".format([f.id, f.severity])).join(", ")`,
		`verify.scan.findings.sortBy(f, -f.score).map(f, f.package).distinct().join(", ")`,
		`verify.scan.findings.all(f, f.files.exists(p, p.startsWith("c/")))`,
		`event.data.commits.exists(c, (c.added + c.modified + c.removed).exists(f, !f.startsWith("docs/")))`,
		`event.data.commits.exists(c, [c.added, c.modified, c.removed].flatten().exists(f, f.startsWith("api/")))`,
		`verify.scan.findings.all(f, (f.files + f.files).exists(p, p.startsWith("c/")))`,
		`verify.scan.findings.map(f, f.files).flatten().size() > 0`,
		`verify.scan.findings.map(f, f.id + ": " + f.files.join(" ")).join("\n")`,
		`verify.tell.output.names.sort().join(", ")`,
		`verify.tell.output.names.map(n, string(n)).distinct().sort().join(", ")`,
		`verify.tell.?output.?names.orValue([]).join(", ")`,
		`verify.tell.output.name.split(",").join("-")`,
		`inputs.some.distinct().join(", ")`,
		`inputs.labels.map(k, k + "=" + inputs.labels[k]).sort().join(", ")`,
		`inputs.branch.split(",").map(x, x.trim()).filter(x, x != "").distinct().sort().join("-")`,
		`inputs.branch.split(",").exists(x, x in inputs.known)`,
		`inputs.branch.replace(inputs.from, "").replace("/", "-").lowerAscii()`,
		`inputs.branch.substring(inputs.branch.indexOf(inputs.from) + 1)`,
		`regex.replace(inputs.branch, "[^a-z0-9]+", "-")`,
		`regex.replace(inputs.branch, "([a-z]+)/([a-z]+)", "\\2-\\1")`,
		`regex.extractAll(inputs.branch, "[a-z]-[0-9]+").map(k, "https://tickets.acme.example/" + k).distinct().join("\n")`,
		`json.encode({"failures": verify.test.failures.slice(0, 900)})`,
	} {
		compiled, problems := Expression(c, c.Workflows["w"], source)
		if len(problems) > 0 {
			t.Error(Text(problems))
			continue
		}
		in := compiled.(*program).env
		checked, issues := in.env.Compile(source)
		if issues.Err() != nil {
			t.Fatal(issues.Err())
		}
		estimate, err := baseEnv().EstimateCost(checked, sizeEstimator{&scope{typedEnv: in}})
		if err != nil {
			t.Fatal(err)
		}
		p, err := in.planProgram(checked, nil, cel.OptTrackCost)
		if err != nil {
			t.Fatal(err)
		}
		_, details, err := p.ContextEval(t.Context(), values)
		if err != nil {
			t.Errorf("%s: %v", source, err)
		} else if cost := *details.ActualCost(); cost > estimate.Max {
			t.Errorf("%s cost %d, the estimate was %d", source, cost, estimate.Max)
		}
	}
}

// An oversized string must be rejected before it is built, because cost is charged
// only afterward.
func TestEval_RejectsOversizedStrings(t *testing.T) {
	set, _ := Files([]File{{Name: "w.yaml", Content: []byte(stringsAndListsYAML)}})
	c := set.Catalog()
	long := strings.Repeat("a", 100_000)
	values := map[string]any{"inputs": map[string]any{"known": make([]any, 40_000), "branch": long, "from": long}}
	for i := range 40_000 {
		values["inputs"].(map[string]any)["known"].([]any)[i] = ""
	}
	maxEstimatedCost = math.MaxUint64
	defer func() { maxEstimatedCost = CostLimit }()
	for _, source := range []string{`inputs.known.join(inputs.from)`, `inputs.branch.replace("a", inputs.from)`, `regex.replace(inputs.branch, "a", inputs.from)`} {
		p, problems := Expression(c, c.Workflows["w"], source)
		if p == nil {
			t.Fatal(Text(problems))
		}
		if _, err := p.Eval(t.Context(), values); err == nil || !strings.Contains(err.Error(), "too long") {
			t.Errorf("%s: %v", source, err)
		}
	}
}

func TestMacros_NestingLimit(t *testing.T) {
	bind, all := "a0 > 0", "true"
	for i := range 40 {
		bind = fmt.Sprintf("cel.bind(a%d, inputs.n, %s)", i, bind)
		all = fmt.Sprintf("[1].all(a%d, %s)", i, all)
	}
	for _, condition := range []string{bind, all} {
		if problems := checkConditionWithInputs("n: {type: int}", condition); len(problems) != 1 || problems[0].Code != "too-deep" {
			t.Error(Text(problems))
		}
	}
	chain := "[1]" + strings.Repeat(".map(x, x + 1)", 40) + ".size() > 0"
	if problems := checkConditionWithInputs("n: {type: int}", chain); len(problems) > 0 {
		t.Error(Text(problems))
	}
}

// Typical approval rules must be accepted.
func TestCostEstimate_AcceptsApprovalRules(t *testing.T) {
	for _, rule := range []string{
		`approvals.exists(a, a.user != run.requestedBy && !(a.user in run.authors))`,
		`approvals.filter(a, "dba" in a.roles).size() >= 2 && rejections.size() == 0`,
		`approvals.exists(a, approvals.exists(b, a.user != b.user && "dba" in a.roles && "dba" in b.roles))`,
		`approvals.all(a, a.roles.exists(r, r in ["dba", "boss"])) && approvals.map(a, a.user).all(u, !(u in run.authors))`,
		`attestations.exists(a, a.type == "build" && a.verified && a.digest == artifact.digest)`,
		`approvals.filter(a, !(a.user in run.authors)).map(a, a.user).distinct().size() > 1`,
		`sets.contains(approvals.map(a, a.user), ["marta", "li"]) && approvals.exists(a, a.comment.contains("risk accepted"))`,
		`run.startedAt + duration("1h") < now && artifact.digest.matches("^sha256:[0-9a-f]{64}$")`,
	} {
		_, problems := Files([]File{{Name: "e.yaml", Content: []byte("apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: e}\nspec:\n  require:\n    - name: r\n      expression: >-\n        " + rule + "\n")}})
		if len(problems) > 0 {
			t.Error(Text(problems))
		}
	}
}

// Limits are set when a program is created, so only one place may create programs.
func TestPrograms_CreatedInOnePlace(t *testing.T) {
	files, err := filepath.Glob("*.go")
	if err != nil {
		t.Fatal(err)
	}
	var made []string
	for _, name := range files {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for range strings.Count(string(text), "."+"Program(") {
			made = append(made, name)
		}
	}
	if len(made) != 1 || made[0] != "program.go" {
		t.Errorf("programs are made in %v", made)
	}
}

// A standalone expression is evaluated as written, including whitespace and line
// breaks.
func TestExpression_PreservesWhitespace(t *testing.T) {
	c := loadValidSet(t).Catalog()
	for source, want := range map[string]any{
		`"a  b".size()`:                 int64(4),
		"1 + // one\n 2":                int64(3),
		"\"\"\"a\nb\"\"\" == \"a\\nb\"": true,
	} {
		p, problems := Expression(c, c.Workflows["checkout-release"], source)
		if p == nil {
			t.Errorf("%q: %s", source, Text(problems))
			continue
		}
		if got, err := p.Eval(t.Context(), map[string]any{}); err != nil || got != want {
			t.Errorf("%q gives %v (%T), %v; want %v", source, got, got, err, want)
		}
	}
	_, problems := Expression(c, c.Workflows["checkout-release"], "1 > 0 &&\n  inputz.x")
	if len(problems) != 1 || problems[0].Pos.Line != 2 || problems[0].Pos.Column != 3 {
		t.Errorf("the problem of the second line is %+v", problems)
	}
}

// The cost limit also applies to standalone expressions and to those from
// Program.Compile.
func TestCostLimit_AppliesToStandaloneExpressions(t *testing.T) {
	maxEstimatedCost = math.MaxUint64
	defer func() { maxEstimatedCost = CostLimit }()
	c := loadValidSet(t).Catalog()
	p, problems := Expression(c, c.Workflows["checkout-release"], expensiveExpr)
	if p == nil {
		t.Fatal(Text(problems))
	}
	variant, err := p.(*program).Compile(expensiveExpr)
	if err != nil {
		t.Fatal(err)
	}
	for name, p := range map[string]workflows.Program{"asked": p, "variant": variant} {
		if _, err := p.Eval(t.Context(), map[string]any{}); !isCostLimitError(err) {
			t.Errorf("%s: %v, want the cost limit", name, err)
		}
		checkExplainHitsCostLimit(t, name, p.(*program))
	}
}
