package parse

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/workflows"
)

const shorthandDependencies = `
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: live}
spec: {secrets: {db: 'env:DB', api: 'env:API'}}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec: {roles: {manager: {users: [ana]}}}
`

func shopDocument(kind, spec string) string {
	return "apiVersion: penstock/v1\nkind: " + kind + "\nmetadata: {name: shop}\nspec:\n" + spec + "\n"
}

func mustParseShop(t *testing.T, text string) *Set {
	t.Helper()
	set, problems := parseOneFile(t, text+shorthandDependencies)
	if Failed(problems) {
		t.Fatalf("%s\n%s", Text(problems), text)
	}
	return set
}

// specWithoutPositions returns the spec of the workflow shop as JSON values.
func specWithoutPositions(t *testing.T, set *Set) (spec any) {
	t.Helper()
	text, err := json.Marshal(set.Catalog().Workflows["shop"].Spec)
	if err == nil {
		err = json.Unmarshal(regexp.MustCompile(`"pos":\{[^}]*\}`).ReplaceAll(text, []byte(`"pos":0`)), &spec)
	}
	if err != nil {
		t.Fatal(err)
	}
	return spec
}

// Stored definitions are expanded whenever they are loaded, so these expansions must
// never change.
var expansions = map[string]struct{ short, long string }{
	"a release": {`
  repository: &url git@git.acme.example:acme/shop.git
  secrets: [db]
  triggers: [{on: merge}, {on: tag, tag: 'v*', when: event.source != "mirror"}]
  steps:
    build: {task: build}
    unit: &test {task: test, with: {suite: *url}}
    verify:
      parallel:
        test: *test
        source: {task: scan}
        binary: {task: scan, with: {artifact: '${{ build.digest }}'}}
        other: {task: command, with: {run: [ls], repository: ''}}
      gate: [{name: tests, require: test.failed == 0}]
    soak: {wait: {for: 1m}}
    approve: {approval: {quorum: [{role: manager, count: 1}], expires: 1h}}
    migrate: {task: command, environment: live, with: {run: [up], env: {KEY: 'secret:api'}}, undo: {task: command, with: {run: [down]}}}
    ship: {deploy: {environment: live, strategy: recreate, artifact: a}, onFail: revert}
    smoke: {task: command, environment: live, secrets: [], with: {run: [smoke], commit: main}}
  states:
    revert: {compensate: [migrate], next: failed, onFail: failed}
  finally: [{task: command, with: {run: [tidy]}}]`, `
  title: shop ${{ inputs.commit.substring(0, 7) }}
  inputs:
    commit: {type: string, pattern: '^[0-9a-f]{40}$', description: full commit hash}
    branch: {type: string, default: '', description: branch that must contain the commit}
  triggers:
    - event: dev.cdevents.change.merged.*
      when: E.?url.orValue("").matches("(?i)^$|^([a-z+]+://)?([^/@]*@)?git\\.acme\\.example[:/]") && E.repository == "acme/shop" && E.branch == E.defaultBranch && E.fork == false
      inputs: {commit: '${{ E.commit }}'}
    - event: dev.cdeventsx.penstock-tag.created.*
      when: E.?url.orValue("").matches("(?i)^$|^([a-z+]+://)?([^/@]*@)?git\\.acme\\.example[:/]") && E.repository == "acme/shop" && E.tag.matches("(?s)^(v[^/]*)$") && E.defaultBranch != "" && E.fork == false && (event.source != "mirror")
      inputs: {commit: '${{ E.commit }}', branch: '${{ E.defaultBranch }}'}
  initial: build
  states:
    build: {task: build, with: {SOURCE, branch: '${{ inputs.branch }}'}, next: unit, onFail: failed}
    unit:
      task: test
      with: {SOURCE, suite: URL}
      transitions: [{when: outcome == "succeeded" && unit.failed > 0, to: failed}]
      next: verify
      onFail: failed
    verify:
      parallel:
        test: {task: test, with: {SOURCE, suite: URL}}
        source: {task: scan, with: {SOURCE}}
        binary: {task: scan, with: {artifact: '${{ build.digest }}'}}
        other: {task: command, with: {run: [ls], repository: ''}}
      gate: [{name: tests, require: test.failed == 0}]
      next: soak
      onFail: failed
    soak: {wait: {for: 1m}, next: approve}
    approve: {approval: {quorum: [{role: manager, count: 1}], expires: 1h}, next: migrate, onReject: rejected, onExpire: expired}
    migrate:
      task: command
      environment: live
      secrets: [db, api]
      with: {run: [up], env: {KEY: 'secret:api'}, SOURCE}
      undo: {task: command, with: {run: [down], SOURCE}}
      next: ship
      onFail: failed
    ship: {deploy: {environment: live, strategy: recreate, artifact: a}, secrets: [db], next: smoke, onFail: revert}
    smoke: {task: command, environment: live, with: {run: [smoke], repository: URL, commit: main}, next: succeeded, onFail: failed}
    revert: {compensate: [migrate], next: failed, onFail: failed}
    succeeded: {final: succeeded}
    failed: {final: failed}
    rejected: {final: rejected}
    expired: {final: expired}
  finally: [{task: command, with: {run: [tidy], SOURCE}}]`},
	"an image needs no commit": {`
  repository: git@git.acme.example:acme/shop.git
  triggers: [{on: image, image: shop, branch: main}]
  steps: {image: {task: image, with: {image: '${{ inputs.image }}'}}}`, `
  inputs: {image: {type: string, description: image with its tag or digest}}
  triggers:
    - event: dev.cdevents.artifact.published.*
      when: E.image.matches("(?s)^shop[:@][^/]+$") && E.branch == "main" && E.fork == false
      inputs: {image: '${{ E.image }}'}
  initial: image
  states:
    image: {task: image, with: {image: '${{ inputs.image }}', repository: URL}, next: succeeded, onFail: failed}
    succeeded: {final: succeeded}
    failed: {final: failed}`},
	"conditional transitions do not fall through": {`
  steps:
    decide: {wait: {for: 1m}, transitions: [{when: run.requestedBy == "ana", to: ship}]}
    ship: {task: command, with: {run: [ship]}}`, `
  initial: decide
  states:
    decide: {wait: {for: 1m}, transitions: [{when: run.requestedBy == "ana", to: ship}]}
    ship: {task: command, with: {run: [ship]}, next: succeeded, onFail: failed}
    succeeded: {final: succeeded}
    failed: {final: failed}`},
}

