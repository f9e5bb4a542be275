package kubernetes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"k8s.io/apimachinery/pkg/types"
	"sigs.k8s.io/yaml"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// Annotations with which Helm marks the objects of a release.
const (
	annotationHelmName      = "meta.helm.sh/release-name"
	annotationHelmNamespace = "meta.helm.sh/release-namespace"
)

// helmOperation is the record of a Helm revision that Penstock started.
type helmOperation struct {
	Revision int    `json:"revision"`
	Release  string `json:"release,omitempty"` // the release whose objects it has
	HooksOf  string `json:"hooksOf,omitempty"` // the release whose hooks it runs
	Events   string `json:"events,omitempty"`  // the events of those hooks
}

// helmUpgrade describes a revision to install.
type helmUpgrade struct {
	chart       *chartRelease
	release     string // the name of the release that has the objects
	objects     []*object
	hooks       []*object
	hooksOf     string   // the name of the release that has the hooks
	events      []string // the hook events that run
	description string
}

// isInHelmRelease reports whether Helm manages an object of a chart's release.
func (x *clusterDeployment) isInHelmRelease(r *release, o *object) bool {
	return !x.isEnvironmentSecret(o) && !isHelmHook(o) && (!isJob(o) || r.isChart() && !r.runsBeforePods(o))
}

// withHelmMetadata returns a copy of an object of r with the marks that Helm adds.
func (x *clusterDeployment) withHelmMetadata(r *release, o *object) *object {
	o = o.DeepCopy()
	if r.isChart() && x.isInHelmRelease(r, o) {
		setField(o.Object, "Helm", "metadata", "labels", "app.kubernetes.io/managed-by")
		setAnnotation(o, annotationHelmName, r.Chart.Name)
		setAnnotation(o, annotationHelmNamespace, x.cluster.namespace)
	}
	return o
}

// needsStagedUpgrade reports whether Penstock must apply a chart's objects before Helm
// does, because Helm applies everything at once and does not know what a failed staged
// upgrade has changed.
func (x *clusterDeployment) needsStagedUpgrade(a releaseState) bool {
	return a.Beside != "" || x.restoring || x.hasCanaryCopies() || len(x.Releases[a.Live].pendingJobs()) > 0
}

// runPreHooks runs the pre-upgrade hooks of a staged upgrade, in a revision that still
// has the objects of the live release.
func (x *clusterDeployment) runPreHooks(ctx context.Context, a releaseState) error {
	name := cmp.Or(a.Beside, a.Live)
	r := x.Releases[name]
	if !r.isChart() || r.Ran || r.Chart.PreHooksRan || !slices.ContainsFunc(r.hooks(), func(o *object) bool { return hasHelmEvent(o, "pre-upgrade") }) {
		return nil
	}
	if err := x.applyAll(ctx, a, filterObjects(r.Objects, x.isEnvironmentSecret)); err != nil {
		return err
	}
	u := helmUpgrade{chart: r.Chart, release: r.Before, hooksOf: name, events: []string{"pre-upgrade"}, description: "Pre-upgrade hooks of " + describeRelease(r)}
	if before := x.Releases[r.Before]; before.isChart() && before.Chart.Name == r.Chart.Name {
		u.chart = before.Chart
	}
	u.hooks = withoutHelmEvent(r.hooks(), "post-upgrade")
	var err error
	if u.objects, err = x.helmManifest(ctx, x.Releases[r.Before]); err == nil {
		err = x.runHelm(ctx, u)
	}
	if err != nil {
		return err
	}
	r.Chart.PreHooksRan = true
	return x.save(ctx)
}

// restoreHookConfig applies the ConfigMaps and Secrets that a chart creates as lasting
// hooks, if its hooks do not run. Its pods would otherwise read those of another version.
func (x *clusterDeployment) restoreHookConfig(ctx context.Context, a releaseState) error {
	r := x.Releases[a.Live]
	if !r.isChart() || !r.Ran || a.Beside != "" {
		return nil
	}
	for _, o := range r.hooks() {
		if o.GetKind() != "ConfigMap" && o.GetKind() != "Secret" || containsFold(annotationList(o, "helm.sh/hook-delete-policy"), "hook-succeeded") {
			continue
		}
		existing, err := x.cluster.get(ctx, keyOf(o))
		switch {
		case err != nil:
			return err
		case existing == nil && !hasHelmEvent(o, "pre-install", "post-install"), existing != nil && !hasHelmEvent(o, "pre-upgrade", "post-upgrade"):
		case existing == nil || !reflect.DeepEqual(configData(o), configData(existing)):
			x.reporter.Note(fmt.Sprintf("applying the hook %s, because the application may read it", keyOf(o)))
			if err := x.applyFenced(ctx, o, false); err != nil {
				return err
			}
		}
	}
	return nil
}

