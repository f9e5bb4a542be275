package kubernetes_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/integration/kubetest"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// customResourceDefinition returns a CRD with the versions v1beta1 and v1.
func customResourceDefinition(group, kind string, hasStatus bool) string {
	rest := "served: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}"
	if hasStatus {
		rest += ", subresources: {status: {}}"
	}
	return fmt.Sprintf(`---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: %[1]ss.%[2]s}
spec:
  group: %[2]s
  scope: Namespaced
  names: {kind: %[3]s, plural: %[1]ss}
  versions: [{name: v1beta1, storage: false, %[4]s}, {name: v1, storage: true, %[4]s}]
`, strings.ToLower(kind), group, kind, rest)
}

// application returns the shop's manifests for another name and image.
func application(name, image string) string {
	return "---\n" + strings.ReplaceAll(strings.Replace(shopManifests, "image: shop", "image: '"+image+"'", 1), " shop", " "+name)
}

func hookJob(name, annotations string) string {
	return fmt.Sprintf("---\n{apiVersion: batch/v1, kind: Job, metadata: {%s, annotations: {%s}}, spec: {template: {spec: {restartPolicy: Never, containers: [{name: job, image: shop}]}}}}\n", name, annotations)
}

// deployForLog runs a task that must succeed, and returns its log and progress.
func (s *testEnv) deployForLog(with map[string]any) (log string, progress []string) {
	s.Helper()
	job := s.newJob(with)
	job.Progress = func(line string) { progress = append(progress, line) }
	if r := s.runJob(s.Context(), job); r.Outcome != events.Succeeded {
		s.Fatalf("%+v\n%s", r.Error, job.Note)
	}
	return workertest.Text(job.Note), progress
}

func TestPrune_IdentityIgnoresVersionAndNeedlessNamespace(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	group := s.Namespace + ".acme.example"
	objects := func(version, namespace string) string {
		return customResourceDefinition(group, "Widget", false) + fmt.Sprintf("---\n{apiVersion: %s/%s, kind: Widget, metadata: {name: first}}\n---\n{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: %s, namespace: '%s'}}\n", group, version, s.Namespace, namespace)
	}
	uids := func() string {
		return s.Kubectl("get", "widgets."+group+"/first", "clusterrole/"+s.Namespace, "-o", "jsonpath={..uid}")
	}
	s.writeManifest("more.yaml", objects("v1beta1", "needless"))
	s.mustDeploy(rollingInputs(v1))
	first := uids()
	s.writeManifest("more.yaml", objects("v1", ""))
	s.mustDeploy(rollingInputs(v2))
	s.expect("after the change", uids(), first)
	s.mustDeploy(rollbackInputs(v2, v1))
	s.expect("after the rollback", uids(), first)
}

func TestPrune_HonorsKeepMarksAndData(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	group := s.Namespace + ".acme.example"
	more := customResourceDefinition(group, "Widget", false)
	for name, mark := range map[string]string{"helm": "helm.sh/resource-policy: keep", "argo": "argocd.argoproj.io/sync-options: 'Validate=false,Prune=false'", "flux": "kustomize.toolkit.fluxcd.io/prune: disabled", "own": "penstock.prune: disabled", "plain": "note: none"} {
		more += fmt.Sprintf("---\n{apiVersion: v1, kind: Secret, metadata: {name: %s, labels: {test: marks}, annotations: {%s}}}\n", name, mark)
	}
	for name, spec := range map[string]string{"database": "storage: {size: 1Gi}", "rule": "severity: page"} {
		more += fmt.Sprintf("---\n{apiVersion: %s/v1, kind: Widget, metadata: {name: %s, labels: {test: marks}}, spec: {%s}}\n", group, name, spec)
	}
	s.writeManifest("more.yaml", more)
	s.mustDeploy(rollingInputs(v1))
	s.writeManifest("more.yaml", "")
	if log, _ := s.deployForLog(rollingInputs(v2)); !strings.Contains(log, "Widget database is no longer deployed but was not deleted because it may hold data") {
		t.Errorf("the log is:\n%s", log)
	}
	left := func() string {
		return s.Kubectl("get", "secrets,widgets."+group, "-l", "test=marks", "-o", "jsonpath={.items[*].metadata.name}")
	}
	s.expect("after pruning", left(), "argo flux helm own database")
	s.target["onRemove"] = []any{"deleteData"}
	s.mustDeploy(removeInputs(v2))
	s.expect("after removing the data", left(), "argo flux helm own")
}

