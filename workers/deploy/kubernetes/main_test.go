package kubernetes_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/integration/kubetest"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/conformance"
	"github.com/penstock-cd/penstock/workers/deploy/kubernetes"
	"github.com/penstock-cd/penstock/workers/workertest"
)

func TestMain(m *testing.M) { os.Exit(conformance.Tests(m)) }

// shopManifests is a Deployment with a Service.
const shopManifests = `apiVersion: v1
kind: Service
metadata: {name: shop}
spec:
  selector: {app: shop}
  ports: [{port: 80, targetPort: 8080}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: shop}
spec:
  replicas: 2
  selector: {matchLabels: {app: shop}}
  template:
    metadata: {labels: {app: shop}}
    spec:
      containers:
        - name: shop
          image: shop
          ports: [{containerPort: 8080}]
`

// v1 and v2 are images of the application.
var v1, v2 = imageWithDigest('1'), imageWithDigest('2')

func imageWithDigest(digit byte) string {
	return "registry.acme.example/shop@sha256:" + strings.Repeat(string(digit), 64)
}

// testEnv is an environment in its own namespace.
type testEnv struct {
	*testing.T
	*kubetest.Cluster
	driver      *kubernetes.Driver
	target      map[string]any
	environment string
	config      map[string]any
	secrets     map[string]string
	artifacts   *workertest.Artifacts
	grant       int64
	workerDir   string
}

// newTestEnv returns an environment whose manifests are in a directory on the
// worker's host.
func newTestEnv(t *testing.T, manifests string) *testEnv {
	s := &testEnv{T: t, Cluster: kubetest.New(t), environment: "production", artifacts: workertest.NewArtifacts(), workerDir: t.TempDir()}
	s.target = map[string]any{"path": t.TempDir(), "bake": "10ms", "drain": "10ms", "healthTimeout": "20s"}
	s.writeManifest("shop.yaml", manifests)
	s.restartWorker("acme")
	return s
}

func (s *testEnv) writeManifest(name, text string) {
	s.Helper()
	path := filepath.Join(s.path(), name)
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, []byte(text), 0o600)); err != nil {
		s.Fatal(err)
	}
}

// restartWorker replaces the driver with a new one that has no in-memory state.
func (s *testEnv) restartWorker(installation string) {
	s.driver = s.newDriver(s.Kubeconfig, installation)
}

func (s *testEnv) newDriver(kubeconfig, installation string) *kubernetes.Driver {
	d := kubernetes.New(kubernetes.Options{Kubeconfig: kubeconfig, Dir: s.workerDir})
	d.Greet(events.ServerInfo{Installation: installation})
	return d
}

// newJob returns a task for the environment.
func (s *testEnv) newJob(with map[string]any) *workers.Job {
	s.grant++
	job := workertest.New(s.T, with)
	job.ID, job.Run, job.Kind, job.Runs, job.Artifacts = fmt.Sprintf("%s-%d", s.environment, s.grant), fmt.Sprintf("run-%d", s.grant), deploy.Kind, events.RunsOnce, s.artifacts
	job.Fence = events.Fence{Grant: s.grant, Version: 1}
	job.Environment = &events.TaskEnvironment{Name: s.environment, Target: map[string]any{"kubernetes": maps.Clone(s.target)}, Config: s.config, Secrets: s.secrets}
	return job
}

func (s *testEnv) runJob(ctx context.Context, job *workers.Job) events.Result {
	return deploy.New(map[string]deploy.Driver{"kubernetes": s.driver}).Do(ctx, job)
}

// mustDeploy runs a task that must succeed.
func (s *testEnv) mustDeploy(with map[string]any) events.Result {
	s.Helper()
	job := s.newJob(with)
	r := s.runJob(s.Context(), job)
	if r.Outcome != events.Succeeded {
		s.Fatalf("%v: %s %+v\n%s%s", with, r.Outcome, r.Error, job.Note, job.Stdout)
	}
	return r
}

// mustFail runs a task that must fail and roll back, and returns its error.
func (s *testEnv) mustFail(with map[string]any) *events.TaskError {
	s.Helper()
	job := s.newJob(with)
	r := s.runJob(s.Context(), job)
	if r.Outcome != events.Failed || r.Facts[deploy.FactUndone] != true {
		s.Fatalf("%v: %s %+v\n%s%s", with, r.Outcome, r, job.Note, job.Stdout)
	}
	return r.Error
}

func rollingInputs(artifact string) map[string]any {
	return map[string]any{"artifact": artifact, "strategy": "rolling"}
}

func rollbackInputs(artifact, previous string) map[string]any {
	return map[string]any{"artifact": previous, "undo": artifact, "strategy": "rolling"}
}

// snapshotObjects returns the objects of the given kinds without the fields that the
// cluster sets.
func (s *testEnv) snapshotObjects(kinds string) string {
	s.Helper()
	var list struct{ Items []map[string]any }
	if err := json.Unmarshal([]byte(s.Kubectl("get", kinds, "-o", "json")), &list); err != nil {
		s.Fatal(err)
	}
	for _, o := range list.Items {
		delete(o, "status")
		meta := o["metadata"].(map[string]any)
		for name := range meta {
			if name != "name" && name != "labels" && name != "annotations" {
				delete(meta, name)
			}
		}
		if notes, ok := meta["annotations"].(map[string]any); ok {
			for _, name := range []string{"penstock.run", "penstock.fence", "deployment.kubernetes.io/revision"} {
				delete(notes, name)
			}
			if len(notes) == 0 {
				delete(meta, "annotations")
			}
		}
	}
	text, err := json.MarshalIndent(list.Items, "", " ")
	if err != nil {
		s.Fatal(err)
	}
	return string(text)
}
