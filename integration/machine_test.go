package integration_test

import (
	"bytes"
	"flag"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
)

// skipMissingDependency skips a test because the machine lacks a dependency. The
// test fails instead if $PENSTOCK_REQUIRE names the dependency.
func skipMissingDependency(t testing.TB, what, why string) {
	t.Helper()
	required := strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ",")
	if slices.Contains(required, what) {
		t.Fatalf("%s is required by PENSTOCK_REQUIRE: %s", what, why)
	}
	t.Skipf("needs %s: %s", what, why)
}

// skipUnlessLong skips a slow or destructive test unless $PENSTOCK_LONG or
// $PENSTOCK_ROUNDS is set.
func skipUnlessLong(t testing.TB) {
	t.Helper()
	if os.Getenv("PENSTOCK_LONG") == "" && os.Getenv("PENSTOCK_ROUNDS") == "" {
		t.Skip("takes long: PENSTOCK_LONG=1 runs it")
	}
}

// repoRoot returns the root directory of the checkout.
func repoRoot(t testing.TB) string {
	t.Helper()
	dir, err := filepath.Abs("..")
	if err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(filepath.Join(dir, "go.mod")); err != nil {
		t.Fatalf("the tests run in their folder of the repository: %v", err)
	}
	return dir
}

// runCommand runs a program in dir and returns its stdout.
func runCommand(t testing.TB, dir string, env []string, args ...string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
	cmd.Dir, cmd.Env = dir, append(os.Environ(), env...)
	var stdout, stderr bytes.Buffer
	cmd.Stdout, cmd.Stderr = &stdout, &stderr
	if err := cmd.Run(); err != nil {
		t.Fatalf("%s: %v\n%s%s", strings.Join(args, " "), err, &stdout, &stderr)
	}
	return stdout.String()
}

// buildPenstock builds the static binary for images, once for all tests.
var buildPenstock = sync.OnceValues(func() (string, error) { return buildStatic("./cmd/penstock") })

// buildNATS builds the NATS server at the version in go.mod.
var buildNATS = sync.OnceValues(func() (string, error) { return buildStatic("github.com/nats-io/nats-server/v2") })

// buildForHost builds the binary with default flags, which reuses the packages
// already compiled for the tests.
var buildForHost = sync.OnceValues(func() (string, error) { return buildBinary("./cmd/penstock", nil) })

func buildStatic(pkg string) (string, error) {
	return buildBinary(pkg, []string{"CGO_ENABLED=0", "GOOS=linux"}, "-trimpath", "-tags=timetzdata")
}

func buildBinary(pkg string, env []string, flags ...string) (string, error) {
	dir, err := sharedTempDir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "binary")
	cmd := exec.Command("go", append(append([]string{"build", "-ldflags=-s -w", "-o", path}, flags...), pkg)...)
	cmd.Dir, cmd.Env = "..", append(os.Environ(), env...)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", &buildError{pkg, string(out), err}
	}
	return path, nil
}

// sharedTempDir creates a directory that is removed after all tests finish.
func sharedTempDir() (string, error) {
	dir, err := os.MkdirTemp("", "penstock-build-")
	afterAllTests(func() { os.RemoveAll(dir) })
	return dir, err
}

// afterAllTests registers a function to run after all tests finish.
func afterAllTests(do func()) {
	exitHooks.mu.Lock()
	defer exitHooks.mu.Unlock()
	exitHooks.funcs = append(exitHooks.funcs, do)
}

var exitHooks struct {
	mu    sync.Mutex
	funcs []func()
}

type buildError struct {
	pkg, out string
	err      error
}

func (e *buildError) Error() string { return "build " + e.pkg + ": " + e.err.Error() + "\n" + e.out }

// TestMain runs more tests in parallel than there are CPUs, because they mostly wait
// for processes and containers.
func TestMain(m *testing.M) {
	flag.Parse()
	if n := flag.Lookup("test.parallel"); n.Value.String() == n.DefValue {
		_ = n.Value.Set(strconv.Itoa(2 * runtime.GOMAXPROCS(0))) // setting the flag to a number cannot fail
	}
	code := m.Run()
	for _, do := range exitHooks.funcs {
		do()
	}
	os.Exit(code)
}

// binaryPath returns the path of a freshly built Penstock executable.
func binaryPath(t testing.TB) string {
	t.Helper()
	path, err := buildForHost()
	if err != nil {
		t.Fatal(err)
	}
	return path
}
