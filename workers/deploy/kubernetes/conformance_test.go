package kubernetes_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/penstock-cd/penstock/integration/kubetest"
	"github.com/penstock-cd/penstock/workers/deploy/internal/conformance"
)

// shopRoute is an HTTPRoute to the shop's Service.
const shopRoute = `---
apiVersion: gateway.networking.k8s.io/v1
kind: HTTPRoute
metadata: {name: shop}
spec:
  parentRefs: [{name: edge}]
  rules: [{backendRefs: [{name: shop, port: 80}]}]
`

func TestConformance(t *testing.T) {
	t.Parallel()
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("slow test; set PENSTOCK_LONG=1 to run it")
	}
	for name, route := range map[string]string{"by the number of pods": "", "by a gateway": shopRoute} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			conformance.Run(t, func(t *testing.T) *conformance.Site {
				s := newTestEnv(t, shopManifests)
				if route != "" {
					s.createGateway()
				}
				delete(s.target, "path") // the manifests come from the artifact instead
				f := newFakeProxy(s, route != "")
				s.target["url"] = f.url
				at := &conformance.Site{Driver: s.driver, Kind: "kubernetes", Target: s.target, Artifacts: s.artifacts, Running: f.runningArtifacts, Foreign: true}
				at.Artifact = func(version, mode string) string {
					notes := "version: " + version
					if mode == "sick" {
						notes += ", " + kubetest.Ill + ": " + kubetest.Unready
					}
					manifests := strings.Replace(shopManifests, "{labels: {app: shop}}", "{labels: {app: shop}, annotations: {"+notes+"}}", 1) + route
					digest, _, err := s.artifacts.Put(t.Context(), version, strings.NewReader(manifests))
					if err != nil {
						t.Fatal(err)
					}
					return digest
				}
				at.Kill = func() { s.restartWorker("acme"); at.Driver = s.driver }
				return at
			})
		})
	}
}

// createGateway creates a Gateway in the namespace.
func (s *testEnv) createGateway() {
	s.Helper()
	s.Gateways()
	s.Apply("apiVersion: gateway.networking.k8s.io/v1\nkind: Gateway\nmetadata: {name: edge}\nspec: {gatewayClassName: test, listeners: [{name: http, protocol: HTTP, port: 80}]}\n")
}

func TestCanary_HTTPRouteWeights(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests+shopRoute)
	s.createGateway()
	s.mustDeploy(rollingInputs(v1))
	before := s.snapshotObjects("httproutes,services")
	s.target["preview"] = "X-Preview: yes"
	s.mustDeploy(map[string]any{"artifact": v2, "strategy": "canary", "step": 1, "weight": 10})
	const rules = `jsonpath={range .spec.rules[*]}{.matches[0].headers[*].name}{range .backendRefs[*]} {.name}={.weight}{end};{end}`
	if got := s.Kubectl("get", "httproute", "shop", "-o", rules); got != "X-Preview shop-next=1; shop=90 shop-next=10;" {
		t.Error(got)
	}
	if got := s.Kubectl("get", "deployments", "-o", `jsonpath={range .items[*]}{.metadata.name}={.spec.replicas} {end}`); got != "shop=2 shop-next=1 " {
		t.Error(got)
	}
	s.mustDeploy(rollbackInputs(v2, v1))
	if diff := cmp.Diff(before, s.snapshotObjects("httproutes,services")); diff != "" {
		t.Errorf("an undo leaves (-before +now):\n%s", diff)
	}
}

// fakeProxy serves requests on behalf of the shop's pods, which kwok only simulates.
// It routes each request as the cluster's proxy would.
type fakeProxy struct {
	*testEnv
	client   dynamic.Interface
	routed   bool
	url      string
	requests atomic.Int64
	routing  atomic.Pointer[routingTable]
	pods     sync.Map // versions by pod name, including deleted pods
}

// routingTable is a snapshot of how the cluster routes traffic.
type routingTable struct {
	weights  map[string]int64    // traffic weights, by Service name
	versions map[string][]string // the versions of each Service's ready pods
}

func newFakeProxy(s *testEnv, routed bool) *fakeProxy {
	f := &fakeProxy{testEnv: s, client: s.adminClient(), routed: routed}
	ctx, cancel := context.WithCancel(context.Background())
	changes := []schema.GroupVersionResource{{Group: "discovery.k8s.io", Version: "v1", Resource: "endpointslices"}}
	if routed {
		changes = append(changes, schema.GroupVersionResource{Group: "gateway.networking.k8s.io", Version: "v1", Resource: "httproutes"})
	}
	var ended sync.WaitGroup
	var turn sync.Mutex // keeps an older snapshot from replacing a newer one
	for _, of := range changes {
		seen, err := f.client.Resource(of).Namespace(s.Namespace).Watch(ctx, metav1.ListOptions{})
		if err != nil {
			s.Fatal(err)
		}
		ended.Go(func() {
			for range seen.ResultChan() {
				turn.Lock()
				if v, err := f.readRoutingTable(ctx); err == nil {
					f.routing.Store(v)
				}
				turn.Unlock()
			}
		})
	}
	server := httptest.NewServer(f)
	s.Cleanup(func() { cancel(); ended.Wait(); server.Close() })
	f.url = server.URL
	return f
}

