package contract_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var (
	testFuncPattern = regexp.MustCompile(`(?m)^func (Test\w+)\(t \*testing\.T\)`)
	testRefPattern  = regexp.MustCompile(`\b(?:(broker)\.)?(Test\w+)`)
)

// The package comment must list every test, and only tests that exist.
func TestPackageCommentListsTheContract(t *testing.T) {
	mine, brokers := listTestNames(t, "."), listTestNames(t, "../../broker")
	p, err := os.ReadFile("doc.go")
	requireNoError(t, err)
	listed := []string{"TestMain", "TestPackageCommentListsTheContract"}
	for _, m := range testRefPattern.FindAllStringSubmatch(string(p), -1) {
		there := mine
		if m[1] == "broker" {
			there = brokers
		} else {
			listed = append(listed, m[2])
		}
		if !slices.Contains(there, m[2]) {
			t.Errorf("doc.go names %s, which there is not", m[0])
		}
	}
	for _, name := range mine {
		if !slices.Contains(listed, name) {
			t.Errorf("doc.go does not name %s", name)
		}
	}
}

func listTestNames(t *testing.T, dir string) (names []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	requireNoError(t, err)
	for _, file := range files {
		p, err := os.ReadFile(file)
		requireNoError(t, err)
		for _, m := range testFuncPattern.FindAllStringSubmatch(string(p), -1) {
			names = append(names, strings.TrimSpace(m[1]))
		}
	}
	return names
}