func TestShorthand_Expansion(t *testing.T) {
	const url = "'git@git.acme.example:acme/shop.git'"
	spell := strings.NewReplacer("E.", eventField, "SOURCE", "repository: "+url+", commit: '${{ inputs.commit }}'", "URL", url)
	for name, c := range expansions {
		t.Run(name, func(t *testing.T) {
			short := mustParseShop(t, shopDocument("Workflow", c.short))
			want := specWithoutPositions(t, mustParseShop(t, shopDocument("Workflow", spell.Replace(c.long))))
			if diff := cmp.Diff(want, specWithoutPositions(t, short)); diff != "" {
				t.Errorf("want -, got +:\n%s", diff)
			}
			printed, err := short.Annotate(short.Documents[0], nil)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(want, specWithoutPositions(t, mustParseShop(t, string(printed)))); diff != "" {
				t.Errorf("the printed workflow differs:\n%s\n%s", diff, printed)
			}
		})
	}
}

func TestShorthand_Templates(t *testing.T) {
	template := shopDocument("WorkflowTemplate", `
  triggers: [{on: merge}]
  steps: {a: {task: build}, b: {wait: {for: 1m}}, c: {wait: {for: 1m}}}`)
	for steps, want := range map[string]string{
		"{}":                        "a b c",
		"{x: WAIT}":                 "a b c x",
		"{x: WAIT, y: WAIT, b: {}}": "a x y b c",
		"{x: WAIT, a: {}, y: WAIT}": "x a b c y",
		"{x: WAIT, b: null, c: {}}": "a x c",
		"{c: {}, a: {timeout: 1m}}": "a b c",
	} {
		workflow := shopDocument("Workflow", "  extends: shop\n  repository: https://git.acme.example/acme/cart\n  steps: "+strings.ReplaceAll(steps, "WAIT", "{wait: {for: 1s}}"))
		spec := mustParseShop(t, workflow+"---\n"+template).Catalog().Workflows["shop"].Spec
		var path []string
		for name := spec.Initial; name != "succeeded"; name = spec.States[name].Next {
			path = append(path, name)
		}
		if got := strings.Join(path, " "); got != want || !strings.Contains(spec.Triggers[0].When.Source, `"acme/cart"`) {
			t.Errorf("%s: got %s, want %s; the trigger is %s", steps, got, want, spec.Triggers[0].When.Source)
		}
	}
}

