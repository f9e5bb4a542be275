package kubernetes

import (
	"context"
	"fmt"
	"math"
	"reflect"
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
	share           int    // the percentage of the traffic that the canary really gets, where it is furthest from weight
	isSplit         bool   // a workload runs in both versions
	previewHeader   string // an HTTP header that routes a request to the canary release
	// currentReplicas returns the replica count of a Deployment whose manifest does not
	// set one.
	currentReplicas func(*object) int64
	// findClaim returns a volume claim from the cluster, or nil.
	findClaim  func(objectKey) *object
	singletons []objectKey // the changed Deployments that cannot have a copy
}

// buildObjects returns all objects of a release state except Jobs. If pinToLive is
// set, Services select only live pods, which keeps traffic from any remaining canary
// pods.
func (x *clusterDeployment) buildObjects(ctx context.Context, a releaseState, pinToLive bool) ([]*object, error) {
	l, err := x.buildLayout(ctx, a)
	if pinToLive && l.next == nil {
		l.pinServicesToLive()
	}
	return l.objects, err
}

func (x *clusterDeployment) buildLayout(ctx context.Context, a releaseState) (*trafficLayout, error) {
	l := &trafficLayout{next: x.Releases[a.Beside], weight: a.Weight, share: a.Weight, previewHeader: x.Preview, currentReplicas: x.replicaLookup(ctx)}
	l.findClaim = func(k objectKey) *object {
		claim, _ := x.cluster.get(ctx, k) // a claim that cannot be read counts as exclusive
		return claim
	}
	live := x.Releases[a.Live]
	for _, o := range live.allObjects() {
		if isJob(o) {
			continue
		}
		o = x.withHelmMetadata(live, o)
		l.objects = append(l.objects, o)
		if o.GetKind() == "Deployment" && trackOf(o) == trackLive {
			l.liveDeployments = append(l.liveDeployments, o)
		}
	}
	if l.next == nil {
		return l, nil
	}
	return l, l.addCanary()
}

// trackOf returns the track label of a workload's pods, by which a Service can
// distinguish live pods from those of the next release.
func trackOf(o *object) string {
	return stringField(o, "spec", "template", "metadata", "labels", labelTrack)
}

func setTrack(o *object, track string) {
	setField(o.Object, track, "spec", "template", "metadata", "labels", labelTrack)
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
	changed := false
	for _, o := range l.next.Objects {
		i := indexOf(l.objects, o)
		if slices.Contains(supportingKinds, o.GetKind()) && i < 0 {
			l.objects = append(l.objects, o.DeepCopy())
		}
		if !l.next.isArtifactWorkload(o) || isJob(o) || o.GetKind() == "CronJob" || i >= 0 && podTemplate(o) != nil && reflect.DeepEqual(podTemplate(o), podTemplate(l.objects[i])) {
			continue
		}
		changed = true
		switch services := l.servicesSelecting(o); {
		case isRollout(o) && i >= 0:
			l.objects[i].Object["spec"], l.isSplit = o.DeepCopy().Object["spec"], true
			setField(l.objects[i].Object, []any{map[string]any{"setWeight": int64(l.weight)}, map[string]any{"pause": map[string]any{}}}, "spec", "strategy", "canary", "steps")
			if !hasField(o, "spec", "strategy", "canary", "trafficRouting") && l.weight > 0 && l.weight < 100 {
				l.recordShare(rolloutPodCounts(desiredReplicas(o, l.currentReplicas), l.weight))
			}
		case o.GetKind() != "Deployment" || len(services) == 0:
		case l.isSingleton(o):
			l.singletons = append(l.singletons, keyOf(o))
		case i >= 0 && trackOf(l.objects[i]) == "":
			return &deploy.Failure{Code: "invalid_strategy", Message: fmt.Sprintf("cannot split traffic: the pods of %s were not started by Penstock, so a Service cannot distinguish them from new ones; deploy this change with the rolling strategy", keyOf(o))}
		default:
			l.isSplit = true
			l.addCanaryDeployment(o.DeepCopy(), i, services)
		}
	}
	if len(l.singletons) > 0 && !l.isSplit {
		return &deploy.Failure{Code: "invalid_strategy", Message: fmt.Sprintf("cannot split traffic: %s has the Recreate strategy or a volume for one writer, so two versions of it must not run together; use the rolling strategy", l.singletons[0])}
	}
	if changed && !l.isSplit {
		return &deploy.Failure{Code: "invalid_strategy", Message: "cannot split traffic: the manifests have no Deployment with the image and a Service that selects its pods; use the rolling strategy"}
	}
	return nil
}