// withoutHelmEvent returns copies of hooks that do not run for an event.
func withoutHelmEvent(hooks []*object, event string) (left []*object) {
	for _, o := range copyObjects(hooks) {
		if events := slices.DeleteFunc(annotationList(o, annotationHelmHook), func(e string) bool { return strings.EqualFold(e, event) }); len(events) > 0 {
			setAnnotation(o, annotationHelmHook, strings.Join(events, ","))
			left = append(left, o)
		}
	}
	return left
}

func describeRelease(r *release) string {
	if r.Artifact == "" {
		return "the adopted release"
	}
	return fmt.Sprintf("%s (Penstock run %s)", events.ShortArtifact(r.Artifact), r.Run)
}

// reconcileHelm makes the Helm release match the live release of a, and drops the Helm
// releases that it does not use.
func (x *clusterDeployment) reconcileHelm(ctx context.Context, a releaseState, objects []*object) error {
	live := x.Releases[a.Live]
	if live.isChart() {
		if err := x.upgradeChart(ctx, a, objects); err != nil {
			return err
		}
	}
	for _, name := range slices.Sorted(maps.Keys(x.Helm)) {
		if live.isChart() && live.Chart.Name == name {
			continue
		}
		if err := x.dropHelmRelease(ctx, name, live == nil); err != nil {
			return err
		}
		delete(x.Helm, name)
	}
	return nil
}

// upgradeChart has Helm install the live release, and waits until it is healthy.
func (x *clusterDeployment) upgradeChart(ctx context.Context, a releaseState, objects []*object) (err error) {
	r := x.Releases[a.Live]
	u := helmUpgrade{chart: r.Chart, release: a.Live, hooks: r.hooks(), hooksOf: a.Live, description: "Deployed " + describeRelease(r)}
	switch {
	case r.Ran && x.isRestoring():
		u.description = "Rolled back to " + describeRelease(r)
	case r.Ran:
	case r.Chart.PreHooksRan:
		u.hooks, u.events = withoutHelmEvent(u.hooks, "pre-upgrade"), []string{"post-upgrade"}
	case r.Chart.Install:
		u.events = []string{"pre-install", "post-install"}
	default:
		u.events = []string{"pre-upgrade", "post-upgrade"}
	}
	if err := x.applyAll(ctx, a, filterObjects(objects, x.isEnvironmentSecret)); err != nil {
		return err
	}
	if u.objects, err = x.helmManifest(ctx, r); err != nil {
		return err
	}
	if err := x.runHelm(ctx, u); err != nil {
		return err
	}
	if err := x.waitForRollout(ctx, a, objects); err != nil {
		return err
	}
	for _, job := range filterObjects(u.objects, isJob) {
		if !r.Ran {
			if err := x.waitForJob(ctx, job); err != nil {
				return err
			}
		}
	}
	return x.waitForRoutes(ctx, objects, false)
}

// helmManifest returns the objects of a release that Helm is to apply. If the release's
// Jobs must not run, it includes only those that already exist unchanged.
func (x *clusterDeployment) helmManifest(ctx context.Context, r *release) (objects []*object, err error) {
	for _, o := range r.allObjects() {
		if !x.isInHelmRelease(r, o) {
			continue
		}
		if isJob(o) && r.Ran {
			if _, reusable, err := x.findJob(ctx, x.withHelmMetadata(r, o)); err != nil {
				return nil, err
			} else if !reusable {
				continue
			}
		}
		objects = append(objects, o)
	}
	return objects, nil
}

// loadHelmHistory returns the revisions of a Helm release. It removes a pending
// revision that a lost worker left, and fails if another process has one.
func (x *clusterDeployment) loadHelmHistory(ctx context.Context, name string) (helmHistory, error) {
	history, err := x.helm.history(ctx, name)
	latest := history.latest()
	if err != nil || latest == nil || !strings.HasPrefix(latest.Info.Status, "pending") {
		return history, err
	}
	if op := x.Helm[name]; op == nil || op.Revision != latest.Version || x.planning {
		return nil, &deploy.Failure{Code: "helm_busy", Retryable: true, Message: fmt.Sprintf("revision %d of Helm release %s is %s; wait for it, or run helm rollback %[2]s if it was abandoned", latest.Version, name, latest.Info.Status)}
	}
	x.reporter.Note(fmt.Sprintf("discarding the unfinished revision %d of Helm release %s", latest.Version, name))
	return history[:len(history)-1], x.cluster.remove(ctx, latest.secret)
}