// A trigger needs the repository from a template that only the server has.
func TestShorthand_WaitsForMissingTemplates(t *testing.T) {
	workflow := shopDocument("Workflow", "  extends: shop\n  triggers: [{on: merge}]")
	for _, text := range []string{workflow, workflow + "---\n" + shopDocument("WorkflowTemplate", "  extends: base")} {
		if set, problems := Look([]File{{Name: "shop.yaml", Content: []byte(text)}}); len(problems) > 0 || set.Catalog().Workflows["shop"] == nil {
			t.Errorf("%s\n%s", Text(problems), text)
		}
	}
}

func TestShorthand_RejectsAliasBomb(t *testing.T) {
	spec := "  steps:\n    a0: &a0 [x, x]\n"
	for i := range 40 {
		spec += fmt.Sprintf("    a%d: &a%[1]d [*a%d, *a%[2]d]\n", i+1, i)
	}
	if _, problems := parseOneFile(t, shopDocument("Workflow", spec)); len(problems) == 0 || problems[0].Code != "too-large" {
		t.Errorf("got %s", Text(problems))
	}
}

func TestReadme_WorkflowIsShort(t *testing.T) {
	if n := strings.Count(yamlExamples(t, "../../README.md")[0].text, "\n"); n > 25 {
		t.Errorf("it has %d lines", n)
	}
}

func TestGlobToRegexp(t *testing.T) {
	for _, c := range []struct{ glob, matches, other string }{
		{"v*", "v v1.2", "av1 v1/x"},
		{"v1.?", "v1.2", "v1x2 v1./ v1.22"},
		{"v[0-9]*", "v1.2", "vx"},
		{"[!a-c]", "d", "b /"},
		{"[!-a]", "b 0", "- a /"},
		{"**/*.md", "a.md x/y/a.md", "a.mdx"},
		{"a/**/b", "a/b a/x/y/b", "a/xb"},
		{"cart/**", "cart/a cart/a/b", "carts/a"},
		{`\[id\]+é`, "[id]+é", "i+é"},
	} {
		text, err := globToRegexp(c.glob)
		if err != nil {
			t.Fatalf("%s: %v", c.glob, err)
		}
		for want, names := range map[bool]string{true: c.matches, false: c.other} {
			for name := range strings.FieldsSeq(names) {
				if regexp.MustCompile("^"+text+"$").MatchString(name) != want {
					t.Errorf("%s (%s) matches %s: want %v", c.glob, text, name, want)
				}
			}
		}
	}
}

