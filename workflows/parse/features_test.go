package parse_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// parseStates parses a workflow whose states start on line 8 with the state a.
func parseStates(states string) (*workflows.Catalog, []workflows.Problem) {
	set, problems := parse.Files([]parse.File{{Name: "w.yaml", Content: fmt.Appendf(nil, `apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  inputs: {env: {type: string, enum: [dev, prod]}, typo: {type: string, enum: [dev, prdo]}, free: {type: string}, sites: {type: list(map(any))}}
  initial: a
  states:
    %s
    done: {final: succeeded}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: dev}
spec: {target: {local: {}}, secrets: {key: 'env:KEY'}, config: {debug: true}, require: [{name: one, expression: approvals.size() > 0}]}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: prod}
spec: {target: {local: {}}}
---
apiVersion: penstock/v1
kind: TaskKind
metadata: {name: job}
spec: {runs: repeatable, inputs: {x: any?}, outputs: {n: int}}
---
apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {leads: {users: [ana]}, devs: {users: [li]}}
  permissions:
    - {roles: [leads], allow: ['*']}
    - {roles: [devs], allow: [run.approve], environments: [dev]}
    - {pools: [lab], environments: [dev]}
`, strings.NewReplacer("NEXT", "next: done, onFail: done", "\n", "\n    ").Replace(states))}})
	if set == nil {
		return nil, problems
	}
	return set.Catalog(), problems
}

