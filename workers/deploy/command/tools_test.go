//go:build unix

package command_test

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/integration/kubetest"
	"github.com/penstock-cd/penstock/workers/deploy/command"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const manual = "../../../docs/tools.md"

var codeBlock = regexp.MustCompile("(?ms)^```(\\S+) ?([^\n]*)\n(.*?)^```$")

// requireProgram returns the path of a program. If it is not installed, the test is
// skipped, or fails if $PENSTOCK_REQUIRE names the program.
func requireProgram(t *testing.T, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil {
		if slices.Contains(strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ","), name) {
			t.Fatalf("%s is required by PENSTOCK_REQUIRE: %v", name, err)
		}
		t.Skipf("needs %s", name)
	}
	return path
}

// walkthrough selects the guide's numbered steps instead of one of its examples.
const walkthrough = ""

// example returns a site with the target and scripts from a section of the manual. Each
// stand-in is a program on PATH that accepts only the real tool's documented command
// lines, and keeps its state in $SERVER.
func example(t *testing.T, heading string, standIns map[string]string) *site {
	t.Helper()
	t.Parallel()
	requireProgram(t, "jq")
	text, err := os.ReadFile(manual)
	if err != nil {
		t.Fatal(err)
	}
	_, section, ok := strings.Cut(string(text), "\n### "+heading+"\n")
	if heading == walkthrough {
		section = string(text)
	} else if !ok {
		t.Fatalf("%s has no section %s", manual, heading)
	}
	section, _, _ = strings.Cut(section, "\n### ")
	s := newSite(t)
	files := map[string]string{"chart/Chart.yaml": "name: shop\n"}
	for _, m := range codeBlock.FindAllStringSubmatch(section, -1) {
		switch {
		case m[1] != "yaml" && m[2] != "":
			files[m[2]] = m[3]
		case strings.Contains(m[3], "kind: Environment"):
			set, problems := parse.Files([]parse.File{{Name: manual, Content: []byte(m[3])}})
			if len(problems) > 0 {
				t.Fatal(parse.Text(problems))
			}
			for _, e := range set.Catalog().Environments {
				s.target = e.Spec.Target["command"].(map[string]any)
			}
		}
	}
	s.work = t.TempDir()
	s.restart()
	for name, text := range standIns {
		files["bin/"+name] = "#!/bin/sh\n" + text
	}
	written := t.TempDir()
	for name, text := range files {
		file := filepath.Join(written, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text), 0o700)); err != nil {
			t.Fatal(err)
		}
	}
	if out, err := exec.Command("cp", "-R", written+"/.", s.work).CombinedOutput(); err != nil { // copy with cp, because executing files that this process wrote can fail with ETXTBSY
		t.Fatalf("%v %s", err, out)
	}
	env, _ := s.target["env"].(map[string]any)
	if env == nil {
		env = map[string]any{}
		s.target["env"] = env
	}
	env["SERVER"], env["PATH"] = s.dir, filepath.Join(s.work, "bin")+":"+os.Getenv("PATH")
	return s
}

// deployAndRollBack deploys two good versions and a failing one, then rolls back.
func (s *site) deployAndRollBack(first, second, bad string) {
	s.Helper()
	s.mustDo(deployInputs(first))
	if r := s.mustDo(deployInputs(second)); r.Outputs["previous"] != first {
		s.Errorf("the second deployment replaced %v", r.Outputs["previous"])
	}
	job := s.job(deployInputs(bad))
	if r := s.do(s.Context(), job); r.Outcome != events.Failed || !undone(r) {
		s.Errorf("a bad version: %s %+v\n%s%s", r.Outcome, r.Error, job.Note, job.Stderr)
	}
	if r := s.settleLost(s.job(deployInputs(first))); r.Outcome != events.Failed || !undone(r) {
		s.Errorf("a lost worker: %s %+v", r.Outcome, r.Error)
	}
	s.mustDo(undo(second, first))
	if r := s.mustDo(deployInputs(second)); r.Outputs["previous"] != first {
		s.Errorf("after the rollback there was %v", r.Outputs["previous"])
	}
}

var v3 = "shop@sha256:" + strings.Repeat("3", 64) // an image that never becomes healthy

