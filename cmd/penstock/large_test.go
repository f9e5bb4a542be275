//go:build unix

package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// repeatFormat repeats text n times, with %[1]d as the index, %[2]d as the next
// index and %[3]d as the previous one.
func repeatFormat(n int, text string) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, text, i, i+1, max(i-1, 0))
	}
	return b.String()
}

const workflowHeader = "apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: w}\nspec:\n"

// TestCheck_BoundsTimeAndMemory checks inputs that would otherwise take unbounded
// time or memory. The budget is one second and 256 MiB on an idle machine.
func TestCheck_BoundsTimeAndMemory(t *testing.T) {
	const seconds, mebibytes = 4 * raceOverhead, 256 * raceOverhead // CPU time, with a margin for busy machines
	for name, tt := range map[string]struct{ text, want string }{
		"10,000 states": {workflowHeader + "  initial: s0\n  states:\n" + repeatFormat(10_000, "    s%[1]d: {wait: {for: 1m}, next: s%[2]d}\n") + "    s10000: {final: succeeded}\n",
			"at most 1000 states"},
		"states that read each other": {workflowHeader + "  initial: s0\n  states:\n" +
			repeatFormat(999, "    s%[1]d: {task: command, with: {run: [\"${{ string(s%[3]d.exitCode) }}\"]}, next: s%[2]d, onFail: s%[2]d}\n") + "    s999: {final: succeeded}\n",
			"may have no outputs on the path"},
		"a dense graph": {workflowHeader + "  inputs: {n: {type: int}}\n  initial: s0\n  states:\n" + repeatFormat(900, "    s%[1]d: {task: command, with: {run: [x]}, transitions: ["+
			strings.Repeat("{when: inputs.n > 3, to: s7}, {when: inputs.n > 4, to: s8}, ", 2)+"{to: s%[3]d}]}\n"),
			"more than 200 problems"},
		"very many transitions": {workflowHeader + "  initial: s0\n  states:\n" + repeatFormat(900, "    s%[1]d: {task: command, with: {run: [x]}, transitions: ["+strings.Repeat("{to: s7}, ", 20)+"{to: s%[3]d}]}\n"),
			"at most 5000 transitions and events"},
		"loops that are bounded elsewhere": {workflowHeader + "  initial: s0\n  states:\n" + repeatFormat(400, "    s%[1]d: {task: command, with: {run: [x]}, transitions: [{when: visits(\"s%[2]d\") < 3, to: s%[2]d}, {when: visits(\"s%[3]d\") < 3, to: s%[3]d}, {to: s%[3]d}]}\n") +
			"    s400: {final: succeeded}\n", "this loop can repeat forever"},
		"5,000 branches": {workflowHeader + "  initial: a\n  states:\n    a:\n      parallel:\n" + repeatFormat(5000, "        b%[1]d: {task: command, with: {rum: [x]}}\n") + "      next: b\n    b: {final: succeeded}\n",
			"more than 200 problems"},
		"workflows that start each other": {strings.Join(func() (all []string) {
			for i := range 1000 {
				all = append(all, fmt.Sprintf("apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: w%d}\nspec:\n  initial: a\n  states: {a: {workflow: {name: w%d}, next: b, onFail: b}, b: {final: succeeded}}\n", i, (i+1)%1000))
			}
			return all
		}(), "---\n"), "these workflows start each other in a cycle: w0 starts w1 starts … starts w0"},
		"freezes that never occur": {"apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: e}\nspec:\n  windows:\n    freeze:\n" +
			repeatFormat(99, "      - {rrule: 'FREQ=DAILY;BYMONTH=2;BYMONTHDAY=30', for: %[2]dh}\n"), "never matches a day"},
		"an alias bomb": {"apiVersion: penstock/v1\nkind: Channel\nmetadata: {name: c, labels: &a0 {a: b}}\nspec: {templates: " + repeatFormat(60, "{x: &a%[2]d [*a%[1]d, *a%[1]d, *a%[1]d], y: ") + "z" + strings.Repeat("}", 60) + "}\n",
			"more than 64 aliases"},
		"10 MB":        {strings.Repeat("# a comment that says nothing at all\n", 300_000), "larger than 1048576 bytes"},
		"deep nesting": {"apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: e}\nspec: {config: " + strings.Repeat("[", 200_000) + "}\n", "e.yaml:"},
		"an expression that costs a billion": {workflowHeader + "  inputs: {l: {type: list(string)}}\n  initial: a\n  states:\n    a: {wait: {for: 1m}, transitions: [{when: 'inputs.l.all(a, inputs.l.all(b, inputs.l.all(c, a + b != c)))', to: b}, {to: b}]}\n    b: {final: succeeded}\n",
			"the expression is too expensive"},
		"a quorum of thousands": {workflowHeader + "  initial: a\n  states:\n    a: {approval: {quorum: [" + repeatFormat(100, "{role: r%[1]d, count: 100}, ") + "], exclude: [authors], expires: 1h}, next: b, onFail: b}\n    b: {final: succeeded}\n" +
			"---\napiVersion: penstock/v1\nkind: Roles\nmetadata: {name: r}\nspec:\n  roles:\n" + repeatFormat(100, "    r%[1]d: {users: ["+repeatFormat(110, "u%[1]d, ")+"]}\n"), "at most 100 approvers"},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "e.yaml")
			if err := os.WriteFile(file, []byte(tt.text), 0o600); err != nil {
				t.Fatal(err)
			}
			ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
			defer cancel()
			cmd := exec.CommandContext(ctx, "penstock", "check", "e.yaml")
			cmd.Dir = filepath.Dir(file)
			out, _ := cmd.CombinedOutput()
			if cmd.ProcessState.ExitCode() != exitUsage {
				t.Errorf("exit %d", cmd.ProcessState.ExitCode())
			}
			if !strings.Contains(string(out), tt.want) {
				t.Errorf("output does not contain %q:\n%.1000s", tt.want, out)
			}
			if used := cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime(); used > seconds*time.Second {
				t.Errorf("it took %s", used)
			}
			usage := cmd.ProcessState.SysUsage().(*syscall.Rusage)
			if most := usage.Maxrss; runtime.GOOS == "linux" && most > mebibytes<<10 {
				t.Errorf("it took %d KiB", most)
			}
		})
	}
}
