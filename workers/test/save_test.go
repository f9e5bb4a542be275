//go:build unix

package test_test

import (
	"archive/zip"
	"bytes"
	"io/fs"
	"testing"

	"github.com/penstock-cd/penstock/workers/workertest"
)

func TestSaveReport(t *testing.T) {
	for name, c := range map[string]struct{ content, report, command string }{
		"out/unit.xml": {`<?xml version="1.0"?><testsuite><testcase name="round"><failure>off by one</failure></testcase></testsuite>`, "out/*.xml", "mkdir out; cp results out/unit.xml"},
		"go-test.json": {`{"Action":"pass","Package":"shop","Test":"TestAdd"}` + "\n" + `{"Action":"pass","Package":"shop"}` + "\n", "", "cat results"},
	} {
		_, with := repo(t, map[string]string{"results": c.content})
		with["command"], with["report"], with["saveReport"] = []any{"sh", "-c", c.command}, c.report, true
		job, res := runHandler(t, with)
		digest, _ := res.Outputs["report"].(string)
		saved := workertest.Content(t, job, digest)
		archive, err := zip.NewReader(bytes.NewReader(saved), int64(len(saved)))
		if err != nil {
			t.Fatal(err)
		}
		if got, err := fs.ReadFile(archive, name); err != nil || string(got) != c.content {
			t.Errorf("%s is %q: %v", name, got, err)
		}
	}
}