func TestPrune_MovesTrafficFirst(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.mustDeploy(rollingInputs(v1))
	s.writeManifest("shop.yaml", strings.Replace(application("store", "shop"), "name: store", "name: shop", 1))
	job := s.newJob(rollingInputs(v2))
	selector := ""
	job.Note = writerFunc(func(line string) {
		if strings.HasPrefix(line, "removed Deployment shop") {
			selector = s.Kubectl("get", "service", "shop", "-o", "jsonpath={.spec.selector.app}")
		}
	})
	if r := s.runJob(t.Context(), job); r.Outcome != events.Succeeded || selector != "store" {
		t.Errorf("the Service selected %q when the old Deployment was removed: %+v", selector, r.Error)
	}
}

type writerFunc func(string)

func (f writerFunc) Write(text []byte) (int, error) { f(string(text)); return len(text), nil }

func TestDeploy_CreatesOwnNamespaceFirst(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.target["namespace"] = s.Namespace + "-own"
	s.writeManifest("namespace.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: "+s.Namespace+"-own}}")
	s.mustDeploy(rollingInputs(v1))
	s.expect("pods", s.Kubectl("get", "deployment", "shop", "-n", s.Namespace+"-own", "-o", "jsonpath={.status.availableReplicas}"), "2")
}

func TestDeploy_TakesOverFieldsOfKubectl(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, strings.Replace(shopManifests, "image: shop", "image: shop\n          env: [{name: SKIP_PAYMENTS, value: '1'}]\n          readinessProbe: {exec: {command: ['true']}}", 1))
	s.Kubectl("apply", "-f", s.path())
	s.writeManifest("shop.yaml", strings.Replace(shopManifests, "image: shop", "image: shop\n          readinessProbe: {httpGet: {port: 8080}}", 1))
	s.mustDeploy(rollingInputs(v1))
	if got := s.Kubectl("get", "deployment", "shop", "-o", "jsonpath={.spec.template}"); strings.Contains(got, "SKIP_PAYMENTS") || strings.Contains(got, "exec") {
		t.Errorf("fields of kubectl remain: %s", got)
	}
}

func TestDeploy_LeavesUnchangedWorkloadsAlone(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, "")
	delete(s.target, "path")
	manifests := func(tag, greeting string) string {
		return application("shop", "shop:"+tag) + application("redis", "redis:7") + "---\n{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {greeting: " + greeting + "}}\n" +
			strings.Replace(application("mail", "mail:1"), "          ports: [{containerPort", "          envFrom: [{configMapRef: {name: settings}}]\n          ports: [{containerPort", 1)
	}
	artifact := func(tag, greeting string) string {
		digest, _, err := s.artifacts.Put(t.Context(), tag, strings.NewReader(manifests(tag, greeting)))
		if err != nil {
			t.Fatal(err)
		}
		return digest
	}
	s.Apply(manifests("0", "hello"))
	s.Kubectl("wait", "deployment", "--all", "--for=condition=Available")
	redis, mail := s.podNames("redis"), s.podNames("mail")
	s.mustDeploy(rollingInputs(artifact("1", "hello")))
	s.runCanaryStep(artifact("2", "hello"), 1, 50)
	s.expect("deployments", s.Kubectl("get", "deployments", "-o", "jsonpath={.items[*].metadata.name}"), "mail redis shop shop-next")
	s.runCanaryStep(artifact("2", "hello"), 2, 100)
	s.expect("mail pods", s.podNames("mail"), mail)
	s.mustDeploy(rollingInputs(artifact("2", "hi")))
	s.expect("redis pods", s.podNames("redis"), redis)
	if s.podNames("mail") == mail {
		t.Error("the pods that read a changed ConfigMap were not restarted")
	}
}

func TestRestart_ReplacesPodsOnce(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests+application("redis", "redis:7"))
	s.mustDeploy(rollingInputs(v1))
	shop, redis := s.podNames("shop"), s.podNames("redis")
	restart := s.newJob(rollingInputs(v1))
	restart.Redeploy = events.KindRestart
	if r := s.runJob(t.Context(), restart); r.Outcome != events.Succeeded || s.podNames("shop") == shop {
		t.Errorf("the pods were not restarted: %+v", r.Error)
	}
	template := func() string { return s.Kubectl("get", "deployment", "shop", "-o", "jsonpath={.spec.template}") }
	restarted := template()
	s.mustDeploy(rollingInputs(v1))
	s.expect("pod template", template(), restarted)
	s.expect("redis pods", s.podNames("redis"), redis)
}