// isSingleton reports whether a Deployment's old and new pods must not run together.
func (l *trafficLayout) isSingleton(o *object) bool {
	volumes, _ := mapField(o, "spec", "template", "spec")["volumes"].([]any)
	return stringField(o, "spec", "strategy", "type") == strategyRecreate || slices.ContainsFunc(volumes, func(v any) bool {
		volume, _ := v.(map[string]any)
		source, _ := volume["persistentVolumeClaim"].(map[string]any)
		name, _ := source["claimName"].(string)
		if name == "" || source["readOnly"] == true {
			return false
		}
		k := objectKey{"v1", "PersistentVolumeClaim", o.GetNamespace(), name}
		claim := k.newObject()
		if i := indexOf(l.next.Objects, claim); i >= 0 {
			claim = l.next.Objects[i]
		} else if claim = l.findClaim(k); claim == nil {
			return true
		}
		modes, _, _ := unstructured.NestedStringSlice(claim.Object, "spec", "accessModes")
		return !slices.Contains(modes, "ReadWriteMany") && !slices.Contains(modes, "ReadOnlyMany")
	})
}

// checkShare rejects a canary whose real share of the traffic is far from its weight:
// the version with less traffic would get more than twice or less than half of its
// share, and be off by more than 10 points.
func (l *trafficLayout) checkShare() error {
	want, got := l.weight, l.share
	if want > 50 {
		want, got = 100-want, 100-got
	}
	if distance(want, got) <= 10 || got <= 2*want && 2*got >= want {
		return nil
	}
	return &deploy.Failure{Code: "invalid_strategy", Message: fmt.Sprintf("a canary with weight %d would get %d%% of the traffic, because pod counts set the share when no HTTPRoute leads to the Service; add an HTTPRoute, run more replicas, or change the weight", l.weight, l.share)}
}

func distance(a, b int) int { return max(a-b, b-a) }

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
	var direct []*object // the Services whose pods share the traffic evenly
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
		default:
			direct = append(direct, s)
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
	for _, s := range direct {
		var old int64
		for _, live := range l.liveDeployments {
			if slices.Contains(l.servicesSelecting(live), s) {
				old += desiredReplicas(live, l.currentReplicas)
			}
		}
		if !routed {
			l.recordShare(max(1, part), old)
		}
	}
}

// recordShare notes the share of a canary whose pods get the same traffic as old ones.
func (l *trafficLayout) recordShare(canary, old int64) {
	if share := int(math.Round(100 * float64(canary) / float64(canary+old))); distance(share, l.weight) > distance(l.share, l.weight) {
		l.share = share
	}
}

// rolloutPodCounts estimates how a Rollout without traffic routing divides its pods: as
// close to the weight as it can, with at least one of each version.
func rolloutPodCounts(size int64, weight int) (canary, old int64) {
	canary = max(1, int64(math.Round(float64(size)*float64(weight)/100)))
	return canary, max(1, size-canary)
}

// replicasForWeight returns the replica count of a version that gets weight percent
// of the traffic. The version with the larger share keeps its full size.
func replicasForWeight(size int64, weight int) int64 {
	if weight >= 50 {
		return size
	}
	return max(1, int64(math.Round(float64(size)*float64(weight)/float64(100-weight))))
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