func TestExampleSSH(t *testing.T) {
	sleep, err := exec.LookPath("sleep")
	if _, proc := os.Stat("/proc/self/exe"); err != nil || proc != nil {
		t.Skip("needs Linux")
	}
	s := example(t, walkthrough, map[string]string{
		"ssh": `if [ $# != 2 ] || [ "$1" != deploy@shop.acme.example ]; then echo "usage: ssh destination command, not $*" >&2; exit 255; fi
exec sh -c "$(echo "$2" | sed "s#/srv/shop#$SERVER#g")"`,
		"sudo": `exec "$@"`,
		"systemctl": `case "$*" in
"restart shop")
	if [ -e "$SERVER/pid" ]; then kill "$(cat "$SERVER/pid")"; rm "$SERVER/pid"; fi
	"$SERVER/shop" 0 || exit 1
	setsid "$SERVER/shop" 1000 < /dev/null > /dev/null 2>&1 &
	echo $! > "$SERVER/pid"
	until [ "/proc/$!/exe" -ef "$SERVER/shop" ]; do kill -0 $! || exit 1; done ;; # until then it belongs to ssh
"show --property MainPID --value shop") cat "$SERVER/pid" 2> /dev/null || echo 0 ;;
*) echo "Unknown command verb $*" >&2; exit 1 ;;
esac`,
	})
	t.Cleanup(func() { exec.Command("sh", "-c", `kill "$(cat "$0/pid")"`, s.dir).Run() })
	program, err := os.ReadFile(sleep)
	if err != nil {
		t.Fatal(err)
	}
	var artifacts []string
	for _, content := range []string{string(program) + "1", string(program) + "2", "no program"} {
		digest, _, err := s.artifacts.Put(t.Context(), "shop", strings.NewReader(content))
		if err != nil {
			t.Fatal(err)
		}
		artifacts = append(artifacts, digest)
	}
	s.deployAndRollBack(artifacts[0], artifacts[1], artifacts[2])
}

// helmTemplates fail an upgrade to v3 after its pods have started. They use a hook for
// that, because Helm would wait five minutes for unhealthy pods.
const helmTemplates = `apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec: {containers: [{name: shop, image: '{{ .Values.image }}'}]}
{{- if hasSuffix "333" .Values.image }}
---
apiVersion: batch/v1
kind: Job
metadata: {name: check, annotations: {helm.sh/hook: post-upgrade}}
spec:
  backoffLimit: 0
  template:
    metadata: {annotations: {` + kubetest.Ill + `: ` + kubetest.Crashes + `}}
    spec: {restartPolicy: Never, containers: [{name: check, image: check}]}
{{- end }}
`

func TestExampleHelm(t *testing.T) {
	s := example(t, "Helm", nil)
	cluster, programs, chart := kubetest.New(t), kubetest.Programs(t), filepath.Join(s.work, "chart")
	if err := errors.Join(os.Mkdir(filepath.Join(chart, "templates"), 0o700),
		os.WriteFile(filepath.Join(chart, "Chart.yaml"), []byte("{apiVersion: v2, name: shop, version: 1.0.0}"), 0o600),
		os.WriteFile(filepath.Join(chart, "templates", "shop.yaml"), []byte(helmTemplates), 0o600)); err != nil {
		t.Fatal(err)
	}
	env := s.target["env"].(map[string]any)
	env["KUBECONFIG"], env["PATH"] = cluster.Kubeconfig, programs+":"+os.Getenv("PATH")
	s.deployAndRollBack(v1, v2, v3)
	manual := exec.Command(filepath.Join(programs, "helm"), "upgrade", "shop", chart, "--wait", "--set-string", "image="+v3, "--kubeconfig", cluster.Kubeconfig)
	if out, _ := manual.CombinedOutput(); !strings.Contains(string(out), "UPGRADE FAILED") {
		t.Fatalf("%s", out)
	}
	if r := s.mustDo(deployInputs(v1)); r.Outputs["previous"] != v2 {
		t.Errorf("after a failed manual upgrade, the previous version is %v", r.Outputs["previous"])
	}
	if got := cluster.Kubectl("get", "deployment", "shop", "-o", "jsonpath={..image}"); got != v1 {
		t.Errorf("the Deployment has %s", got)
	}
	s.mustDo(map[string]any{"artifact": v1, "strategy": "recreate", "action": "remove"})
	if got := cluster.Kubectl("get", "deployments,secrets", "-o", "name"); got != "" {
		t.Errorf("the removal left %s", got)
	}
}

func TestExampleNomad(t *testing.T) {
	s := example(t, "Nomad", map[string]string{"nomad": `cd "$SERVER"
case "$*" in
"job run -var image=shop@sha256:"*" shop.nomad.hcl")
	echo "${4#image=}" > image
	case $4 in *333) echo false > stable; echo 'Deployment "8d0e3fa1" failed' >&2; exit 1 ;; esac
	echo true > stable ;;
"job inspect shop")
	if ! [ -e image ]; then echo 'No job(s) with prefix or ID "shop" found' >&2; exit 1; fi
	echo "{\"Job\": {\"ID\": \"shop\", \"Stop\": false, \"Stable\": $(cat stable), \"TaskGroups\": [{\"Tasks\": [{\"Config\": {\"image\": \"$(cat image)\"}}]}]}}" ;;
*) echo "Usage: nomad [-version] [-help] [-autocomplete-(un)install] <command> [args], not $*" >&2; exit 127 ;;
esac`})
	s.deployAndRollBack(v1, v2, v3)
}

func TestThePageDocumentsEverySetting(t *testing.T) {
	const reference = "../../../docs/tools-reference.md"
	text, err := os.ReadFile(reference)
	if err != nil {
		t.Fatal(err)
	}
	for _, of := range command.Documented {
		for f := range of.Fields() {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "-" && !f.Anonymous && !strings.Contains(string(text), "`"+name+"`") {
				t.Errorf("%s does not say what %s is", reference, name)
			}
		}
	}
}
