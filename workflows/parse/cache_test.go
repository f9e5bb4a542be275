package parse_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/workflows/parse"
)

// documentVariants lists several versions, some invalid, of documents that depend on
// each other. An empty string means that the document is absent.
var documentVariants = [][]string{
	{"kind: Roles\nmetadata: {name: people}\nspec:\n  users: {ana: {}, ben: {}}\n  roles: {lead: {users: [ana, ben]}, oncall: {users: [ben]}}\n  permissions: [{roles: [lead, oncall], allow: [run.approve]}]",
		"kind: Roles\nmetadata: {name: people}\nspec:\n  users: {ana: {}}\n  roles: {lead: {users: [ana]}, oncall: {}}\n  permissions: [{roles: [lead, oncall], allow: [run.approve]}]",
		"kind: Roles\nmetadata: {name: people}\nspec: {users: {ana: {}}, roles: {lead: {users: [ana]}}}"},
	{"kind: Environment\nmetadata: {name: prod, labels: {tier: prod}}\nspec: {config: {url: x}}", "kind: Environment\nmetadata: {name: prod}\nspec: {promotesFrom: staging, secrets: {key: 'env:KEY'}}", ""},
	{"kind: Environment\nmetadata: {name: staging, labels: {tier: prod}}\nspec: {config: {url: x}, breakGlass: {roles: [oncall]}}", "kind: Environment\nmetadata: {name: staging}\nspec: {promotesFrom: prod}", ""},
	{"kind: Policy\nmetadata: {name: two}\nspec: {environments: [prod], require: [{name: two, expression: 'size(approvals) >= 2'}]}",
		"kind: Policy\nmetadata: {name: two}\nspec: {environments: [pro*], workflows: [ship], require: [{name: url, expression: 'env.config.url != \"\"'}]}", ""},
	{"kind: TaskKind\nmetadata: {name: job}\nspec: {runs: repeatable, inputs: {n: int}, outputs: {out: string}}", "kind: TaskKind\nmetadata: {name: job}\nspec: {runs: once, outputs: {out: int, more: string}}", ""},
	{"kind: Channel\nmetadata: {name: chat}\nspec: {url: 'env:CHAT', templates: {short: 'run ${{ run.id }}'}}", "kind: Channel\nmetadata: {name: chat}\nspec: {url: 'env:CHAT'}", ""},
	{"kind: Workflow\nmetadata: {name: child}\nspec:\n  initial: a\n  inputs: {x: {type: int}}\n  outputs: {y: {type: string, value: '${{ a.out }}'}}\n  states: {a: {task: job, with: {n: 1}, next: done}, done: {final: succeeded}}",
		"kind: Workflow\nmetadata: {name: child}\nspec:\n  initial: a\n  states: {a: {workflow: {name: parent}, next: done}, done: {final: succeeded}}", ""},
	{"kind: Workflow\nmetadata: {name: parent}\nspec:\n  initial: a\n  notify: [{when: 'true', channel: chat, template: short}]\n  states:\n    a: {workflow: {name: child, inputs: {x: 1}}, next: b}\n    b: {task: job, environment: prod, with: {n: '${{ size(env.config.url) }}'}, next: done}\n    done: {final: succeeded}",
		"kind: Workflow\nmetadata: {name: parent}\nspec:\n  initial: a\n  states:\n    a: {forEach: {environments: {labels: {tier: prod}}, as: e, do: {task: job, environment: '${{ e }}', secrets: [key], with: {n: 1}}}, next: done}\n    done: {final: succeeded}", ""},
	{"kind: Workflow\nmetadata: {name: ship}\nspec:\n  initial: ok\n  states:\n    ok: {approval: {quorum: [{role: oncall, count: 1}], rule: 'approvals.exists(a, \"lead\" in a.roles)', environments: [prod]}, next: done, onFail: bad}\n    done: {final: succeeded}\n    bad: {final: failed, page: oncall}",
		"kind: Workflow\nmetadata: {name: ship}\nspec:\n  initial: go\n  states:\n    go: {deploy: {environment: prod, strategy: canary, artifact: 'sha256:1', steps: [{weight: 10}, {weight: 100}]}, onInconclusive: next, next: done}\n    next: {task: job, environment: staging, with: {n: 1}, next: done}\n    done: {final: succeeded}"},
	{"kind: Workflow\nmetadata: {name: back}\nspec:\n  initial: go\n  states:\n    go: {deploy: {environment: staging, strategy: canary, artifact: 'sha256:1', steps: [{weight: 10}, {weight: 100}]}, onInconclusive: next, next: done}\n    next: {task: job, environment: prod, with: {n: 1}, next: done}\n    done: {final: succeeded}", ""},
	{"kind: WorkflowTemplate\nmetadata: {name: base}\nspec:\n  initial: a\n  states: {a: {task: job, with: {n: 1}, next: done}, done: {final: succeeded}}",
		"kind: WorkflowTemplate\nmetadata: {name: base}\nspec:\n  initial: a\n  states: {a: {task: job, with: {n: none}, next: done}, done: {final: failed}}",
		"kind: WorkflowTemplate\nmetadata: {name: base}\nspec: {extends: base}", ""},
	{"kind: Workflow\nmetadata: {name: short}\nspec: {extends: base, states: {a: {environment: prod}}}", "kind: Workflow\nmetadata: {name: short}\nspec: {extends: base, states: {a: null}, initial: done}", ""},
	{"kind: Workflow\nmetadata: {name: other}\nspec: {extends: base}", ""},
	{"kind: Scenario\nmetadata: {name: s}\nspec:\n  workflow: ship\n  environments: {prod: {}}\n  people: [{at: 1m, user: ben, approves: ok}]\n  expect: {notified: [{channel: chat, times: 0}]}", ""},
}