// runHelm installs a revision, unless an earlier call has.
func (x *clusterDeployment) runHelm(ctx context.Context, u helmUpgrade) error {
	name := u.chart.Name
	major, err := x.helm.majorVersion(ctx)
	if err != nil {
		return err
	}
	history, err := x.loadHelmHistory(ctx, name)
	if err != nil {
		return err
	}
	running := filterObjects(u.hooks, func(o *object) bool { return hasHelmEvent(o, u.events...) })
	op := helmOperation{Revision: history.nextVersion(), Release: u.release}
	if len(running) > 0 {
		op.HooksOf, op.Events = u.hooksOf, strings.Join(u.events, ",")
	}
	if last := x.Helm[name]; last != nil && last.Release == op.Release && op.Release != "" {
		sameHooks := last.HooksOf == op.HooksOf && last.Events == op.Events
		if latest := history.latest(); latest != nil && latest.Version == last.Revision && latest.Info.Status == "deployed" && (sameHooks || last.HooksOf == u.hooksOf && len(running) == 0) {
			return nil
		}
		if sameHooks && len(running) > 0 {
			return &deploy.Failure{Code: "worker_lost", Message: fmt.Sprintf("the worker was lost while Helm was running hooks of release %s, so their result is unknown; check them before you deploy again", name)}
		}
	}
	u.objects, u.hooks = copyObjects(u.objects), copyObjects(u.hooks)
	for _, o := range u.objects {
		if u.release != preexistingRelease {
			x.setOwnership(o, x.request.Run, x.request.Fence)
		}
	}
	for _, o := range filterObjects(u.hooks, func(o *object) bool { return podSpecs(o) != nil }) {
		setAnnotation(o, annotationRelease, u.hooksOf)
	}
	dir, err := writeRenderedChart(x.request.Job.Dir, u.chart, slices.Concat(u.objects, u.hooks))
	if err != nil {
		return err
	}
	if x.Helm[name] = &op; u.release != "" { // an empty first revision precedes the attempt's record
		if err := x.save(ctx); err != nil {
			return err
		}
	}
	if err := x.prepareForHelm(ctx, u, history); err != nil {
		return err
	}
	args := []string{"upgrade", name, dir, "--install", "--take-ownership", "--reset-values", "--values=" + filepath.Join(dir, "supplied.json"),
		"--description=" + u.description, "--timeout=24h"} // the task's timeout and watchHelm end it earlier
	if major > 3 {
		args = append(args, "--server-side=true", "--force-conflicts")
	}
	if len(running) == 0 {
		args = append(args, "--no-hooks")
	}
	clear(x.applied)
	if err := x.watchHelm(ctx, u, args); err != nil {
		return err
	}
	x.reporter.Note(fmt.Sprintf("Helm release %s is at revision %d", name, op.Revision))
	return nil
}

// prepareForHelm claims the objects of a revision, deletes Jobs that must run again,
// and protects the objects that Helm would delete but must stay.
func (x *clusterDeployment) prepareForHelm(ctx context.Context, u helmUpgrade, history helmHistory) error {
	for _, o := range u.objects {
		o = o.DeepCopy()
		setAnnotation(o, annotationHelmName, u.chart.Name)
		if _, err := x.claimObject(ctx, o); err != nil {
			return err
		}
		if !isJob(o) {
			continue
		}
		existing, reusable, err := x.findJob(ctx, o)
		if err == nil && existing != nil && !reusable { // a Job's pods cannot be changed
			err = x.deleteJob(ctx, existing)
		}
		if err != nil {
			return err
		}
	}
	leaving, err := x.findLeavingHelm(ctx, u.chart.Name, history, u.objects)
	for _, o := range leaving {
		if err == nil && x.retainReason(o) != "" && annotation(o, annotationHelmPolicy) != "keep" {
			_, err = x.cluster.patch(ctx, keyOf(o).newObject(), types.MergePatchType, []byte(`{"metadata": {"annotations": {"`+annotationHelmPolicy+`": "keep"}}}`))
		}
		if reason := x.retainReason(o); reason != "" {
			x.noteRetained(o, reason)
		}
	}
	return err
}

// findLeavingHelm returns the existing objects of the current revision that are not
// among those that stay.
func (x *clusterDeployment) findLeavingHelm(ctx context.Context, name string, history helmHistory, staying []*object) ([]*object, error) {
	if history.current() == nil {
		return nil, nil
	}
	installed, err := x.installedRelease(ctx, name, history)
	if err != nil {
		return nil, err
	}
	var keys []objectKey
	for _, o := range installed.Objects {
		keys = append(keys, keyOf(o))
	}
	return x.findLeaving(ctx, keys, staying)
}

