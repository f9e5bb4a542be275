package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"path/filepath"
	"reflect"
	"slices"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// chartRelease is what a release needs, besides its objects, to be installed by Helm.
type chartRelease struct {
	Name     string         `json:"name"`               // of the Helm release
	Metadata map[string]any `json:"metadata"`           // Chart.yaml
	Defaults map[string]any `json:"defaults,omitempty"` // values.yaml
	Values   map[string]any `json:"values,omitempty"`   // the values that the user supplied
	Notes    string         `json:"notes,omitempty"`
	Hooks    []*object      `json:"hooks,omitempty"`
	// Inherited means that Values come from an adopted Helm release, not from the target.
	Inherited   bool `json:"inherited,omitempty"`
	Install     bool `json:"install,omitempty"`     // it was rendered for an install, not an upgrade
	PreHooksRan bool `json:"preHooksRan,omitempty"` // in a revision of their own
}

// renderChart renders a chart as helm upgrade --install would now. Unless the request
// is only planned, it first installs the chart's CRDs.
func (x *clusterDeployment) renderChart(ctx context.Context, l *manifestLocation) (*release, error) {
	chart, err := readChartFile(l.path)
	if err == nil {
		_, err = x.helm.majorVersion(ctx)
	}
	if err != nil {
		return nil, err
	}
	name := cmp.Or(x.Release, chart.Name)
	history, err := x.adoptHelmRelease(ctx, name, chart.Name)
	if err != nil {
		return nil, err
	}
	args, err := x.source.valuesFlags(l)
	if err != nil {
		return nil, err
	}
	live := x.Releases[x.Now.Live]
	inherits := live.isChart() && live.Chart.Inherited && len(args) == 0 // without values, Helm reuses the previous ones too
	if inherits {
		file := filepath.Join(x.request.Job.Dir, "inherited.json")
		if err := writeJSON(file, live.Chart.Values); err != nil {
			return nil, err
		}
		args = []string{"--values=" + file}
	}
	args = slices.Concat([]string{name, l.path}, args)
	isUpgrade := history.current() != nil || live != nil && live.Artifact != ""
	if err := x.installCRDs(ctx, l.path, args, isUpgrade); err != nil {
		return nil, err
	}
	needsRelease := isUpgrade && history.current() == nil // the application runs, so its upgrade hooks apply
	var r *release
	if x.planning && (needsRelease || len(x.missingCRDs) > 0) {
		r, err = x.renderTemplate(ctx, args, isUpgrade, x.missingCRDs)
	} else {
		if needsRelease {
			err = x.runHelm(ctx, helmUpgrade{chart: &chartRelease{Name: name, Metadata: map[string]any{"apiVersion": "v2", "name": chart.Name, "version": "0.0.0"}}, description: "Adopted from a deployment without Helm"})
		}
		if err == nil {
			r, err = x.renderUpgrade(ctx, args)
		}
	}
	if err != nil {
		return nil, err
	}
	r.Chart.Inherited, r.Chart.Install = inherits, !isUpgrade
	if live.isChart() && live.Chart.Inherited && !inherits && r.Chart.Metadata != nil {
		if lost := missingKeys(live.Chart.Values, r.Chart.Values, r.Chart.Defaults, ""); len(lost) > 0 {
			return nil, &deploy.Failure{Code: "values_lost", Message: fmt.Sprintf("Helm release %s has values that this deployment would reset: %s; set them in the target's values or the environment's config (see helm get values %[1]s)", name, strings.Join(lost, ", "))}
		}
	}
	return r, x.checkArgoAnnotations(r)
}

// renderUpgrade renders a chart with a server-side dry run. args start with the
// release's name and the chart's path.
func (x *clusterDeployment) renderUpgrade(ctx context.Context, args []string) (*release, error) {
	out, err := x.helm.run(ctx, slices.Concat([]string{"upgrade"}, args, []string{"--install", "--dry-run=server", "--take-ownership", "--reset-values", "--output=json"})...)
	if err != nil {
		return nil, err
	}
	var rendered helmRevision
	if err := json.Unmarshal(out, &rendered); err != nil {
		return nil, fmt.Errorf("cannot read the output of helm upgrade: %w", err)
	}
	return rendered.toRelease(args[0])
}