// adminClient returns a client with administrator access to the cluster.
func (s *testEnv) adminClient() dynamic.Interface {
	s.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", s.Kubeconfig)
	if err != nil {
		s.Fatal(err)
	}
	config.QPS = -1
	client, err := dynamic.NewForConfig(config)
	if err != nil {
		s.Fatal(err)
	}
	return client
}

func (f *fakeProxy) list(ctx context.Context, group, version, resource string) ([]unstructured.Unstructured, error) {
	list, err := f.client.Resource(schema.GroupVersionResource{Group: group, Version: version, Resource: resource}).Namespace(f.Namespace).List(ctx, metav1.ListOptions{})
	if err != nil {
		return nil, err
	}
	return list.Items, nil
}

func (f *fakeProxy) readRoutingTable(ctx context.Context) (*routingTable, error) {
	v := &routingTable{weights: map[string]int64{"shop": 1}, versions: map[string][]string{}}
	if f.routed {
		routes, err := f.list(ctx, "gateway.networking.k8s.io", "v1", "httproutes")
		if err != nil || len(routes) == 0 {
			return nil, errors.Join(err, errors.New("there is no route"))
		}
		rules, _, _ := unstructured.NestedSlice(routes[0].Object, "spec", "rules")
		refs := rules[len(rules)-1].(map[string]any)["backendRefs"].([]any) // a preview rule may precede it
		clear(v.weights)
		for _, ref := range refs {
			ref := ref.(map[string]any)
			v.weights[ref["name"].(string)] = ref["weight"].(int64)
		}
	}
	slicesOf, err := f.list(ctx, "discovery.k8s.io", "v1", "endpointslices")
	if err != nil {
		return nil, err
	}
	pods, err := f.list(ctx, "", "v1", "pods")
	if err != nil {
		return nil, err
	}
	for _, p := range pods {
		f.pods.Store(p.GetName(), p.GetAnnotations()["version"])
	}
	ending := map[string][]string{} // a proxy falls back to terminating pods if none is ready
	for _, e := range slicesOf {
		points, _, _ := unstructured.NestedSlice(e.Object, "endpoints")
		service := e.GetLabels()["kubernetes.io/service-name"]
		for _, p := range points {
			p := p.(map[string]any)
			name, _, _ := unstructured.NestedString(p, "targetRef", "name")
			ready, _, _ := unstructured.NestedBool(p, "conditions", "ready")
			serving, _, _ := unstructured.NestedBool(p, "conditions", "serving")
			version, known := f.pods.Load(name) // the pod may have been deleted between listing pods and listing endpoints
			switch {
			case known && ready:
				v.versions[service] = append(v.versions[service], version.(string))
			case known && serving:
				ending[service] = append(ending[service], version.(string))
			}
		}
		slices.Sort(v.versions[service])
	}
	for service, versions := range ending {
		if len(v.versions[service]) == 0 {
			v.versions[service] = versions
		}
	}
	return v, nil
}

func (f *fakeProxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	v, n := f.routing.Load(), f.requests.Add(1)
	service, total := "shop", int64(0)
	for _, weight := range v.weights {
		total += weight
	}
	if next := v.weights["shop-next"]; total > 0 && n*next/total != (n-1)*next/total {
		service = "shop-next"
	}
	versions := v.versions[service]
	if len(versions) == 0 {
		http.Error(w, fmt.Sprintf("no pod behind %s: %+v", service, v), http.StatusServiceUnavailable)
		return
	}
	conformance.Handler(versions[n%int64(len(versions))], "ok").ServeHTTP(w, r)
}

// runningArtifacts returns the artifact of each pod that is not terminating.
func (f *fakeProxy) runningArtifacts() []string {
	f.Helper()
	pods, err := f.list(f.Context(), "", "v1", "pods")
	if err != nil {
		f.Fatal(err)
	}
	all := []string{}
	for _, p := range pods {
		if p.GetDeletionTimestamp() != nil {
			continue
		}
		containers, _, _ := unstructured.NestedSlice(p.Object, "spec", "containers")
		env, _, _ := unstructured.NestedSlice(containers[0].(map[string]any), "env")
		for _, e := range env {
			if e := e.(map[string]any); e["name"] == "PENSTOCK_ARTIFACT" {
				all = append(all, e["value"].(string))
			}
		}
	}
	slices.Sort(all)
	return all
}