func TestCache_MatchesUncachedResults(t *testing.T) {
	random := rand.New(rand.NewPCG(7, 11))
	cache, chosen := &parse.Cache{}, make([]int, len(documentVariants))
	var alive []*parse.Set // keeps cache entries alive
	seen := map[string]bool{}
	for round := range 250 {
		for range 1 + random.IntN(2) {
			i := random.IntN(len(documentVariants))
			chosen[i] = random.IntN(len(documentVariants[i]))
		}
		var files []parse.File
		for i, v := range chosen {
			if text := documentVariants[i][v]; text != "" { // occasionally vary the file name and the line
				files = append(files, parse.File{Name: fmt.Sprintf("%d%d.yaml", i, random.IntN(10)/9), Content: []byte(strings.Repeat("\n", random.IntN(10)/9) + "apiVersion: penstock/v1\n" + text + "\n"), Source: "test"})
			}
		}
		want, problems := parse.Files(files)
		got, found := cache.Lay(nil, files, nil)
		if diff := cmp.Diff(problems, found); diff != "" {
			t.Fatalf("round %d, %v: other problems (-everything +cache):\n%s", round, chosen, diff)
		}
		if diff := cmp.Diff(want.Documents, got.Documents); diff != "" || want.Catalog().Digest != got.Catalog().Digest {
			t.Fatalf("round %d, %v: other documents (-everything +cache):\n%s", round, chosen, diff)
		}
		for name, w := range want.Catalog().Workflows {
			if diff := cmp.Diff(w.Origin, got.Catalog().Workflows[name].Origin); diff != "" {
				t.Fatalf("round %d: %s has another origin:\n%s", round, name, diff)
			}
		}
		for _, p := range problems {
			seen[p.Code] = true
		}
		if alive = append(alive, got); len(alive) > 20 {
			alive = slices.Delete(alive, 0, 1)
		}
	}
	for _, code := range []string{"lock-order", "quorum-too-large", "unknown-config", "starts-itself", "needs-refused", "promotes-in-a-circle", "selects-nothing", "extends-itself"} {
		if !seen[code] {
			t.Errorf("no round had the problem %s", code)
		}
	}
}

