//go:build unix

package workers_test

import (
	"archive/zip"
	"bytes"
	"context"
	"io/fs"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/test"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func TestSecrets_MaskedInSavedTestReports(t *testing.T) {
	t.Setenv("TEST_PASSWORD", "hunter2'&<hunter3")
	junit := func(output string) string {
		return `<testsuite><testcase name="login"><system-out>` + output + `</system-out></testcase></testsuite>`
	}
	goTest := func(outputs ...string) (text string) {
		for _, output := range outputs {
			text += `{"Action":"output","Package":"shop","Test":"TestLogin","Output":"` + output + `"}` + "\n"
		}
		return text + `{"Action":"pass","Package":"shop","Test":"TestLogin"}` + "\n" + `{"Action":"pass","Package":"shop"}` + "\n"
	}
	for name, c := range map[string]struct{ file, content, want string }{ // want is empty if the report must not be saved
		"escaped XML":          {"unit.xml", junit("as hunter2'&amp;&lt;hunter3"), junit("as ***")},
		"CDATA":                {"unit.xml", junit("<![CDATA[as hunter2'&<hunter3]]>"), junit("<![CDATA[as ***]]>")},
		"UTF-16":               {"unit.xml", strings.Join(strings.Split(junit("hunter2'&amp;&lt;hunter3"), ""), "\x00") + "\x00", junit("***")},
		"character references": {"unit.xml", junit("hunter2&#x27;&#38;&#60;hunter3"), ""},
		"escaped JSON":         {"go-test.json", goTest(`as hunter2'\u0026\u003chunter3\n`), goTest(`as ***\n`)},
		"split across events":  {"go-test.json", goTest("hunter2'", `&<hunter3\n`), ""},
	} {
		t.Run(name, func(t *testing.T) {
			repo := workertest.NewRepo(t)
			with := map[string]any{"repository": repo.Dir, "commit": repo.Commit("Add results", map[string]string{"results": c.content}), "saveReport": true, "command": []any{"cat", "results"}}
			if c.file == "unit.xml" {
				with["report"], with["command"] = c.file, []any{"cp", "results", c.file}
			}
			bubble(t, func(t *testing.T, b *fakeBus) {
				store := workertest.NewArtifacts()
				stop := start(t, workers.Options{Conn: b, Kinds: singleKind(func(ctx context.Context, job *workers.Job) events.Result {
					job.Artifacts = store
					return test.New(test.Options{}).Do(ctx, job)
				})})
				job := task("t1")
				job.With, job.Environment = with, &events.TaskEnvironment{Name: "staging", Secrets: map[string]string{"password": "env:TEST_PASSWORD"}}
				b.deliver(job)
				result := b.result(t, "t1")
				mustStop(t, stop)
				if result.Outcome != events.Succeeded {
					t.Fatal(result.Error)
				}
				if c.want == "" {
					if note := b.text("t1", "worker"); len(store.Digests()) > 0 || !strings.Contains(note, "cannot be masked") {
						t.Errorf("stored %q, with the note %q", store.Digests(), note)
					}
					return
				}
				var saved bytes.Buffer
				digest, _ := result.Outputs["report"].(string)
				if err := store.Get(t.Context(), digest, &saved); err != nil {
					t.Fatal(err)
				}
				archive, err := zip.NewReader(bytes.NewReader(saved.Bytes()), int64(saved.Len()))
				if err != nil {
					t.Fatal(err)
				}
				if got, err := fs.ReadFile(archive, c.file); err != nil || string(got) != c.want {
					t.Errorf("got %q (%v), want %q", got, err, c.want)
				}
			})
		})
	}
}
