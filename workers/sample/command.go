package sample

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/penstock-cd/penstock/workers/exec"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/proc"
)

// command runs a shell command whose last line of output is a number or
// {"value": 0.02, "baseline": 0.01}. Version-specific values are passed in
// environment variables, so that a branch or tag name is never executed.
func (h *handler) command(ctx context.Context, q *sampleRequest) (measurement, error) {
	if !h.opts.Commands {
		return measurement{}, kind.Fail(codeUnavailable, "this worker cannot run metric commands because it does not serve the command task kind")
	}
	if placeholderPattern.MatchString(q.text) {
		return measurement{}, kind.Fail(codeInput, "a command cannot contain ${{ }}; use environment variables such as $PENSTOCK_ARTIFACT")
	}
	env, err := proc.EnvIn(q.job.Dir, append(exec.Variables(&q.job.Task),
		"PENSTOCK_ARTIFACT="+q.Artifact, "PENSTOCK_COMMIT="+stringOrEmpty(q.Version["commit"]),
		"PENSTOCK_BASELINE="+stringOrEmpty(q.Baseline["digest"]), "PENSTOCK_BASELINE_COMMIT="+stringOrEmpty(q.Baseline["commit"]))...)
	if err != nil {
		return measurement{}, err
	}
	var stdout, stderr proc.Tail
	err = proc.Run(ctx, proc.Command{Args: []string{"sh", "-c", q.text}, Dir: q.job.Dir, Env: env,
		Stdout: io.MultiWriter(q.job.Stdout, &stdout), Stderr: io.MultiWriter(q.job.Stderr, &stderr)})
	if exit, ok := errors.AsType[*proc.ExitError](err); ok {
		return measurement{}, kind.Fail(codeNoAnswer, "%s", strings.TrimSpace(fmt.Sprintf("the command failed with exit code %d\n%s", exit.Code, stderr.Lines(3))))
	}
	if err != nil {
		return measurement{}, err
	}
	return parseCommandOutput(stdout.Lines(1))
}

func stringOrEmpty(v any) string {
	s, _ := v.(string)
	return s
}

func parseCommandOutput(line string) (a measurement, err error) {
	var doc any
	if json.Unmarshal([]byte(line), &doc) != nil {
		doc = strings.TrimSpace(line)
	}
	if both, ok := doc.(map[string]any); ok {
		if b, known := both["baseline"]; known && b != nil {
			v, err := toNumber(b, "/baseline")
			if err != nil {
				return a, kind.Fail(codeBadAnswer, "the command printed %s: %v", line, err)
			}
			a.baseline = &v
		}
		doc = both["value"]
	}
	if a.value, err = toNumber(doc, ""); err != nil {
		return a, kind.Fail(codeBadAnswer, `the command's last line of output is %q; expected a number or {"value": 0.02, "baseline": 0.01}`, line)
	}
	return a, nil
}
