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
	"github.com/penstock-cd/penstock/workers/deploy/command"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const manual = "../../../docs/tools.md"

var codeBlock = regexp.MustCompile("(?ms)^```(\\S+) ?([^\n]*)\n(.*?)^```$")

// example returns a site with the target and scripts from a section of the manual. Each
// stand-in is a program on PATH that accepts only the real tool's documented command
// lines, and keeps its state in $SERVER.
func example(t *testing.T, heading string, standIns map[string]string) *site {
	t.Helper()
	t.Parallel()
	if _, err := exec.LookPath("jq"); err != nil {
		if slices.Contains(strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ","), "jq") {
			t.Fatalf("jq is required by PENSTOCK_REQUIRE: %v", err)
		}
		t.Skip("needs jq")
	}
	text, err := os.ReadFile(manual)
	if err != nil {
		t.Fatal(err)
	}
	_, section, ok := strings.Cut(string(text), "\n### "+heading+"\n")
	if !ok {
		t.Fatalf("%s has no section %s", manual, heading)
	}
	section, _, _ = strings.Cut(section, "\n### ")
	s := newSite(t)
	files := map[string]string{"chart/Chart.yaml": "name: shop\n"}
	for _, m := range codeBlock.FindAllStringSubmatch(section, -1) {
		switch {
		case m[1] != "yaml":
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
	s := example(t, "ssh and systemd", map[string]string{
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

func TestExampleHelm(t *testing.T) {
	s := example(t, "Helm", map[string]string{"helm": `cd "$SERVER"
case "$*" in
"upgrade shop ./chart --install --wait --set-string image=shop@sha256:"*)
	echo "${7#image=}" > image
	case $7 in *333) echo failed > status; echo 'Error: UPGRADE FAILED: context deadline exceeded' >&2; exit 1 ;; esac
	echo deployed > status ;;
"list --filter ^shop$ --deployed --failed --pending --output json")
	if [ -e status ]; then echo "[{\"name\":\"shop\",\"status\":\"$(cat status)\"}]"; else echo '[]'; fi ;;
"get values shop --output json") echo "{\"image\":\"$(cat image)\"}" ;;
"uninstall shop --wait") rm status ;;
*) echo "Error: unknown command $*" >&2; exit 1 ;;
esac`})
	s.deployAndRollBack(v1, v2, v3)
	s.mustDo(map[string]any{"artifact": v2, "strategy": "recreate", "action": "remove"})
}

func TestExampleAnsible(t *testing.T) {
	s := example(t, "Ansible", map[string]string{"ansible-playbook": `case "$*" in
"--inventory production --extra-vars artifact=shop@sha256:"*" site.yaml")
	echo "$4" >> "$SERVER/played"
	case $4 in *333) echo 'shop-2 : ok=3 changed=1 unreachable=0 failed=1'; exit 2 ;; esac ;;
*) echo "ansible-playbook: error: unrecognized arguments: $*" >&2; exit 2 ;;
esac`})
	s.mustDo(deployInputs(v1))
	s.mustDo(deployInputs(v2))
	if r := s.do(t.Context(), s.job(deployInputs(v3))); r.Outcome != events.Failed || !undone(r) {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
	s.mustDo(undo(v2, v1))
	played, _ := os.ReadFile(filepath.Join(s.dir, "played"))
	if want := strings.Join([]string{v1, v2, v3, v2, v1}, "\nartifact="); string(played) != "artifact="+want+"\n" {
		t.Errorf("played:\n%s", played)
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

func TestExampleLambda(t *testing.T) {
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("slow test; set PENSTOCK_LONG=1 to run it")
	}
	s := example(t, "AWS Lambda", map[string]string{"aws": `cd "$SERVER"
usage() { echo "usage: aws [options] <command> <subcommand>, not $*" >&2; exit 252; }
[ "$1 $3 $4" = "lambda --function-name shop" ] || [ "$1 $2 $4 $5" = "lambda wait --function-name shop" ] || usage "$@"
command=$2
shift 4
mkdir -p versions
case "$command $*" in
"update-function-code --image-uri shop@sha256:"*) [ $# = 2 ] || usage "$@"; echo "$2" > code ;;
"wait shop") ;;
"wait shop --qualifier "*) if grep -q 333 "versions/$3"; then echo 'Waiter PublishedVersionActive failed' >&2; exit 255; fi ;;
"publish-version --description "*" --query Version --output text")
	n=$(ls versions | wc -l)
	if [ $n = 0 ] || ! cmp -s code published; then n=$((n + 1)); echo "$2" > versions/$n; cp code published; fi
	echo $((n)) ;;
"list-versions-by-function --query Versions[?Description=='"*"'].Version | [-1] --output text")
	artifact=${2#*"'"}
	grep -l "${artifact%%"'"*}" versions/* | sed 's#.*/##' | sort -n | tail -1 ;;
"update-alias --name live --function-version "*" --routing-config {\"AdditionalVersionWeights\": {}}")
	echo "{\"Name\": \"live\", \"FunctionVersion\": \"$4\"}" > alias ;;
"update-alias --name live --routing-config {\"AdditionalVersionWeights\": {\""*)
	jq -c --argjson routing "$4" '.RoutingConfig = $routing' alias > alias.new && mv alias.new alias ;;
"get-alias --name live") cat alias ;;
"get-function-configuration --qualifier "*" --query Description --output text") cat "versions/$2" ;;
*) usage "$command" "$@" ;;
esac`})
	for name, text := range map[string]string{"alias": `{"Name": "live", "FunctionVersion": "1"}`, "versions/1": ""} { // simulate a function that was created manually
		file := filepath.Join(s.dir, name)
		if err := errors.Join(os.MkdirAll(filepath.Dir(file), 0o700), os.WriteFile(file, []byte(text+"\n"), 0o600)); err != nil {
			t.Fatal(err)
		}
	}
	s.mustDo(deployInputs(v1))
	if r := s.do(t.Context(), s.job(step(v3, 1, 5))); r.Outcome != events.Failed || !undone(r) {
		t.Errorf("a bad version: %s %+v", r.Outcome, r.Error)
	}
	for i, share := range []string{`:0.05}`, `:0.5`, `"}`} {
		if i < 2 {
			s.mustDo(step(v2, i+1, []int{5, 50}[i]))
		} else {
			s.mustDo(undo(v2, v1))
		}
		if text, _ := os.ReadFile(filepath.Join(s.dir, "alias")); !strings.Contains(string(text), share) {
			t.Errorf("the alias is %s, want %s in it", text, share)
		}
	}
	s.mustDo(step(v2, 1, 10))
	if r := s.mustDo(step(v2, 2, 100)); r.Outputs["previous"] != v1 {
		t.Errorf("it replaced %v", r.Outputs["previous"])
	}
}

func TestThePageDocumentsEverySetting(t *testing.T) {
	text, err := os.ReadFile(manual)
	if err != nil {
		t.Fatal(err)
	}
	for _, of := range command.Documented {
		for f := range of.Fields() {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "-" && !f.Anonymous && !strings.Contains(string(text), "`"+name+"`") {
				t.Errorf("%s does not say what %s is", manual, name)
			}
		}
	}
}
