package scan_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workers/scan"
)

func TestScan_ReportsWhetherItChecked(t *testing.T) {
	t.Setenv("PENSTOCK_OSV_DATABASE", "")
	installFakeTool(t, "gitleaks", copyReportScript(recordedReport(t, "gitleaks"), "--report-path", "0"))
	installFakeTool(t, "trivy", copyReportScript(recordedReport(t, "trivy"), "--output", "0"))
	installFakeTool(t, "govulncheck", "cat "+recordedReport(t, "govulncheck"))
	installFakeTool(t, "osv-scanner", "exit 128")
	database, npmOnly, emptyIndex := goDatabase(t), t.TempDir(), t.TempDir()
	writeFiles(t, npmOnly, map[string]string{"a.json": `{"id": "A-1", "affected": [{"package": {"ecosystem": "npm", "name": "a"}}]}`})
	writeFiles(t, emptyIndex, map[string]string{"index/db.json": "{}", "index/modules.json": "[]"})
	for _, c := range []struct {
		files, tools, database string
		checked                bool
		reason                 string
	}{
		{"go.mod", "builtin", database, true, ""},
		{"go.mod", "builtin", "", false, "no vulnerability database"},
		{"go.mod", "builtin", npmOnly, false, "no advisories for Go"},
		{"go.mod", "builtin gitleaks", "", false, "no vulnerability database"},
		{"go.mod", "builtin govulncheck", "", true, ""},
		{"go.mod", "govulncheck", emptyIndex, false, "no advisories for Go"},
		{"go.mod", "gitleaks", database, false, ""},
		{"go.mod yarn.lock", "builtin", database, false, "yarn.lock"},
		{"go.mod yarn.lock", "govulncheck", database, false, "yarn.lock"},
		{"go.mod yarn.lock", "builtin trivy", "", true, ""},
		{"README", "builtin", database, false, "no Go module"},
		{"README", "osv-scanner", "", false, "no supported packages"},
	} {
		files := map[string]string{}
		for name := range strings.FieldsSeq(c.files) {
			files[name] = "module a.example/m\n"
		}
		dir, commit := repository(t, files)
		r, _ := runScan(t, scan.Options{Database: c.database}, map[string]any{"repository": dir, "commit": commit, "tools": strings.Fields(c.tools)})
		reason, _ := r.Outputs["unchecked"].(string)
		if r.Outputs["checked"] != c.checked || !strings.Contains(reason, c.reason) || (reason == "") != (c.reason == "") {
			t.Errorf("%s on %s: checked %v (%q, error %v), want %v (%q)", c.tools, c.files, r.Outputs["checked"], reason, r.Error, c.checked, c.reason)
		}
	}
}

// The module of govulncheck contains an excerpt of the Go vulnerability database.
func TestBuiltin_ReadsGoVulnerabilityDatabase(t *testing.T) {
	const module = "golang.org/x/vuln@v1.11.0"
	cache, err := exec.Command("go", "env", "GOMODCACHE").Output()
	if err != nil {
		t.Fatal(err)
	}
	database := filepath.Join(strings.TrimSpace(string(cache)), module, "cmd/govulncheck/testdata/common/vulndb-v1")
	if _, err := os.Stat(database); err != nil {
		if slices.Contains(strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ","), "vulndb") {
			t.Fatal(err)
		}
		t.Skip("run go mod download " + module)
	}
	for version, vulnerable := range map[string]bool{"v0.3.6": true, "v0.3.7": false} {
		dir, commit := repository(t, map[string]string{"go.mod": "module a.example/m\n\ngo 1.24\n\nrequire golang.org/x/text " + version + "\n"})
		r, _ := runScan(t, scan.Options{Database: database}, map[string]any{"repository": dir, "commit": commit})
		found := findingSummaries(t, r)
		if r.Outputs["checked"] != true || slices.Contains(found, "high GO-2021-0113 go.mod golang.org/x/text@v0.3.6→v0.3.7") != vulnerable || !vulnerable && len(found) > 0 {
			t.Errorf("%s: checked %v, findings %q", version, r.Outputs["checked"], found)
		}
	}
}
