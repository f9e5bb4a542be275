package integration_test

import (
	"fmt"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events/bus"
)

// flagClientSource wraps the Go code in docs/flags.md in a program that evaluates
// the flag once per input line.
const flagClientSource = `package main

import (
	"bufio"
	"context"
	"fmt"
	"log"
	"os"

	"github.com/open-feature/go-sdk-contrib/providers/ofrep"
	"github.com/open-feature/go-sdk/openfeature"
)

func main() {
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		PAGE
	}
}
`

// The test runs the programs in docs/flags.md and docs/flags-reference.md: one that uses
// the OpenFeature SDK and provider, and one in Python without an SDK.
func TestFlagsPage_ClientsEvaluateFlags(t *testing.T) {
	t.Parallel()
	d := newShellEnv(t, docsSnippet(t, "flags.md", "yaml", 0)+"---\n{apiVersion: penstock/v1, kind: Environment, metadata: {name: production}}\n---\n{apiVersion: penstock/v1, kind: Environment, metadata: {name: staging}}\n")
	admin, err := bus.ReadCredential(filepath.Join(d.dir, "data", engine.AdminFile))
	requireNoError(t, err)
	server, err := url.Parse(admin.HTTP)
	requireNoError(t, err)
	proxy := httptest.NewServer(httputil.NewSingleHostReverseProxy(server)) // closed later to simulate an outage
	defer proxy.Close()
	d.env = append(d.env, "PENSTOCK_HTTP="+proxy.URL, "PENSTOCK_TOKEN="+strings.TrimSpace(d.runScript(docsSnippet(t, "flags.md", "sh client", 0))))

	programs := map[string]*exec.Cmd{}
	main := filepath.Join(d.dir, "main.go")
	requireNoError(t, os.WriteFile(main, []byte(strings.Replace(flagClientSource, "PAGE", docsSnippet(t, "flags.md", "go", 0), 1)), 0o644))
	if out, err := exec.Command("go", "build", "-o", filepath.Join(d.dir, "asks"), main).CombinedOutput(); err != nil {
		t.Fatalf("the code of the page: %v\n%s", err, out)
	}
	programs["go"] = d.command(t.Context(), "exec ./asks")
	if _, err := exec.LookPath("python3"); err == nil {
		functions, call, _ := strings.Cut(docsSnippet(t, "flags-reference.md", "python", 0), "\nprint(")
		requireNoError(t, os.WriteFile(filepath.Join(d.dir, "asks.py"), []byte(functions+"\nimport sys\nfor line in sys.stdin:\n    print("+strings.TrimRight(call, ")\n")+"), flush=True)\n"), 0o644))
		programs["python"] = d.command(t.Context(), "exec python3 asks.py")
	} else if strings.Contains(os.Getenv("PENSTOCK_REQUIRE"), "python3") {
		skipMissingDependency(t, "python3", "python3 is not on PATH")
	}
	asks := map[string]func() string{}
	for name, program := range programs {
		in, err := program.StdinPipe()
		requireNoError(t, err)
		out, err := program.StdoutPipe()
		requireNoError(t, err)
		program.Stderr = os.Stderr
		requireNoError(t, program.Start())
		t.Cleanup(func() { in.Close(); _ = program.Wait() })
		asks[name] = func() (answer string) {
			fmt.Fprintln(in)
			if _, err := fmt.Fscanln(out, &answer); err != nil {
				t.Errorf("%s: %v", name, err)
			}
			return strings.ToLower(answer)
		}
	}
	wants := func(when, want string) {
		t.Helper()
		for name, ask := range asks {
			if got := ask(); got != want {
				t.Errorf("%s, the program in %s gets %s, want %s", when, name, got, want)
			}
		}
	}
	wants("by a rule", "true")
	off, on, _ := strings.Cut(docsSnippet(t, "flags.md", "sh", 0), "\n")
	d.runScript(off)
	wants("when the flag is switched off", "false")
	d.runScript(on)
	wants("when it is on again", "true")
	if out := d.runScript("penstock flags; penstock audit report"); !strings.Contains(out, "flag new-checkout off") || !strings.Contains(out, "payments fail") {
		t.Errorf("the commands do not tell what was done:\n%s", out)
	}
	d.saveSnippet("release.yaml", "flags.md", "yaml release")
	d.runScript(docsSnippet(t, "flags.md", "sh release", 0))
	if changed := d.waitForEvent("flag.changed", 3); changed.Share == nil || *changed.Share != 10 {
		t.Errorf("after the first step of the release: %+v", changed)
	}
	proxy.Close()
	if ask := asks["python"]; ask != nil {
		if got := ask(); got != "true" {
			t.Errorf("without a server, the program that keeps the last answer gets %s", got)
		}
	}
	if got := asks["go"](); got != "false" {
		t.Errorf("without a server, the program with the SDK gets %s, and not its own default", got)
	}
}