func TestDeploy_RemovesStringDataAndKeepsCABundle(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	more := "{apiVersion: v1, kind: Secret, metadata: {name: keys}, stringData: {a: x%s}}\n---\n{apiVersion: admissionregistration.k8s.io/v1, kind: MutatingWebhookConfiguration, metadata: {name: " + s.Namespace +
		"}, webhooks: [{name: inject.acme.example, sideEffects: None, admissionReviewVersions: [v1], clientConfig: {caBundle: '', service: {name: none, namespace: none}}}]}" // without rules, it is never called
	s.writeManifest("more.yaml", "---\n"+fmt.Sprintf(more, ", revoked: x"))
	s.mustDeploy(rollingInputs(v1))
	s.Kubectl("patch", "mutatingwebhookconfiguration", s.Namespace, "-p", `{"webhooks": [{"name": "inject.acme.example", "clientConfig": {"caBundle": "eA=="}}]}`)
	s.writeManifest("more.yaml", "---\n"+fmt.Sprintf(more, ""))
	s.mustDeploy(rollingInputs(v1))
	s.expect("keys", s.Kubectl("get", "secret", "keys", "-o", "jsonpath={.data}"), `{"a":"eA=="}`)
	s.expect("bundle", s.Kubectl("get", "mutatingwebhookconfiguration", s.Namespace, "-o", "jsonpath={.webhooks[0].clientConfig.caBundle}"), "eA==")
}

func TestDeploy_SeveralImages(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests+application("cart", "registry.acme.example/cart:old"))
	cart1, cart2 := strings.Replace(imageWithDigest('3'), "shop", "cart", 1), strings.Replace(imageWithDigest('4'), "shop", "cart", 1)
	images := func() string { return s.imageOf("shop") + " " + s.imageOf("cart") }
	with := rollingInputs(v1)
	with["env"] = map[string]any{"ONLY": "shop"}
	s.mustDeploy(with)
	shop := s.podNames("shop")
	if r := s.mustDeploy(rollingInputs(cart1)); r.Outputs["previous"] != v1 {
		t.Errorf("%v", r.Outputs)
	}
	s.expect("after deploying cart", images(), v1+" "+cart1)
	for range 2 {
		s.mustDeploy(rollbackInputs(cart1, v1))
		s.expect("after undoing cart", images(), v1+" registry.acme.example/cart:old")
	}
	s.mustDeploy(rollingInputs(cart1))
	s.expect("shop pods", s.podNames("shop"), shop)
	s.mustDeploy(map[string]any{"artifact": cart1, "strategy": "rolling", "action": "stop"})
	s.mustDeploy(rollingInputs(cart1))
	s.expect("after a stop", images(), v1+" "+cart1)
	s.mustDeploy(map[string]any{"strategy": "rolling", "artifacts": map[string]any{"web": v2, "cart": cart2}})
	s.expect("after deploying both", images(), v2+" "+cart2)
	s.mustDeploy(map[string]any{"strategy": "rolling", "artifacts": map[string]any{"web": v1, "cart": cart1}, "keep": []any{"cart"}})
	s.expect("after deploying one name", images(), v1+" "+cart2)
}

func TestCanary_ReportsOrRejectsRealShare(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.mustDeploy(rollingInputs(v1))
	if e := s.mustFail(canaryInputs(v2, 1, 5)); e.Code != "invalid_strategy" || !strings.Contains(e.Message, "would get 33%") {
		t.Errorf("%+v", e)
	}
	if log := s.runCanaryStep(v2, 1, 25); !strings.Contains(log, "receives 33% of the traffic instead of 25%") {
		t.Errorf("the log is:\n%s", log)
	}
}

func TestStatefulSet_RecoversFromFailedVersion(t *testing.T) {
	t.Parallel()
	set := strings.Replace(shopManifests, "kind: Deployment", "kind: StatefulSet", 1)
	s := newTestEnv(t, set)
	s.mustDeploy(rollingInputs(v1))
	s.writeManifest("shop.yaml", strings.Replace(set, "{labels: {app: shop}}", "{labels: {app: shop}, annotations: {"+kubetest.Ill+": crash}}", 1))
	s.target["healthTimeout"] = "2s"
	s.mustFail(rollingInputs(v2))
	s.expect("pods", s.Kubectl("get", "pods", "-o", "jsonpath={.items[*].spec.containers[0].image}"), v1+" "+v1)
}

