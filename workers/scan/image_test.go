package scan_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/workers/internal/registry"
	"github.com/penstock-cd/penstock/workers/internal/registry/registrytest"
	"github.com/penstock-cd/penstock/workers/scan"
	"github.com/penstock-cd/penstock/workers/workertest"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

func TestScan_Image(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{"go.mod": "module acme.example/shop\n", "main.go": "package main\n\nfunc main() {}\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	build := exec.Command("go", "build", "-buildvcs=false", "-o", "shop", ".")
	build.Dir, build.Env = dir, append(os.Environ(), "CGO_ENABLED=0", "GOOS=linux", "GOFLAGS=")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	to, err := registry.Parse(registrytest.Host(registrytest.Open(t)) + "/shop:1")
	if err != nil {
		t.Fatal(err)
	}
	digest, err := registry.Pack(t.Context(), to, registry.Reference{}, []registry.Program{{File: filepath.Join(dir, "shop"), Name: "shop",
		Platform: v1.Platform{OS: "linux", Architecture: "amd64"}}}, nil, time.Time{})
	if err != nil {
		t.Fatal(err)
	}
	for tool, input := range map[string]string{"trivy": "--input=*/image.tar", "grype": "docker-archive:*/image.tar"} {
		flag := map[string]string{"trivy": "--output", "grype": "--file"}[tool]
		installFakeTool(t, tool, `for a; do case "$a" in `+input+`) tar -tf "${a#*[:=]}" | grep -q manifest.json || exit 9; seen=1;; esac; done; [ "$seen" ] || exit 8
`+copyReportScript(recordedReport(t, tool), flag, "0"))
	}
	r, job := runScan(t, scan.Options{}, map[string]any{"artifact": to.Name + "@" + digest, "tools": []string{"builtin", "trivy", "grype"}})
	if got := findingSummaries(t, r); len(got) < 3 {
		t.Errorf("found %v", got)
	}
	if said := workertest.Text(job.Stdout); !strings.Contains(said, "module acme.example/shop") {
		t.Errorf("builtin has not read the program of the image: %s", said)
	}
}
