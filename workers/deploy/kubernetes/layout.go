package kubernetes

import (
	"context"
	"math"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// nextSuffix is appended to an object's name to form the name of its canary copy.
const nextSuffix = "-next"

// API groups of the custom resources that this package handles.
const (
	gatewayGroup = "gateway.networking.k8s.io/"
	argoGroup    = "argoproj.io/"
)

// trafficLayout builds the objects for a live release and an optional canary.
type trafficLayout struct {
	objects         []*object
	liveDeployments []*object // the Deployments that run the live artifact
	next            *release
	weight          int
	previewHeader   string // an HTTP header that routes a request to the canary release
	// currentReplicas returns the replica count of a Deployment whose manifest does not
	// set one.
	currentReplicas func(*object) int64
}

// buildObjects returns all objects of a release state except Jobs. If pinToLive is
// set, Services select only live pods, which keeps traffic from any remaining canary
// pods.
func (x *clusterDeployment) buildObjects(ctx context.Context, a releaseState, pinToLive bool) ([]*object, error) {
	l := &trafficLayout{next: x.Releases[a.Beside], weight: a.Weight, previewHeader: x.Preview, currentReplicas: x.replicaLookup(ctx)}
	if live := x.Releases[a.Live]; live != nil {
		for _, o := range live.Objects {
			if o.GetKind() != "Job" {
				l.objects = append(l.objects, o.DeepCopy())
			}
		}
		l.labelLivePods(live)
	}
	var err error
	if l.next != nil {
		err = l.addCanary()
	} else if pinToLive {
		l.pinServicesToLive()
	}
	return l.objects, err
}

// labelLivePods labels the live release's pods so that a Service can distinguish
// them from those of the next release.
func (l *trafficLayout) labelLivePods(live *release) {
	for _, o := range l.objects {
		if live.Artifact != "" && o.GetKind() == "Deployment" && live.isArtifactWorkload(o) {
			setField(o.Object, trackLive, "spec", "template", "metadata", "labels", labelTrack)
			l.liveDeployments = append(l.liveDeployments, o)
		}
	}
}

// pinServicesToLive restricts each Service that selects live pods to only those
// pods.
func (l *trafficLayout) pinServicesToLive() {
	for _, o := range l.liveDeployments {
		for _, s := range l.servicesSelecting(o) {
			setField(s.Object, trackLive, "spec", "selector", labelTrack)
		}
	}
}

// servicesSelecting returns the Services that select a workload's pods.
func (l *trafficLayout) servicesSelecting(o *object) (found []*object) {
	labels, _, _ := unstructured.NestedStringMap(o.Object, "spec", "template", "metadata", "labels")
	for _, s := range l.objects {
		selector, _, _ := unstructured.NestedStringMap(s.Object, "spec", "selector")
		if s.GetAPIVersion() != "v1" || s.GetKind() != "Service" || len(selector) == 0 || s.GetNamespace() != o.GetNamespace() {
			continue
		}
		fits := true
		for name, value := range selector {
			fits = fits && (labels[name] == value || name == labelTrack)
		}
		if fits {
			found = append(found, s)
		}
	}
	return found
}

// supportingKinds are the kinds that a canary's pods may depend on and that have no
// effect on their own.
var supportingKinds = []string{"ConfigMap", "Secret", "ServiceAccount", "PersistentVolumeClaim"}

// addCanary adds the objects of the next release alongside the live one.
func (l *trafficLayout) addCanary() error {
	added := false
	for _, o := range l.next.Objects {
		i := slices.IndexFunc(l.objects, func(live *object) bool { return keyOf(live) == keyOf(o) })
		switch {
		case slices.Contains(supportingKinds, o.GetKind()) && i < 0:
			l.objects = append(l.objects, o.DeepCopy())
		case isRollout(o) && i >= 0 && l.next.isArtifactWorkload(o):
			l.objects[i], added = o.DeepCopy(), true
			setField(l.objects[i].Object, []any{map[string]any{"setWeight": int64(l.weight)}, map[string]any{"pause": map[string]any{}}}, "spec", "strategy", "canary", "steps")
		case o.GetKind() == "Deployment" && l.next.isArtifactWorkload(o):
			services := l.servicesSelecting(o)
			if len(services) > 0 {
				added = true
				l.addCanaryDeployment(o.DeepCopy(), i, services)
			}
		}
	}
	if !added {
		return &deploy.Failure{Code: "invalid_strategy", Message: "cannot split traffic: the manifests have no Deployment with the image and a Service that selects its pods; use the rolling strategy"}
	}
	return nil
}

// isRollout reports whether an object is an Argo Rollout, which splits traffic
// itself.
func isRollout(o *object) bool {
	return o.GetKind() == "Rollout" && strings.HasPrefix(o.GetAPIVersion(), argoGroup)
}

// addCanaryDeployment adds o alongside the live Deployment at index i and gives it
// its share of the traffic.
func (l *trafficLayout) addCanaryDeployment(o *object, i int, services []*object) {
	size := desiredReplicas(o, l.currentReplicas)
	o.SetName(o.GetName() + nextSuffix)
	for _, path := range [][]string{{"spec", "selector", "matchLabels"}, {"spec", "template", "metadata", "labels"}} {
		setField(o.Object, trackNext, append(path, labelTrack)...)
	}
	l.objects = append(l.objects, o)
	routed := false
	for _, s := range services {
		routes := l.routesTo(s)
		for _, r := range routes {
			l.splitRoute(r, s)
		}
		switch {
		case len(routes) > 0:
			routed = true
			l.objects = append(l.objects, l.canaryService(s))
			setField(s.Object, trackLive, "spec", "selector", labelTrack)
		case l.weight == 0:
			setField(s.Object, trackLive, "spec", "selector", labelTrack)
		case l.weight == 100:
			setField(s.Object, trackNext, "spec", "selector", labelTrack)
		}
	}
	part := int64(math.Ceil(float64(size) * float64(l.weight) / 100))
	if !routed && l.weight < 100 { // traffic is spread evenly over pods, so the pod count sets the share
		part = replicasForWeight(size, l.weight)
		if rest := replicasForWeight(size, 100-l.weight); i >= 0 && hasField(l.objects[i], "spec", "replicas") {
			setField(l.objects[i].Object, rest, "spec", "replicas")
		}
	}
	setField(o.Object, max(1, part), "spec", "replicas")
}

// replicasForWeight returns the replica count of a version that gets weight percent
// of the traffic. The version with the larger share keeps its full size.
func replicasForWeight(size int64, weight int) int64 {
	if weight >= 50 {
		return size
	}
	return max(1, int64(math.Round(float64(size)*float64(weight)/float64(100-weight))))
}

func hasField(o *object, path ...string) bool {
	_, found, _ := unstructured.NestedFieldNoCopy(o.Object, path...)
	return found
}

// desiredReplicas returns a workload's replica count, from its manifest or else from
// size.
func desiredReplicas(o *object, size func(*object) int64) int64 {
	if n, found, _ := unstructured.NestedInt64(o.Object, "spec", "replicas"); found {
		return n
	}
	return size(o)
}

// canaryService returns a copy of s that selects the next release's pods, as a
// backend for routes.
func (l *trafficLayout) canaryService(s *object) *object {
	next := keyOf(s).newObject()
	next.SetName(s.GetName() + nextSuffix)
	next.SetLabels(s.GetLabels())
	selector, _, _ := unstructured.NestedMap(s.Object, "spec", "selector")
	selector[labelTrack] = trackNext
	ports, _, _ := unstructured.NestedSlice(s.Object, "spec", "ports")
	for _, p := range ports {
		if p, ok := p.(map[string]any); ok {
			delete(p, "nodePort")
		}
	}
	next.Object["spec"] = map[string]any{"selector": selector, "ports": ports}
	return next
}

// routesTo returns the Gateway API routes that have a Service as a backend.
func (l *trafficLayout) routesTo(s *object) (found []*object) {
	for _, r := range l.objects {
		if isRoute(r) && slices.ContainsFunc(routeRules(r), func(rule map[string]any) bool { return ruleTargetsService(rule, r, s) }) {
			found = append(found, r)
		}
	}
	return found
}

func isRoute(o *object) bool {
	return strings.HasPrefix(o.GetAPIVersion(), gatewayGroup) && strings.HasSuffix(o.GetKind(), "Route")
}

// routeRules returns the rules of a route.
func routeRules(route *object) (all []map[string]any) {
	list, _, _ := unstructured.NestedFieldNoCopy(route.Object, "spec", "rules")
	rules, _ := list.([]any)
	for _, r := range rules {
		if r, ok := r.(map[string]any); ok {
			all = append(all, r)
		}
	}
	return all
}

// ruleTargetsService reports whether a route's rule has a Service as a backend.
func ruleTargetsService(rule map[string]any, route, s *object) bool {
	refs, _ := rule["backendRefs"].([]any)
	return slices.ContainsFunc(refs, func(ref any) bool { return refersToService(ref, route, s) })
}

func refersToService(ref any, route, s *object) bool {
	r, _ := ref.(map[string]any)
	kind, _ := r["kind"].(string)
	namespace, ok := r["namespace"].(string)
	if !ok {
		namespace = route.GetNamespace()
	}
	return r["name"] == s.GetName() && (kind == "" || kind == "Service") && namespace == s.GetNamespace()
}

// splitRoute gives the next release its share of the traffic that a route sends to a
// Service.
func (l *trafficLayout) splitRoute(route, s *object) {
	var all []any
	for _, rule := range routeRules(route) {
		if !ruleTargetsService(rule, route, s) {
			all = append(all, rule)
			continue
		}
		var refs, chosen []any
		for _, ref := range rule["backendRefs"].([]any) {
			r, _ := ref.(map[string]any)
			weight, ok := r["weight"].(int64)
			if !ok {
				weight = 1
			}
			if !refersToService(ref, route, s) {
				r["weight"] = 100 * weight
				refs = append(refs, r)
				continue
			}
			next := runtime.DeepCopyJSON(r)
			next["name"] = s.GetName() + nextSuffix
			r["weight"], next["weight"] = weight*int64(100-l.weight), weight*int64(l.weight)
			refs = append(refs, r, next)
			only := runtime.DeepCopyJSON(next)
			only["weight"] = int64(1)
			chosen = append(chosen, only)
		}
		if name, value, ok := strings.Cut(l.previewHeader, ":"); ok && route.GetKind() == "HTTPRoute" {
			preview := runtime.DeepCopyJSON(rule)
			preview["backendRefs"], preview["matches"] = chosen, addHeaderMatch(preview["matches"], strings.TrimSpace(name), strings.TrimSpace(value))
			delete(preview, "name")
			all = append(all, preview)
		}
		rule["backendRefs"] = refs
		all = append(all, rule)
	}
	setField(route.Object, all, "spec", "rules")
}

// addHeaderMatch adds a header condition to each match of a rule. A match with more
// headers takes precedence.
func addHeaderMatch(matches any, name, value string) []any {
	list, _ := matches.([]any)
	if len(list) == 0 {
		list = []any{map[string]any{}}
	}
	for _, m := range list {
		if m, ok := m.(map[string]any); ok {
			headers, _ := m["headers"].([]any)
			m["headers"] = append(headers, map[string]any{"name": name, "value": value})
		}
	}
	return list
}
