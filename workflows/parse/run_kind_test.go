package parse_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workflows/parse"
)

func TestRunTask_Checks(t *testing.T) {
	const customKind = "---\napiVersion: penstock/v1\nkind: TaskKind\nmetadata: {name: run}\nspec: {runs: once, inputs: {script: string}}\n"
	for _, c := range []struct{ target, state, rest, want string }{
		{"local: {}", "environment: shop, with: {args: []}", "", ""},
		{"docker: {}", "environment: shop, with: {command: [sh]}", "", ""},
		{"kubernetes: {}", "with: {script: x}", customKind, ""},
		{"local: {}", "with: {args: [x]}", "", "needs the environment"},
		{"local: {}", "environment: shop", "", "needs args or command"},
		{"", "environment: shop, with: {args: [x]}", "", "no target"},
		{"kubernetes: {}", "environment: shop, with: {args: [x]}", "", "the kubernetes target does not support run tasks"},
		{"local: {}", "environment: shop, with: {command: [sh]}", "", "runs no image"},
		{"docker: {}", "environment: shop, with: {args: [x], service: web}", "", "only to a Docker Compose stack"},
		{"docker: {compose: /c.yaml, services: {api: api}}", "environment: shop, with: {args: [x]}", "", "several services"},
		{"local: {}", "environment: shop, with: {args: [x]}, undo: {task: run, with: {args: [x], artifact: a}}", "", "an undo cannot choose"},
		{"local: {}", "environment: shop, with: {args: [x]}", "  finally: [{task: run, environment: shop, with: {args: [x], artifact: a}}]\n", "a finally task cannot choose"},
	} {
		_, problems := parse.Files([]parse.File{{Name: "w.yaml", Content: fmt.Appendf(nil, `
apiVersion: penstock/v1
kind: Environment
metadata: {name: shop}
spec: {target: {%s}}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  initial: job
  states:
    job: {task: run, %s, next: done, onFail: stopped}
    done: {final: succeeded}
    stopped: {final: failed}
%s`, c.target, c.state, c.rest)}})
		got := ""
		for _, p := range problems {
			if !p.Warning {
				got += p.Message + "\n"
			}
		}
		if !strings.Contains(got, c.want) || c.want == "" && got != "" {
			t.Errorf("%s on {%s}: got %q, want %q", c.state, c.target, got, c.want)
		}
	}
}