func TestStateFeatures_Checks(t *testing.T) {
	const (
		optional = "a: {parallel: {p: {task: job}, q: {task: job, optional: true}}, "
		asks     = "a: {approval: {quorum: [{role: leads, count: 1}], expires: 1h, "
		canary   = "{deploy: {environment: '${{ inputs.env }}', strategy: canary, artifact: x}, "
		site     = "as: s, do: {task: job, environment: '${{ s.env }}', pool: '${{ s.pool }}'}}, NEXT}"
	)
	for _, c := range []struct{ states, want string }{
		{optional + "gate: [{name: g, require: q.n > 0, optional: true}], NEXT}", ""},
		{optional + "gate: [{name: g, require: q.n > 0}], NEXT}", `8: gate "g" fails if branch "q" fails`},
		{optional + "join: any, NEXT}", "8: optional requires join: all"},
		{optional + "minSuccesses: 1, NEXT}", "8: optional cannot be combined"},
		{optional + "next: b, onFail: done}\nb: {task: job, with: {x: '${{ a.q.n }}'}, NEXT}", "9: a.q may have no outputs"},
		{optional + "next: b, onFail: done}\nb: {task: job, with: {x: '${{ a.p.n + a.?q.?n.orValue(0) + (has(a.q) ? a.q.n : 0) }}'}, NEXT}", ""},
		{"a: {parallel: {p: {task: job}}, gate: [{name: g, require: p.n > 0, optional: true}], NEXT}", "8: optional has no effect"},
		{"a: {parallel: {p: {task: job}}, minSuccesses: 2, NEXT}", "8: minSuccesses is 2"},
		{"a: {parallel: {p: {task: job}}, minSuccesses: 0, NEXT}", "8: minSuccesses must be at least 1"},
		{`a: {forEach: {in: '["x"]', as: m, do: {task: job}, minSuccesses: 2}, NEXT}`, "8: minSuccesses is 2"},

		{asks + "inputs: {n: {type: int}}}, next: b, onFail: done}\nb: {task: job, with: {x: '${{ a.n + 1 }}'}, NEXT}", ""},
		{asks + "inputs: {n: {type: int}}}, next: b, onFail: b}\nb: {task: job, with: {x: '${{ a.n }}'}, NEXT}", "9: a may have no outputs"},
		{asks + "inputs: {n: {type: int, default: x}}}, NEXT}", "8: default: expected int"},
		{asks + "inputs: {n: {type: string, secret: true}}}, NEXT}", "8: an approval cannot collect a secret"},
		{asks + "inputs: {password: {type: string}}}, NEXT}", "8: input \"password\" appears to be a secret"},
		{asks + "inputs: {approvals: {type: int}}}, NEXT}", "8: an approval already has the output"},
		{asks + "auto: inputs.free == 'x', inputs: {n: {type: int}}}, NEXT}", "8: input \"n\" is required, but an automatic"},

		{asks + "environments: ['${{ inputs.env }}']}, NEXT}", ""},
		{"a: {approval: {environments: ['${{ inputs.env }}'], expires: 1h}, NEXT}", `8: the approval has no requirements if input "env" is prod`},
		{"a: {approval: {environments: ['${{ inputs.env }}'], quorum: [{role: devs, count: 1}], expires: 1h}, NEXT}", `if input "env" is prod`},
		{"a: {task: job, environment: '${{ inputs.typo }}', NEXT}", `5: environment "prdo" not found`},
		{"a: {task: job, environment: '${{ inputs.free }}', NEXT}", "8: input \"free\" cannot select an environment"},
		{"a: {task: job, environment: 'x-${{ inputs.env }}', NEXT}", "8: environment must be a name"},
		{"a: {task: job, environment: '${{ inputs.env }}', secrets: [key], NEXT}", `8: environment "prod" has no secret`},
		{"a: {task: job, environment: '${{ inputs.env }}', with: {x: '${{ env.config.debug }}'}, NEXT}", `8: environment "prod" has no config.debug`},
		{"a: {task: job, environment: '${{ inputs.env }}', pool: lab, NEXT}", "8: pool lab accepts only"},
		{"a: " + canary + "onInconclusive: b, NEXT}\nb: {task: job, environment: '${{ inputs.env }}', NEXT}", ""},
		{"a: " + canary + "onInconclusive: b, NEXT}\nb: {parallel: {p: {task: job, environment: dev}, q: {task: job, environment: prod}}, NEXT}", "9: two runs can deadlock"},

		{"a: {forEach: {items: [{name: x, env: dev, pool: lab}, {name: y, env: prod, pool: other}], " + site, ""},
		{"a: {forEach: {items: [{name: x, env: dev, pool: lab},\n  {name: y, env: prod, pool: lab}], " + site, "9: pool lab accepts only"},
		{"a: {forEach: {items: [{name: x, env: dev}], " + site, `8: the item has no field "pool"`},
		{"a: {forEach: {items: [{name: x, env: 3, pool: other}], " + site, `8: field "env" selects the environment`},
		{"a: {forEach: {items: [{name: x, env: prdo, pool: other}], " + site, `8: environment "prdo" not found`},
		{"a: {forEach: {in: inputs.sites, key: name, " + site, "8: a pool cannot come from a list"},
		{"a: {forEach: {items: [], as: s, do: {task: job}}, NEXT}", "8: items must have 1 to"},
		{"a: {forEach: {items: [{name: x}, {name: x}], as: s, do: {task: job}}, NEXT}", `8: "x" is listed twice`},
		{"a: {forEach: {items: [{name: x, n: 1}, {name: y}], as: s, do: {task: job, with: {x: '${{ s.n }}'}}}, NEXT}", `8: item "y" has no field "n"`},
		{"a: {forEach: {items: [{name: dev}], as: s, do: {task: job, environment: '${{ s }}'}}, NEXT}", "8: environment must be a name or one field"},
	} {
		_, problems := parseStates(c.states)
		got := ""
		for _, p := range problems {
			got += fmt.Sprintf("%d: %s\n", p.Pos.Line, p.Message)
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s\ngot %q, want %q", c.states, got, c.want)
		}
	}
}

func TestStateFeatures_PermissionsCoverEveryChoice(t *testing.T) {
	c, problems := parseStates("a: {task: job, environment: '${{ inputs.env }}', next: b, onFail: done}\n" +
		"b: {forEach: {items: [{name: x, pool: lab}], as: s, do: {task: job, environment: dev, pool: '${{ s.pool }}'}}, next: c, onFail: done}\n" +
		"c: {forEach: {items: [{name: x, pool: vault}], as: s, do: {task: job, pool: '${{ s.pool }}'}}, NEXT}")
	if len(problems) > 0 {
		t.Fatal(parse.Text(problems))
	}
	w := c.Workflows["w"]
	for _, w := range []*workflows.Workflow{w.BindEnvironments(map[string]any{"env": "dev"}), w} {
		if names, open := c.Enters(w); open || !slices.Equal(names, []string{"dev", "prod"}) {
			t.Errorf("the workflow enters %v (open: %v)", names, open)
		}
	}
	if got := w.Spec.States["a"].Environment; got != "${{ inputs.env }}" {
		t.Errorf("binding changed the shared definition to %s", got)
	}
	if got := c.Unclaimed(w); !slices.Equal(got, []string{"vault"}) {
		t.Errorf("the unclaimed pools are %v", got)
	}
}
