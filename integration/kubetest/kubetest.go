// Package kubetest provides a Kubernetes cluster for tests.
//
// The control plane is real, and kwok simulates the node. Pods are scheduled, become
// ready, and exit according to their annotations, but nothing runs in them. Their
// addresses are fake, so never send a request to one.
package kubetest

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// Ill is the annotation that makes a pod fail. Its value is PullFails, Crashes, or
// Unready. With Crashes, a Job's pod exits with code 1.
const Ill = "penstock.test/ill"

// Values of the Ill annotation, and the status that the node reports for each.
const (
	PullFails = "pull"    // ImagePullBackOff
	Crashes   = "crash"   // CrashLoopBackOff
	Unready   = "unready" // runs, but its readiness probe fails
)

// Cluster is one test's namespace in the control plane that a package's tests share.
type Cluster struct {
	Namespace  string
	Kubeconfig string // path of an administrator's kubeconfig, set to the namespace
	Limited    string // path of a kubeconfig for the user "penstock", who has only the permissions that RBAC grants

	t     testing.TB
	plane *controlPlane
}

// New creates a namespace for a test. The first call starts the control plane, which
// stops when the test binary exits. If the binaries are not built (make kube), the
// test is skipped, or fails if $PENSTOCK_REQUIRE includes "kubernetes".
func New(t testing.TB) *Cluster {
	t.Helper()
	Programs(t)
	p, err := sharedControlPlane()
	if err != nil {
		t.Fatal(err)
	}
	c := &Cluster{Namespace: "test-" + strings.ToLower(rand.Text()[:8]), t: t, plane: p}
	dir := t.TempDir()
	c.Kubeconfig, c.Limited = filepath.Join(dir, "admin.kubeconfig"), filepath.Join(dir, "penstock.kubeconfig")
	for path, user := range map[string]string{c.Kubeconfig: "admin", c.Limited: "penstock"} {
		if err := p.writeKubeconfig(path, user, c.Namespace); err != nil {
			t.Fatal(err)
		}
	}
	if err := p.createNamespace(t.Context(), c.Namespace); err != nil {
		t.Fatalf("the namespace of the test: %v", err)
	}
	t.Cleanup(func() { p.deleteNamespace(c.Namespace) })
	return c
}

// Programs returns the directory that contains kubectl, helm, and the cluster
// binaries. It skips the test under the same conditions as New.
func Programs(t testing.TB) string {
	t.Helper()
	dir, err := findBinDir()
	if err == nil {
		return dir
	}
	if slices.Contains(strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ","), "kubernetes") {
		t.Fatalf("kubernetes is required by PENSTOCK_REQUIRE: %v", err)
	}
	t.Skipf("needs kubernetes: %v", err)
	return ""
}

// Kubectl runs kubectl in the namespace as an administrator and returns its output.
// An error fails the test.
func (c *Cluster) Kubectl(args ...string) string {
	c.t.Helper()
	return c.kubectl("", args...)
}

// Apply applies manifests to the namespace, as an administrator.
func (c *Cluster) Apply(manifests string) {
	c.t.Helper()
	c.kubectl(manifests, "apply", "--server-side", "-f", "-")
}

// Gateways installs the Gateway API. Gateways of the class "test" and their
// HTTPRoutes are then reported as ready.
func (c *Cluster) Gateways() {
	c.t.Helper()
	if err := c.plane.ensureGateways(); err != nil {
		c.t.Fatal(err)
	}
}

func (c *Cluster) kubectl(stdin string, args ...string) string {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), filepath.Join(c.plane.binDir, "kubectl"), append([]string{"--kubeconfig", c.Kubeconfig}, args...)...)
	var stdout, stderr bytes.Buffer
	cmd.Stdin, cmd.Stdout, cmd.Stderr = strings.NewReader(stdin), &stdout, &stderr
	if err := cmd.Run(); err != nil {
		c.t.Fatalf("kubectl %s: %v\n%s%s", strings.Join(args, " "), err, &stdout, &stderr)
	}
	return stdout.String()
}

// findBinDir asks integration/kube/build where the binaries are.
func findBinDir() (string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return "", err
	}
	build := filepath.Join("integration", "kube", "build")
	for {
		if _, err := os.Stat(filepath.Join(dir, build)); err == nil {
			break
		}
		if filepath.Dir(dir) == dir {
			return "", fmt.Errorf("there is no %s above the folder of the test", build)
		}
		dir = filepath.Dir(dir)
	}
	out, err := exec.Command(filepath.Join(dir, build), "--where").Output()
	if err != nil {
		return "", fmt.Errorf("%s --where: %w", build, err)
	}
	where := strings.TrimSpace(string(out))
	if _, err := os.Stat(filepath.Join(where, "kubectl")); err != nil {
		return "", fmt.Errorf("its programs are not built (make kube): %w", err)
	}
	return where, nil
}