// A glob without special characters matches itself, and every accepted glob compiles.
func FuzzGlobToRegexp(f *testing.F) {
	for _, glob := range []string{"a.b", "**/[!-a]?", `\`, "[z-a]", "a|b)", "\xff"} {
		f.Add(glob)
	}
	f.Fuzz(func(t *testing.T, glob string) {
		if text, err := globToRegexp(glob); err == nil && !regexp.MustCompile("(?s)^("+text+")$").MatchString(glob) && isLiteralGlob(glob) {
			t.Errorf("%q became %q", glob, text)
		}
	})
}

// No shorthand is left in an accepted workflow, and no input causes an internal error.
func FuzzShorthand(f *testing.F) {
	for _, c := range expansions {
		f.Add(c.short)
	}
	for _, spec := range []string{"  steps: {a: 1, b: , [c]: d}\n  states: 3", "  repository: []\n  inputs: 1\n  steps: {a: {task: build, with: 2}}\n  triggers: [{on: tag, inputs: 1, when: []}, 1]",
		"  secrets: [[a]]\n  steps: {a: {task: test, onFail: {}}}\n  steps: 1", "  repository: /a\n  triggers: [{on: , branch: [~]}, {on: push, on: tag}]"} {
		f.Add(spec)
	}
	f.Fuzz(func(t *testing.T, spec string) {
		set, problems := parseOneFile(t, shopDocument("Workflow", spec)+shorthandDependencies)
		for _, p := range problems {
			if p.Code == "internal" {
				t.Fatal(p)
			}
		}
		if w := set.Catalog().Workflows["shop"]; w != nil && !cmp.Equal(w.Spec.WorkflowShorthand, workflows.WorkflowShorthand{}) {
			t.Errorf("shorthand is left: %+v", w.Spec.WorkflowShorthand)
		}
	})
}

// Each of these workflows can succeed although something is wrong, unless code is "".
func TestShorthand_ReportsMisleadingSuccess(t *testing.T) {
	const command, tag = "task: command, with: {run: [x]}", "triggers: [{on: tag}], "
	for _, c := range []struct{ spec, code string }{
		{"steps: {t: {forEach: {in: '[\"a\"]', as: v, do: {task: test}}}}", "ungated-tests"},
		{"steps: {v: {parallel: {unit: {task: test}, scan: {task: scan}}, gate: [{name: g, require: scan.checked}]}}", "ungated-tests"},
		{"steps: {v: {parallel: {unit: {task: test}, scan: {task: scan}}, gate: [{name: g, require: unit.failed == 0}]}}", ""},
		{"steps: {smoke: {" + command + ", onFail: alert}, alert: {" + command + "}}", "failure-succeeds"},
		{"steps: {smoke: {" + command + ", onFail: alert, next: succeeded}, alert: {" + command + ", next: failed}}", ""},
		{"steps: {scan: {task: scan}, ok: {approval: {quorum: [{role: manager, count: 1}], expires: 1h, auto: scan.high == 0}}}", "auto-unchecked"},
		{tag + "steps: {v: {parallel: {b: {task: build, optional: true}, l: {" + command + "}}}}", "unverified-branch"},
		{tag + "steps: {migrate: {" + command + ", environment: plain}, build: {task: build}}", "unverified-branch"},
		{tag + "steps: {lint: {" + command + "}, build: {task: build}, migrate: {" + command + ", environment: plain}}", ""},
		{"steps: {build: {task: build}}}\n---\n{apiVersion: penstock/v1, kind: Environment, metadata: {name: e}, spec: {target: {local: {env: {X: '${{ env.name }}'}}}}", "target-expression"},
	} {
		_, problems := parseOneFile(t, shopDocument("Workflow", "  {repository: 'https://git.acme.example/acme/shop.git', "+c.spec+"}")+
			"---\n{apiVersion: penstock/v1, kind: Environment, metadata: {name: plain}, spec: {}}\n"+shorthandDependencies)
		codes := ""
		for _, p := range problems {
			codes += p.Code
		}
		if codes != c.code {
			t.Errorf("%s: want %q, got:\n%s", c.spec, c.code, Text(problems))
		}
	}
}