// renderTemplate renders a chart for the cluster as it will be once it has the CRDs.
// With any CRDs, Helm cannot use the cluster, so lookup finds nothing.
func (x *clusterDeployment) renderTemplate(ctx context.Context, args []string, isUpgrade bool, crds []*object) (*release, error) {
	flags := []string{"--dry-run=server", "--take-ownership"}
	if x.helm.major == 3 {
		flags = append(flags, "--validate")
	}
	if len(crds) > 0 {
		var err error
		if flags, err = x.cluster.capabilityFlags(ctx, crds); err != nil {
			return nil, err
		}
	}
	out, err := x.helm.run(ctx, slices.Concat([]string{"template"}, args, flags, []string{fmt.Sprint("--is-upgrade=", isUpgrade)})...)
	if err != nil {
		return nil, err
	}
	objects, err := decodeObjects(out)
	if err != nil {
		return nil, manifestErrorf("helm template: %v", err)
	}
	return &release{Objects: filterObjects(objects, func(o *object) bool { return !isHelmHook(o) }), Chart: &chartRelease{Name: args[0], Hooks: filterObjects(objects, isHelmHook)}}, nil
}

// capabilityFlags describes the cluster, with the kinds of more CRDs, to helm template.
func (c *cluster) capabilityFlags(ctx context.Context, crds []*object) ([]string, error) {
	var server struct{ GitVersion string }
	var groups metav1.APIGroupList
	if err := cmp.Or(c.getJSON(ctx, "/version", &server), c.getJSON(ctx, "/apis", &groups)); err != nil {
		return nil, wrapAPIError(objectKey{Kind: "API", Name: "discovery"}, err)
	}
	versions := []string{"v1"}
	for _, g := range groups.Groups {
		for _, v := range g.Versions {
			versions = append(versions, v.GroupVersion)
		}
	}
	for _, version := range slices.Clone(versions) {
		var list metav1.APIResourceList
		text, _ := c.restClient.Get().AbsPath(discoveryPath(version)).Do(ctx).Raw() // like Helm, skip an aggregated API that is down
		_ = json.Unmarshal(text, &list)
		for _, r := range list.APIResources {
			versions = append(versions, version+"/"+r.Kind)
		}
	}
	for _, crd := range crds {
		served, _ := mapField(crd, "spec")["versions"].([]any)
		for _, v := range served {
			version := stringField(crd, "spec", "group") + "/" + nameOf(v)
			versions = append(versions, version, version+"/"+stringField(crd, "spec", "names", "kind"))
		}
	}
	slices.Sort(versions)
	return []string{"--kube-version=" + server.GitVersion, "--api-versions=" + strings.Join(slices.Compact(versions), ",")}, nil
}

// installCRDs creates the missing CRDs in the crds directories of a chart and its
// enabled dependencies. Like Helm, it leaves existing ones alone, except those that an
// earlier Penstock applied. A plan only lists the missing ones.
func (x *clusterDeployment) installCRDs(ctx context.Context, dir string, args []string, isUpgrade bool) error {
	x.missingCRDs = nil
	out, err := x.helm.run(ctx, "show", "crds", dir)
	if err != nil {
		return err
	}
	crds, err := decodeObjects(out)
	if err != nil {
		return manifestErrorf("the CRDs of %s: %v", x.source.displayPath(), err)
	}
	var missing []*object
	for _, crd := range crds {
		crd.SetNamespace("")
		existing, err := x.cluster.get(ctx, keyOf(crd))
		switch {
		case err != nil:
			return err
		case existing == nil:
			missing = append(missing, crd)
		case x.planning:
		case x.ownsObject(existing) && x.request.Redeploy == "" && x.request.Undo == "":
			if err := x.applyFenced(ctx, crd, true); err != nil {
				return err
			}
		default:
			if result, err := x.cluster.dryRun(ctx, crd, nil); err == nil && !reflect.DeepEqual(result.Object["spec"], existing.Object["spec"]) {
				x.warn("%s differs from the chart's, and Helm does not upgrade CRDs; apply it with kubectl if the new version needs it", keyOf(crd))
			}
		}
	}
	if len(missing) > 0 { // helm show also lists those of disabled dependencies
		if enabled, err := x.renderTemplate(ctx, append(slices.Clip(args), "--include-crds"), isUpgrade, missing); err == nil { // a chart that needs lookup fails here, and gets all
			missing = filterObjects(missing, func(crd *object) bool {
				return slices.ContainsFunc(enabled.Objects, func(o *object) bool { return o.GetKind() == crd.GetKind() && o.GetName() == crd.GetName() })
			})
		}
	}
	if x.planning {
		x.missingCRDs = missing
		return nil
	}
	for _, crd := range missing {
		if _, err := x.cluster.apply(ctx, crd); err != nil {
			return err
		}
		x.reporter.Note("installed " + keyOf(crd).String())
	}
	for _, crd := range filterObjects(missing, isCRD) {
		if err := x.waitForEstablished(ctx, crd); err != nil {
			return err
		}
	}
	return nil
}

