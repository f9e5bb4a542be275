package parse

import (
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"go.yaml.in/yaml/v4"
)

// thousandWorkflowFiles returns 1,000 files with a ten-state workflow each, plus the
// documents that they share.
func thousandWorkflowFiles(t testing.TB) []File {
	t.Helper()
	content, err := os.ReadFile("testdata/good/release.yaml")
	if err != nil {
		t.Fatal(err)
	}
	workflow, rest, _ := strings.Cut(string(content), "\n---\n")
	files := []File{{Name: "shared.yaml", Content: []byte(strings.Split(rest, "---\napiVersion: penstock/v1\nkind: Scenario")[0])}}
	for i := range 1000 {
		text := strings.Replace(workflow, "name: checkout-release", fmt.Sprintf("name: n%d-release", i), 1)
		files = append(files, File{Name: fmt.Sprintf("w%d.yaml", i), Content: []byte(text)})
	}
	return files
}

// BenchmarkFiles parses and checks 1,000 files. It also reports the time as a
// multiple of only parsing their YAML.
func BenchmarkFiles(b *testing.B) {
	files := thousandWorkflowFiles(b)
	began := time.Now()
	for _, f := range files {
		for _, src := range splitDocuments(f.Name, f.Content) {
			var node yaml.Node
			if err := yaml.Load(src.text, &node); err != nil {
				b.Fatal(err)
			}
		}
	}
	floor := time.Since(began)
	for b.Loop() {
		if set, problems := Files(files); len(problems) > 0 || len(set.Documents) != 1004 {
			b.Fatalf("%d documents\n%s", len(set.Documents), Text(problems))
		}
	}
	b.ReportMetric(float64(b.Elapsed())/float64(b.N)/float64(floor), "×yaml")
}
