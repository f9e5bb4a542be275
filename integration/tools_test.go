package integration_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// fakeTerraformScript is used on machines without Terraform. It accepts the command
// lines in docs/terraform.md and records each apply in its state file.
const fakeTerraformScript = `#!/bin/sh
state=$(sed -n 's/.*path = "\(.*\)".*/\1/p' main.tf)
touch "$state"
case "$*" in
"init -input=false") ;;
"plan -input=false -lock-timeout=5m -out=tfplan") cp "$state" tfplan; echo 'Plan: 1 to add, 0 to change, 0 to destroy.' ;;
"apply -input=false -lock-timeout=5m tfplan")
	if ! cmp -s "$state" tfplan; then echo 'Error: Saved plan is stale' >&2; exit 1; fi
	echo applied >> "$state" ;;
*) echo "Usage: terraform [global options] <subcommand> [args], not $*" >&2; exit 127 ;;
esac
`

func TestTerraformPlan_IsApprovedAndApplied(t *testing.T) {
	t.Parallel()
	if _, err := exec.LookPath("git"); err != nil {
		skipMissingDependency(t, "git", "git is not on PATH")
	}
	const page = "terraform.md"
	d := newShellEnv(t, docsSnippet(t, page, "yaml", 0))
	program := fakeTerraformScript
	if original, err := exec.LookPath("terraform"); err == nil {
		program = fmt.Sprintf("#!/bin/sh\nCHECKPOINT_DISABLE=1 exec %q \"$@\"\n", original)
	}
	state := filepath.Join(d.dir, "state")
	for name, text := range map[string]string{"bin/terraform": program, "infra/plan.sh": docsSnippet(t, page, "sh plan.sh", 0), "infra/apply.sh": docsSnippet(t, page, "sh apply.sh", 0),
		"infra/main.tf": fmt.Sprintf("terraform {\n  backend \"local\" {\n    path = %q\n  }\n}\nresource \"terraform_data\" \"shop\" {\n  input = timestamp()\n}\n", state)} {
		file := filepath.Join(d.dir, name)
		requireNoError(t, os.MkdirAll(filepath.Dir(file), 0o755))
		requireNoError(t, os.WriteFile(file, []byte(text), 0o755))
	}
	d.runScript(`git init --quiet infra; cd infra; git add .; git -c user.name=Ana -c user.email=ana@acme.example commit --quiet -m shop`)
	d.runScript("penstock auth user add marta --out marta.json")
	d.startScript("penstock worker --kinds build,deploy,command")
	for range 2 {
		d.runScript("penstock run infrastructure --input repository=$PWD/infra --input commit=$(git -C infra rev-parse HEAD)")
	}
	d.waitForEvent("approval.requested", 2) // both plans exist before either is applied
	for i, want := range []string{"succeeded", "failed"} {
		run := d.waitForEvent("approval.requested", i+1).Run
		d.runScript("penstock --credential marta.json approve --yes " + run)
		if ended := d.waitForEvent("run.finished", i+1); ended.Run != run || ended.Outcome != want {
			t.Errorf("%s ended %s %+v\n%s", run, ended.Outcome, ended.Error, d.runScript("penstock logs "+run))
		}
	}
	if text, err := os.ReadFile(state); err != nil || len(text) == 0 {
		t.Errorf("nothing was applied: %v", err)
	}
	if out := d.runScript("penstock environments"); strings.Contains(out, "inconclusive") || !strings.Contains(out, "sha256:") {
		t.Errorf("after a stale plan:\n%s", out)
	}
}
