package kubernetes

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"fmt"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// preexistingRelease names the release made of the objects that existed before the
// first deployment.
const preexistingRelease = "before"

// prepareRelease creates and validates the requested release, and returns its name.
func (x *clusterDeployment) prepareRelease(ctx context.Context) (string, error) {
	x.reporter.Progress("reading the manifests")
	r, err := x.readRelease(ctx)
	if err != nil {
		return "", err
	}
	if err := x.completeRelease(ctx, r, x.source.buildSecret(x.cluster.namespace)); err != nil {
		return "", err
	}
	r.Before = x.Now.Live
	sum := sha256.Sum256([]byte(x.request.Attempt))
	name := hex.EncodeToString(sum[:5])
	x.Releases[name] = r
	return name, nil
}

// readRelease returns a release with the objects as the manifests or the chart have
// them.
func (x *clusterDeployment) readRelease(ctx context.Context) (*release, error) {
	location, err := x.source.locate(ctx, x.helm)
	if err != nil {
		return nil, err
	}
	var r *release
	if location.isChart {
		r, err = x.renderChart(ctx, location)
	} else {
		r = &release{}
		if r.Objects, err = x.source.readObjects(ctx, location.path); err == nil {
			r.Objects, err = x.selectHooks(r.Objects)
		}
	}
	if err != nil {
		return nil, err
	}
	if len(r.Objects) == 0 && len(r.hooks()) == 0 {
		return nil, manifestErrorf("no manifests found in %s", x.source.displayPath())
	}
	return r, x.setDefaultNamespaces(ctx, slices.Concat(r.Objects, r.hooks()))
}

// completeRelease adds the artifacts and secrets to a release, and validates it
// against the cluster. secret may be nil.
func (x *clusterDeployment) completeRelease(ctx context.Context, r *release, secret *object) error {
	if err := checkDataStays(x.Releases[x.Now.Live], r); err != nil {
		return err
	}
	existing, err := x.adoptExisting(ctx, r)
	if err != nil {
		return err
	}
	live, secretName := x.Releases[cmp.Or(x.Stopped, x.Now.Live)], "" // other images return after a stop
	if secret != nil {
		secretName = secret.GetName()
	}
	listed, kept, err := x.source.selectArtifacts(live, secretName)
	if err != nil {
		return err
	}
	if r.Artifacts, err = x.source.injectArtifacts(slices.Concat(r.Objects, r.hooks()), listed, kept); err != nil {
		return err
	}
	for _, a := range kept {
		if x.Stopped != "" && r.hasArtifact(a.Ref) {
			x.warn("%s also starts again, because it is in the same manifests", events.ShortArtifact(a.Ref))
		}
	}
	if r.Artifact, r.Run = x.request.Artifact, x.request.Run; !r.hasArtifact(r.Artifact) && len(r.Artifacts) > 0 {
		r.Artifact = r.Artifacts[0].Ref
	}
	if secret != nil {
		r.Objects = append(r.Objects, secret)
	}
	for _, o := range filterObjects(live.allObjects(), x.isEnvironmentSecret) {
		if indexOf(r.Objects, o) < 0 && slices.ContainsFunc(r.Artifacts, func(a deployedArtifact) bool { return a.Secret == o.GetName() }) {
			r.Objects = append(r.Objects, o)
		}
	}
	if x.request.Redeploy != "" || x.request.Undo != "" {
		for _, k := range r.skipOneTimeWork() {
			x.reporter.Note(fmt.Sprintf("skipping %s: a %s runs no Jobs or hooks", k, cmp.Or(x.request.Redeploy, events.KindRollback)))
		}
	}
	x.keepUnchangedPods(ctx, r, existing)
	for _, o := range r.Objects {
		if current := existing[idOf(o)]; current == nil || !isJob(o) { // an existing Job is recreated
			if _, err := x.cluster.dryRun(ctx, x.withHelmMetadata(r, o), current); isRejection(err) {
				return wrapAPIError(keyOf(o), err)
			}
		}
	}
	return nil
}

// checkDataStays rejects a chart that would leave its data behind in the namespace
// "default", where an earlier Penstock put charts whose target named no namespace.
func checkDataStays(live, next *release) error {
	for _, old := range live.allObjects() {
		if live.isChart() || !next.isChart() || old.GetNamespace() != "default" || old.GetKind() != "PersistentVolumeClaim" && !hasField(old, "spec", "volumeClaimTemplates") {
			continue
		}
		for _, o := range next.Objects {
			if o.GetKind() == old.GetKind() && o.GetName() == old.GetName() && indexOf(next.Objects, old) < 0 {
				return manifestErrorf("%s would move from namespace default to %s and start without its data; set namespace: default in the target, or remove the environment first", keyOf(o), o.GetNamespace())
			}
		}
	}
	return nil
}

// adoptExisting returns the cluster's current versions of a release's objects. It adds
// those that no environment owns to the live release, so that a rollback restores them.
func (x *clusterDeployment) adoptExisting(ctx context.Context, r *release) (map[objectID]*object, error) {
	all := map[objectID]*object{}
	for _, o := range r.Objects {
		existing, err := x.cluster.getIfServed(ctx, keyOf(o)) // the kind may come from a CRD in these manifests
		if err != nil {
			return nil, err
		}
		if existing == nil {
			continue
		}
		all[idOf(o)] = existing
		if err := x.checkOwnership(existing, x.request.Fence); err != nil {
			return nil, err
		}
		if isManaged(existing) {
			continue
		}
		owner, namespace := annotation(existing, annotationHelmName), annotation(existing, annotationHelmNamespace)
		if r.isChart() && owner != "" && (owner != r.Chart.Name || namespace != x.cluster.namespace) {
			return nil, &deploy.Failure{Code: codeOwnedByOthers, Message: fmt.Sprintf("%s belongs to Helm release %s in namespace %s; to adopt that release, set release and namespace in the target", keyOf(o), owner, namespace)}
		}
		if isJob(o) {
			continue
		}
		if x.Now.Live == "" {
			x.Now.Live = preexistingRelease
			x.Releases[preexistingRelease] = &release{Ran: true}
		}
		live := x.Releases[x.Now.Live]
		if i := indexOf(live.Objects, existing); i < 0 {
			live.Objects = append(live.Objects, stripServerFields(existing))
		} else if x.Now.Live == preexistingRelease && !live.isChart() {
			live.Objects[i] = stripServerFields(existing)
		}
	}
	return all, nil
}

// setDefaultNamespaces sets the namespace of each namespaced object that has none, and
// clears that of cluster-wide objects.
func (x *clusterDeployment) setDefaultNamespaces(ctx context.Context, objects []*object) error {
	crds := slices.Concat(filterObjects(objects, isCRD), x.missingCRDs)
	for _, o := range objects {
		_, namespaced, err := x.cluster.resourceClient(ctx, keyOf(o))
		if isUnknownKind(err) {
			for _, d := range crds {
				if stringField(d, "spec", "names", "kind") == o.GetKind() && stringField(d, "spec", "group") == idOf(o).group {
					namespaced, err = stringField(d, "spec", "scope") == "Namespaced", nil
				}
			}
		}
		switch {
		case isUnknownKind(err) && isHelmHook(o): // the hook may never run, or another hook may install its kind
		case err != nil:
			return err
		case !namespaced:
			o.SetNamespace("")
		case o.GetNamespace() == "":
			o.SetNamespace(x.cluster.namespace)
		}
	}
	return nil
}