// dropHelmRelease deletes the history of a Helm release. Its objects are left to prune,
// unless the application is removed with its delete hooks.
func (x *clusterDeployment) dropHelmRelease(ctx context.Context, name string, isRemoval bool) error {
	history, err := x.loadHelmHistory(ctx, name)
	if err != nil || len(history) == 0 {
		return err
	}
	if was := x.Releases[x.Now.Live]; isRemoval && was.isChart() && was.Chart.Name == name {
		hooks := filterObjects(was.hooks(), func(o *object) bool { return hasHelmEvent(o, "pre-delete", "post-delete") })
		if x.removalIncludes(onRemoveRunHooks) && len(hooks) > 0 {
			return x.uninstallWithHooks(ctx, was)
		}
		for _, o := range filterObjects(hooks, func(o *object) bool { return podSpecs(o) != nil }) {
			x.reporter.Note(fmt.Sprintf("skipping the delete hook %s; a removal runs it only if the target has onRemove: [%s]", keyOf(o), onRemoveRunHooks))
		}
	}
	for _, revision := range history {
		if err := x.cluster.remove(ctx, revision.secret); err != nil {
			return err
		}
	}
	x.reporter.Note("removed Helm release " + name)
	return nil
}

// uninstallWithHooks runs helm uninstall. That reads keep marks only from the release's
// manifest, so a last revision adds them.
func (x *clusterDeployment) uninstallWithHooks(ctx context.Context, r *release) error {
	objects, err := x.helmManifest(ctx, r)
	if err != nil {
		return err
	}
	objects = copyObjects(objects)
	for _, o := range objects {
		existing, err := x.cluster.getIfServed(ctx, keyOf(o))
		if err != nil {
			return err
		}
		if existing != nil && x.retainReason(existing) != "" {
			setAnnotation(o, annotationHelmPolicy, "keep")
		}
	}
	u := helmUpgrade{chart: r.Chart, release: x.Now.Live, objects: objects, hooks: r.hooks(), hooksOf: x.Now.Live, description: "Preparing to uninstall"}
	x.Helm[r.Chart.Name].Release = "" // the objects differ from those of the installed revision
	if err := x.runHelm(ctx, u); err != nil {
		return err
	}
	u.events, x.Helm[r.Chart.Name].Release = []string{"pre-delete", "post-delete"}, ""
	return x.watchHelm(ctx, u, []string{"uninstall", r.Chart.Name, "--timeout=24h"})
}

// writeRenderedChart writes a chart whose templates are exactly the given objects, and
// returns its directory. Installing it in place of the original means that the objects
// that were validated are the ones applied, and that a rollback needs no source.
func writeRenderedChart(parent string, chart *chartRelease, objects []*object) (string, error) {
	dir, err := os.MkdirTemp(parent, "rendered-")
	if err != nil {
		return "", err
	}
	// Helm does not store subcharts, so the release has the objects only once.
	subchart := filepath.Join(dir, "charts", "penstock-rendered")
	metadata := maps.Clone(chart.Metadata)
	delete(metadata, "dependencies")
	orEmpty := func(values map[string]any) map[string]any {
		if values == nil {
			return map[string]any{}
		}
		return values
	}
	err = errors.Join(
		os.MkdirAll(filepath.Join(subchart, "templates"), 0o700), os.Mkdir(filepath.Join(dir, "templates"), 0o700),
		writeJSON(filepath.Join(dir, "Chart.yaml"), metadata),
		writeJSON(filepath.Join(dir, "values.yaml"), orEmpty(chart.Defaults)),
		writeJSON(filepath.Join(dir, "supplied.json"), orEmpty(chart.Values)),
		os.WriteFile(filepath.Join(dir, ".helmignore"), []byte("supplied.json\n"), 0o600),
		writeLiteralTemplate(filepath.Join(dir, "templates", "NOTES.txt"), chart.Notes),
		writeJSON(filepath.Join(subchart, "Chart.yaml"), map[string]string{"apiVersion": "v2", "name": "penstock-rendered", "version": "0.0.0"}))
	for i, o := range objects {
		text, yamlErr := yaml.Marshal(o.Object)
		// Helm trims each document, so the comment protects a final line break in a string.
		err = errors.Join(err, yamlErr, writeLiteralTemplate(filepath.Join(subchart, "templates", fmt.Sprintf("%05d.yaml", i)), string(text)+"# Rendered by Penstock\n"))
	}
	return dir, err
}

func writeLiteralTemplate(path, text string) error {
	return os.WriteFile(path, []byte("{{ "+strconv.Quote(text)+" }}"), 0o600)
}
