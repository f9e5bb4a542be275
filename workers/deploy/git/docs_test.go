package git_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workers/deploy/git"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const (
	guide  = "../../../docs/gitops.md"
	manual = "../../../docs/gitops-reference.md"
)

func TestTheExamplesDeploy(t *testing.T) {
	text, err := os.ReadFile(manual)
	if err != nil {
		t.Fatal(err)
	}
	steps, err := os.ReadFile(guide)
	if err != nil {
		t.Fatal(err)
	}
	found := regexp.MustCompile("(?ms)^```yaml\n(.*?)^```$").FindAllStringSubmatch(string(steps)+string(text), -1)
	if len(found) != 7 {
		t.Fatalf("%d examples", len(found))
	}
	for _, example := range found {
		set, problems := parse.Files([]parse.File{{Name: manual, Content: []byte(example[1])}})
		if len(problems) > 0 {
			t.Fatal(parse.Text(problems))
		}
		for name, e := range set.Catalog().Environments {
			target := e.Spec.Target["git"].(map[string]any)
			live, _ := target["live"].(map[string]any)
			t.Run(name, func(t *testing.T) {
				var c *cluster
				if m, ok := target["mergeRequest"].(map[string]any); ok {
					f := newFakeGitHub(t)
					f.onPoll, c = f.mergeAsIs, f.cluster
					target["repository"], m["forge"] = f.address+"/acme/clusters.git", "github"
				} else {
					c = newCluster(t, map[string]string{file: kustomization, "shop/values.yaml": "image: {repository: shop, tag: '1'}\n", "shop/Chart.yaml": "appVersion: '1'\n"})
					target["repository"] = "file://" + c.bare
				}
				c.target = target
				if live["url"] != nil {
					live["url"] = c.url
				}
				with := deployInputs(v1)
				with["env"] = map[string]any{"VERSION": "2"}
				if places, ok := target["artifacts"].(map[string]any); ok {
					places["web"].(map[string]any)["live"] = map[string]any{"url": c.url}
					c.push(map[string]string{workerFile: "image: worker:0\n"})
					with = named(v1, workerImage("a"))
				}
				if render, ok := target["render"].(map[string]any); ok {
					c.push(map[string]string{"shop/production.yaml": ""})
					c.git("branch", "rendered/production", "main")
					render["repository"] = c.bare
					with["env"] = map[string]any{"COMMIT": "main", "PATH": c.fakeProgram("helm", `[ "$1 $2 $3 $4" = "template shop chart --set-string" ] && echo "{kind: Pod, note: $5}"`) + ":" + os.Getenv("PATH")}
				}
				if live["command"] != nil {
					with["env"] = map[string]any{"PATH": c.kubectl() + ":" + os.Getenv("PATH")}
				}
				c.mustDo(with)
			})
		}
	}
}

// kubectl creates a fake kubectl program that accepts the command lines in the
// manual, and returns the directory that contains it.
func (c *cluster) kubectl() string {
	return c.fakeProgram("kubectl", `case "$*" in
"-n shop get deployment shop -o jsonpath={.spec.template.spec.containers[*].image}") git --git-dir '`+c.bare+`' show main:`+file+` ;;
"-n shop rollout status deployment shop --timeout=10s") ;;
*) echo "unknown command $*" >&2; exit 1 ;;
esac
`)
}

// fakeProgram writes a shell script and returns the directory that contains it.
func (c *cluster) fakeProgram(name, script string) string {
	dir := c.TempDir()
	if err := os.WriteFile(filepath.Join(dir, name), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
		c.Fatal(err)
	}
	return dir
}

func TestThePageDocumentsEverySetting(t *testing.T) {
	text, err := os.ReadFile(manual)
	if err != nil {
		t.Fatal(err)
	}
	for _, of := range git.Documented {
		for f := range of.Fields() {
			if name, _, _ := strings.Cut(f.Tag.Get("json"), ","); name != "" && !strings.Contains(string(text), "`"+name+"`") {
				t.Errorf("%s does not say what %s is", manual, name)
			}
		}
	}
}