func TestBlueGreen_RejectsSingleWriter(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests)
	s.mustDeploy(rollingInputs(v1))
	for _, manifests := range []string{
		strings.Replace(shopManifests, "  replicas: 2", "  strategy: {type: Recreate}", 1),
		strings.Replace(shopManifests, "      containers:", "      volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]\n      containers:", 1) +
			"---\n{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}",
	} {
		s.writeManifest("shop.yaml", manifests)
		if e := s.mustFail(map[string]any{"artifact": v2, "strategy": "blue-green"}); e.Code != "invalid_strategy" || !strings.Contains(e.Message, "must not run together") {
			t.Errorf("%+v", e)
		}
	}
}

func TestStatefulSet_WarnsOfPodsThatAreNotReplaced(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, strings.NewReplacer("kind: Deployment", "kind: StatefulSet", "  replicas: 2", "  replicas: 2\n  updateStrategy: {type: OnDelete}").Replace(shopManifests))
	if r := s.mustDeploy(rollingInputs(v1)); r.Outputs["warning"] != nil {
		t.Errorf("%v", r.Outputs)
	}
	if r := s.mustDeploy(rollingInputs(v2)); !strings.Contains(fmt.Sprint(r.Outputs["warning"]), "2 of its pods still run the previous version") {
		t.Errorf("%v", r.Outputs)
	}
}

func TestReadiness_CustomResources(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, strings.Replace(shopManifests, "{matchLabels: {app: shop}}", "{matchExpressions: [{key: app, operator: In, values: [shop]}]}", 1))
	group := s.Namespace + ".acme.example"
	widget := customResourceDefinition(group, "Widget", true) + "---\n{apiVersion: " + group + "/v1, kind: Widget, metadata: {name: first}}\n"
	s.writeManifest("widget.yaml", widget)
	if log, _ := s.deployForLog(rollingInputs(v1)); !strings.Contains(log, "the readiness of Widget first is unknown") {
		t.Errorf("the log is:\n%s", log)
	}
	s.Kubectl("patch", "widgets."+group, "first", "--subresource=status", "--type=merge", "-p", `{"status": {"conditions": [{"type": "Ready", "status": "False", "message": "no license"}]}}`)
	s.target["healthTimeout"] = "3s"
	if e := s.mustFail(rollingInputs(v1)); e.Code != "never_healthy" || !strings.Contains(e.Message, "no license") {
		t.Errorf("%+v", e)
	}
	s.writeManifest("widget.yaml", strings.Replace(widget, "{name: first}", "{name: first, annotations: {penstock.readiness: ignore}}", 1))
	s.mustDeploy(rollingInputs(v1))
}

func TestReadiness_RouteWithUnknownBackend(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests+shopRoute)
	s.createGateway()
	s.mustDeploy(rollingInputs(v1))
	s.writeManifest("shop.yaml", shopManifests+strings.Replace(shopRoute, "[{name: shop, port", "[{name: shpo, port", 1))
	s.target["healthTimeout"] = "3s"
	if e := s.mustFail(rollingInputs(v1)); e.Code != "route_refused" || !strings.Contains(e.Message, "BackendNotFound") {
		t.Errorf("%+v", e)
	}
}

func TestHooks_InPlainManifests(t *testing.T) {
	t.Parallel()
	s := newTestEnv(t, shopManifests+
		hookJob("name: after", "argocd.argoproj.io/hook: PostSync, argocd.argoproj.io/hook-delete-policy: HookSucceeded")+
		hookJob("generateName: before-", "argocd.argoproj.io/hook: PreSync")+
		hookJob("name: earliest", "argocd.argoproj.io/hook: PreSync, argocd.argoproj.io/sync-wave: '-1'")+
		hookJob("name: a-later-wave", "argocd.argoproj.io/sync-wave: '2'")+
		hookJob("name: skipped", "argocd.argoproj.io/hook: Skip")+
		hookJob("name: uninstall", "helm.sh/hook: pre-delete"))
	var order []string
	job := s.newJob(rollingInputs(v1))
	job.Progress = func(line string) {
		if name, ok := strings.CutPrefix(line, "running Job "); ok {
			order = append(order, name+"="+s.Kubectl("get", "deployments", "-o", "jsonpath={.items[*].status.availableReplicas}"))
		}
	}
	if r := s.runJob(t.Context(), job); r.Outcome != events.Succeeded {
		t.Fatalf("%+v", r.Error)
	}
	s.expect("Jobs and available pods", strings.Join(order, " "), "earliest= before-job= a-later-wave=2 after=2")
	s.writeManifest("more.yaml", hookJob("name: cleanup", "argocd.argoproj.io/hook: PostDelete"))
	if e := s.mustFail(rollingInputs(v2)); e.Code != "invalid_manifests" || !strings.Contains(e.Message, "Job cleanup: the Argo CD hook PostDelete") {
		t.Errorf("%+v", e)
	}
}
