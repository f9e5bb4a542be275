package kubetest_test

import (
	"bufio"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/integration/kubetest"
)

const deploymentFormat = `
apiVersion: apps/v1
kind: Deployment
metadata: {name: %[1]s}
spec:
  replicas: 2
  selector: {matchLabels: {app: %[1]s}}
  template:
    metadata: {labels: {app: %[1]s}, annotations: {penstock.test/ill: '%[2]s'}}
    spec:
      containers: [{name: web, image: 'registry.acme.example/web:1'}]
`

func TestPods_FollowFaultAnnotation(t *testing.T) {
	c := kubetest.New(t)
	waiting := "{.items[0].status.containerStatuses[0].state.waiting.reason}"
	for _, x := range []struct{ name, ill, path, want string }{
		{"sound", "", "{.items[0].status.phase}", "Running"},
		{"absent", kubetest.PullFails, waiting, "ImagePullBackOff"},
		{"broken", kubetest.Crashes, waiting, "CrashLoopBackOff"},
		{"slow", kubetest.Unready, "{.items[0].status.containerStatuses[0].ready}", "false"},
	} {
		c.Apply(fmt.Sprintf(deploymentFormat, x.name, x.ill))
		c.Kubectl("wait", "pod", "-l", "app="+x.name, "--for=jsonpath={.status.startTime}", "--timeout=2m")
		if got := c.Kubectl("get", "pods", "-l", "app="+x.name, "-o", "jsonpath="+x.path); got != x.want {
			t.Errorf("%s: %q, want %q", x.name, got, x.want)
		}
	}
	c.Kubectl("rollout", "status", "deployment/sound", "--timeout=2m")
	c.Kubectl("create", "job", "migrate", "--image=registry.acme.example/migrate:1")
	c.Kubectl("wait", "job/migrate", "--for=condition=Complete", "--timeout=2m")
}

func TestLimitedUser_FollowsRBAC(t *testing.T) {
	c := kubetest.New(t)
	pods := func() error {
		return exec.Command(filepath.Join(kubetest.Programs(t), "kubectl"), "--kubeconfig", c.Limited, "get", "pods").Run()
	}
	if pods() == nil {
		t.Error("without a role the user lists pods")
	}
	c.Kubectl("create", "role", "reader", "--verb=list", "--resource=pods")
	c.Kubectl("create", "rolebinding", "reader", "--role=reader", "--user=penstock")
	if err := pods(); err != nil {
		t.Errorf("with a role: %v", err)
	}
}

func TestGateways_BecomeReady(t *testing.T) {
	c := kubetest.New(t)
	c.Gateways()
	c.Apply(`
apiVersion: gateway.networking.k8s.io/v1
kind: Gateway
metadata: {name: edge}
spec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: web}
spec: {parentRefs: [{name: edge}], rules: [{backendRefs: [{name: web, port: 80}]}]}
`)
	c.Kubectl("wait", "gateway/edge", "--for=condition=Programmed", "--timeout=2m")
	c.Kubectl("wait", "httproute/web", `--for=jsonpath={.status.parents[0].conditions[?(@.type=="ResolvedRefs")].status}=True`, "--timeout=2m")
}

// The control plane must be cleaned up even if the test binary is killed. The test
// runs this binary in a child process and kills it.
func TestControlPlane_CleansUpAfterKill(t *testing.T) {
	if os.Getenv("PENSTOCK_KUBETEST_WAITS") != "" {
		fmt.Println("kubeconfig", kubetest.New(t).Kubeconfig)
		select {}
	}
	kubetest.Programs(t)
	dir := t.TempDir()
	cmd := exec.Command(os.Args[0], "-test.run=^TestControlPlane_CleansUpAfterKill$")
	cmd.Env = append(os.Environ(), "PENSTOCK_KUBETEST_WAITS=1", "TMPDIR="+dir)
	out, err := cmd.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	for lines := bufio.NewScanner(out); lines.Scan() && !strings.HasPrefix(lines.Text(), "kubeconfig"); {
	}
	_ = cmd.Process.Kill()
	_ = cmd.Wait()
	for end := time.Now().Add(30 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		left, err := filepath.Glob(filepath.Join(dir, "penstock-kube-*"))
		if err != nil {
			t.Fatal(err)
		}
		if len(left) == 0 {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%v is still there", left)
		}
	}
}
