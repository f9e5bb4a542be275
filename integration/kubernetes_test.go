package integration_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/integration/kubetest"
)

// createVolumes creates a default storage class and n persistent disks, because the
// test cluster has no provisioner.
func createVolumes(c *kubetest.Cluster, n int) {
	manifests := `{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: local, annotations: {storageclass.kubernetes.io/is-default-class: 'true'}}, provisioner: kubernetes.io/no-provisioner}`
	for i := range n {
		manifests += fmt.Sprintf(`
---
{apiVersion: v1, kind: PersistentVolume, metadata: {name: %s-%d}, spec: {storageClassName: local, accessModes: [ReadWriteOnce], capacity: {storage: 20Gi}, hostPath: {path: /none}}}`, c.Namespace, i)
	}
	c.Apply(manifests)
}

// runGuideCommands runs commands from the docs in a directory with the shipped
// manifests. Nothing runs in the test cluster's pods, so kubectl exec is skipped.
func runGuideCommands(t *testing.T, c *kubetest.Cluster, commands string) {
	t.Helper()
	dir := t.TempDir()
	requireNoError(t, os.Symlink(filepath.Join(repoRoot(t), "deployments"), filepath.Join(dir, "deployments")))
	requireNoError(t, os.Symlink(binaryPath(t), filepath.Join(dir, "penstock")))
	kubectl := fmt.Sprintf("#!/bin/sh\n[ \"$1\" != exec ] || exit 0\nexec '%s/kubectl' \"$@\"\n", kubetest.Programs(t))
	requireNoError(t, os.WriteFile(filepath.Join(dir, "kubectl"), []byte(kubectl), 0o755))
	runCommand(t, dir, []string{"KUBECONFIG=" + c.Kubeconfig, "PATH=" + dir + ":" + os.Getenv("PATH")}, "sh", "-eu", "-c", commands)
}

// The test follows docs/on-kubernetes.md in a namespace with the restricted pod
// security level.
func TestKubernetes_InstallAndUpgrade(t *testing.T) {
	t.Parallel()
	for i, name := range []string{"one engine", "three engines"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := kubetest.New(t)
			c.Kubectl("label", "namespace", c.Namespace, "pod-security.kubernetes.io/enforce=restricted")
			createVolumes(c, 6)
			commands := docsSnippet(t, "on-kubernetes.md", "sh", i)
			if _, rest, found := strings.Cut(commands, "--namespace penstock\n"); found {
				commands = rest // skip creating the namespace, because the test already has one
			}
			runGuideCommands(t, c, commands)
			c.Kubectl("rollout", "status", "deployment/penstock-worker", "--timeout=3m")
			// A new version replaces the pods one by one.
			c.Kubectl("set", "image", "statefulset/penstock", "engine=penstock:next")
			c.Kubectl("rollout", "status", "statefulset/penstock", "--timeout=3m")
			want := strings.TrimSpace(strings.Repeat("penstock:next ", 1+2*i))
			if got := c.Kubectl("get", "pods", "-l", "app.kubernetes.io/component=engine", "-o", "jsonpath={.items[*].spec.containers[0].image}"); got != want {
				t.Errorf("after an upgrade the engines are of %q, want %q", got, want)
			}
		})
	}
}

// The test renders the kustomization in docs/on-kubernetes.md.
func TestKubernetesPage_KustomizationApplies(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	requireNoError(t, os.Symlink(repoRoot(t), filepath.Join(dir, "penstock")))
	requireNoError(t, os.WriteFile(filepath.Join(dir, "kustomization.yaml"), []byte(docsSnippet(t, "on-kubernetes.md", "yaml", 0)+docsSnippet(t, "on-kubernetes.md", "yaml", 1)), 0o600))
	got := runCommand(t, dir, nil, filepath.Join(kubetest.Programs(t), "kubectl"), "kustomize", ".")
	for _, want := range []string{"image: registry.acme.example/penstock:1.0.0\n", "- --http-url=https://penstock.acme.example\n", "- --kinds=notify,scan,sample,deploy\n", "automountServiceAccountToken: true\n"} {
		if !strings.Contains(got, want) {
			t.Errorf("%q is not in\n%s", want, got)
		}
	}
}

// The Helm chart and the kustomizations must render the same objects.
func TestHelmChart_MatchesKustomize(t *testing.T) {
	t.Parallel()
	c := kubetest.New(t)
	chart := filepath.Join(repoRoot(t), "deployments", "kubernetes")
	objects := func(manifests string) map[string]any {
		t.Helper()
		file := filepath.Join(t.TempDir(), "manifests.yaml")
		requireNoError(t, os.WriteFile(file, []byte(manifests), 0o600))
		all := map[string]any{}
		for d := json.NewDecoder(strings.NewReader(c.Kubectl("create", "--dry-run=client", "-o", "json", "-f", file))); d.More(); {
			var o map[string]any
			requireNoError(t, d.Decode(&o))
			all[fmt.Sprint(o["kind"], "/", o["metadata"].(map[string]any)["name"])] = o
		}
		return all
	}
	helm := func(flags ...string) map[string]any {
		t.Helper()
		return objects(runCommand(t, chart, nil, append([]string{filepath.Join(kubetest.Programs(t), "helm"), "template", "penstock", "."}, flags...)...))
	}
	for overlay, flag := range map[string]string{"single": "cluster=false", "cluster": "cluster=true"} {
		want := objects(c.Kubectl("kustomize", filepath.Join(chart, overlay)))
		if len(want) < 5 {
			t.Errorf("%s has only %d objects", overlay, len(want))
		}
		if diff := cmp.Diff(want, helm("--set", flag)); diff != "" {
			t.Errorf("%s (-kustomize +helm):\n%s", overlay, diff)
		}
	}
	changed := fmt.Sprint(helm("--set", "image=registry.acme.example/penstock:1", "--set", "args={--debug}", "--set", "deployer=true", "--set", "objects.Deployment/penstock-worker.spec.replicas=4"))
	for _, want := range []string{"registry.acme.example/penstock:1", "--debug", "replicas:4", "--kinds=notify,scan,sample,deploy", "automountServiceAccountToken:true"} {
		if !strings.Contains(changed, want) {
			t.Errorf("%s is in no object: %s", want, changed)
		}
	}
}