// adoptHelmRelease checks that the environment may use a Helm release, and returns its
// history. If nothing was deployed yet, the installed revision becomes the live release.
func (x *clusterDeployment) adoptHelmRelease(ctx context.Context, name, chartName string) (helmHistory, error) {
	history, err := x.loadHelmHistory(ctx, name)
	if err != nil || history.current() == nil {
		return history, err
	}
	installed, err := x.installedRelease(ctx, name, history)
	if err != nil {
		return nil, err
	}
	for _, o := range installed.Objects {
		if isManaged(o) && !x.ownsObject(o) {
			return nil, &deploy.Failure{Code: codeOwnedByOthers, Message: fmt.Sprintf("Helm release %s belongs to environment %q; set another release or namespace in the target", name, annotation(o, annotationEnvironment))}
		}
	}
	if other := installed.Chart.Metadata["name"]; other != chartName && x.Helm[name] == nil {
		return nil, &deploy.Failure{Code: codeOwnedByOthers, Message: fmt.Sprintf("Helm release %s has chart %v, not %s; set another release or namespace in the target", name, other, chartName)}
	}
	if (x.Now.Live == "" || x.Now.Live == preexistingRelease) && history.current().Info.Status == "deployed" {
		installed.Ran, installed.Chart.Inherited = true, len(installed.Chart.Values) > 0
		x.Now.Live, x.Releases[preexistingRelease] = preexistingRelease, installed
		x.noteOnce(fmt.Sprintf("adopting Helm release %s at revision %d", name, history.current().Version))
	}
	return history, nil
}

// installedRelease returns the objects and chart of the current revision.
func (x *clusterDeployment) installedRelease(ctx context.Context, name string, history helmHistory) (*release, error) {
	r, err := history.current().toRelease(name)
	if err != nil {
		return nil, err
	}
	for _, o := range r.Objects {
		if err := x.setDefaultNamespaces(ctx, []*object{o}); err != nil && !isUnknownKind(err) {
			return nil, err
		}
	}
	return r, nil
}

// missingKeys returns the paths of the values in old that next does not set and that
// differ from the chart's defaults.
func missingKeys(old, next, defaults map[string]any, prefix string) (paths []string) {
	for _, key := range slices.Sorted(maps.Keys(old)) {
		value, set := next[key]
		oldMap, wasMap := old[key].(map[string]any)
		nextMap, isMap := value.(map[string]any)
		if wasMap && (isMap || !set) {
			defaultMap, _ := defaults[key].(map[string]any)
			paths = append(paths, missingKeys(oldMap, nextMap, defaultMap, prefix+key+".")...)
		} else if !set && !reflect.DeepEqual(old[key], defaults[key]) {
			paths = append(paths, prefix+key)
		}
	}
	return paths
}

// checkArgoAnnotations rejects an Argo CD hook that Helm would run at the wrong time,
// and logs the sync waves that Helm ignores.
func (x *clusterDeployment) checkArgoAnnotations(r *release) error {
	for _, o := range r.Objects {
		if hook := annotation(o, annotationArgoHook); hook != "" && hook != "Sync" && podSpecs(o) != nil {
			return manifestErrorf("%s is the Argo CD hook %s, but Helm would apply it with all other objects; add %s to it, or disable it in the chart's values", keyOf(o), hook, annotationHelmHook)
		}
		if annotation(o, annotationArgoWave) != "" {
			x.warn("Helm ignores %s on %s", annotationArgoWave, keyOf(o))
		}
	}
	return nil
}
