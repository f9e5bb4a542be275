package kubernetes_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/penstock-cd/penstock/integration/kubetest"
	"github.com/penstock-cd/penstock/workers/workertest"
)

const migrationJob = `---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate}
spec:
  backoffLimit: 0
  template:
    metadata: {annotations: {note: none}}
    spec:
      restartPolicy: Never
      nodeSelector: {kubernetes.io/hostname: HOST}
      containers: [{name: migrate, image: shop, command: [./migrate]}]
`

// A Job is part of the task: it finishes before the first new pod starts, and its
// logs go to the task log.
func TestJobs_FinishBeforeRollout(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	job := strings.Replace(migrationJob, "HOST}", s.addFakeNode("table orders: 3 columns added\n")+"}\n      tolerations: [{operator: Exists}]", 1)
	s.writeManifest("shop.yaml", shopManifests+job)
	task := s.newJob(rollingInputs(v1))
	if r := s.runJob(t.Context(), task); r.Error != nil {
		t.Fatalf("%+v", r.Error)
	}
	if got := workertest.Text(task.Stdout); got != "table orders: 3 columns added\n" {
		t.Errorf("the log has %q\n%s", got, task.Note)
	}
	s.mustDeploy(rollingInputs(v2)) // the Job runs again
	if got := s.Kubectl("get", "job", "migrate", "-o", "jsonpath={.spec.template.spec.containers[0].image} {.status.succeeded}"); got != v2+" 1" {
		t.Error(got)
	}
	s.writeManifest("shop.yaml", shopManifests+strings.Replace(job, "note: none", kubetest.Ill+": "+kubetest.Crashes, 1))
	if e := s.mustFail(rollingInputs(v1)); e.Code != "job_failed" {
		t.Errorf("%+v", e)
	}
	if got := s.Kubectl("get", "deployment", "shop", "-o", `jsonpath={.metadata.annotations.deployment\.kubernetes\.io/revision} {.spec.template.spec.containers[0].image}`); got != "2 "+v2 {
		t.Errorf("after a job that failed: %s", got)
	}
}

// addFakeNode adds a node whose containers log the given text, and returns its name.
// The node is tainted so that other tests' pods, which would be lost with it, are
// not scheduled there.
func (s *testEnv) addFakeNode(logs string) string {
	s.Helper()
	kubelet := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/containerLogs/"+s.Namespace+"/") {
			io.WriteString(w, logs)
		}
	}))
	kubelet.StartTLS()
	s.Cleanup(kubelet.Close)
	_, port, _ := net.SplitHostPort(kubelet.Listener.Addr().String()) // a listener's address always has a port
	name := "node-" + s.Namespace
	s.Apply(fmt.Sprintf(`apiVersion: v1
kind: Node
metadata: {name: %s, labels: {kubernetes.io/hostname: %[1]s}}
spec: {taints: [{key: penstock.test/only, effect: NoSchedule}]}
status:
  addresses: [{type: InternalIP, address: 127.0.0.1}]
  daemonEndpoints: {kubeletEndpoint: {Port: %s}}
  capacity: {cpu: '8', memory: 8Gi, pods: '100'}
  allocatable: {cpu: '8', memory: 8Gi, pods: '100'}
  conditions: [{type: Ready, status: 'True', reason: KubeletReady}]
`, name, port))
	nodes := s.adminClient().Resource(schema.GroupVersionResource{Version: "v1", Resource: "nodes"})
	s.Cleanup(func() { _ = nodes.Delete(context.Background(), name, metav1.DeleteOptions{}) }) // best effort: the cluster is deleted after the tests
	return name
}