func TestCache_RecompilesOnlyAffectedDocuments(t *testing.T) {
	cache := &parse.Cache{}
	doc := func(name, state string) parse.File {
		return parse.File{Name: name + ".yaml", Content: []byte("apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: " + name + "}\nspec: {initial: " + state + ", states: {" + state + ": {final: succeeded}}}\n")}
	}
	one, _ := cache.Lay(nil, []parse.File{doc("a", "x"), doc("b", "x")}, nil)
	two, problems := cache.Lay(one.Documents, []parse.File{doc("b", "y")}, func(parse.Document, parse.File) bool { return false })
	if len(problems) > 0 || one.Catalog().Workflows["a"] != two.Catalog().Workflows["a"] || one.Catalog().Workflows["b"] == two.Catalog().Workflows["b"] {
		t.Errorf("a is not shared, or b is: %v", problems)
	}
}

func TestCache_CompilesOncePerTemplateVersion(t *testing.T) {
	cache := &parse.Cache{}
	lay := func(last string) *parse.Set {
		text := "apiVersion: penstock/v1\nkind: WorkflowTemplate\nmetadata: {name: base}\nspec: {initial: a, states: {a: {final: " + last + "}}}\n" +
			"---\napiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: w}\nspec: {extends: base}\n"
		set, problems := cache.Lay(nil, []parse.File{{Name: "a.yaml", Content: []byte(text)}}, nil)
		if len(problems) > 0 {
			t.Fatal(parse.Text(problems))
		}
		return set
	}
	one, two, again := lay("succeeded"), lay("failed"), lay("failed")
	a, b := one.Catalog().Workflows["w"], two.Catalog().Workflows["w"]
	if a.Spec.States["a"].Final != "succeeded" || b.Spec.States["a"].Final != "failed" {
		t.Errorf("the states are %+v and %+v", a.Spec.States["a"], b.Spec.States["a"])
	}
	runtime.GC()
	if again.Catalog().Workflows["w"] != b || lay("succeeded").Catalog().Workflows["w"] != a {
		t.Error("it was compiled again for a template that had not changed")
	}
	runtime.KeepAlive([]*parse.Set{one, two}) // the cache holds its entries weakly
}

// A stricter check, or a change to another document, must not deactivate a document.
func TestCache_KeepsActiveDocumentWithErrors(t *testing.T) {
	cache := &parse.Cache{}
	text := "apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: old}\nspec:\n  initial: a\n  title: '${{ nobody.knows }}'\n" +
		"  states:\n    a: {approval: {quorum: [{role: gone, count: 1}], rule: 'approvals.all('}, next: b, onFail: b}\n    b: {final: succeeded}\n"
	bad, problems := parse.Files([]parse.File{{Name: "a.yaml", Content: []byte(text)}})
	if !parse.Failed(problems) || len(bad.Documents) > 0 {
		t.Fatal("it is good")
	}
	set, problems := cache.Load(bad.Given, bad.Given)
	w := set.Catalog().Workflows["old"]
	if w == nil || len(set.Broken) != 1 || !parse.Failed(problems) {
		t.Fatalf("%v, %v, %v", w, set.Broken, problems)
	}
	rule := w.Spec.States["a"].Approval.Rule
	if ok, err := rule.Bool(t.Context(), map[string]any{"approvals": []any{}}); ok || err == nil {
		t.Errorf("a rule that cannot be compiled gives %v, %v", ok, err)
	}
	if v, err := w.Spec.Title.Eval(t.Context(), map[string]any{}); err == nil {
		t.Errorf("a text that cannot be compiled gives %v", v)
	}
	runtime.GC()
	if again, _ := cache.Load(bad.Given, bad.Given); again.Catalog().Workflows["old"] != w {
		t.Error("it is compiled again, though nothing has changed")
	}
	runtime.KeepAlive(set) // the cache holds its entries weakly
	if today, _ := cache.Load(bad.Given, nil); today.Catalog().Workflows["old"] != nil {
		t.Error("one that is not in force comes into force")
	}
}
