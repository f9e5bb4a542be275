package kubernetes

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/repeat"
)

// cluster is a connection to one cluster.
type cluster struct {
	name       string // the kubeconfig context, as written in the target
	namespace  string
	restClient rest.Interface
	dynamic    dynamic.Interface

	mu    sync.Mutex
	kinds map[string][]metav1.APIResource // cached discovery results, by apiVersion
}

// connectCluster locates a cluster as kubectl does: through a kubeconfig context, or
// the service account of the pod that this process runs in.
func connectCluster(kubeconfig, name, namespace string) (*cluster, error) {
	rules := clientcmd.NewDefaultClientConfigLoadingRules()
	rules.ExplicitPath = kubeconfig
	loader := clientcmd.NewNonInteractiveDeferredLoadingClientConfig(rules, &clientcmd.ConfigOverrides{CurrentContext: name})
	c, err := loader.ClientConfig()
	if err != nil {
		message := "cannot load the worker's kubeconfig: " + err.Error()
		if all, _ := loader.RawConfig(); clientcmd.IsEmptyConfig(err) || len(all.Contexts) == 0 {
			message = "this worker has no kubeconfig and is not running in a cluster; give its user the kubeconfig file that kubectl uses"
		} else if name != "" && all.Contexts[name] == nil {
			message = fmt.Sprintf("context %q not found in the worker's kubeconfig; available contexts: %s", name, strings.Join(slices.Sorted(maps.Keys(all.Contexts)), ", "))
		}
		return nil, &deploy.Failure{Code: "invalid_target", Message: message}
	}
	own, _, err := loader.Namespace()
	if err != nil {
		return nil, err
	}
	c = dynamic.ConfigFor(c)
	c.APIPath, c.QPS, c.Burst, c.UserAgent = "/", 50, 100, fieldManager
	h, err := rest.HTTPClientFor(c)
	if err != nil {
		return nil, err
	}
	raw, err := rest.UnversionedRESTClientForConfigAndClient(c, h)
	if err != nil {
		return nil, err
	}
	return &cluster{name: name, namespace: cmp.Or(namespace, own), restClient: raw, dynamic: dynamic.New(raw), kinds: map[string][]metav1.APIResource{}}, nil
}

// maxOutage is how long a cluster may be unreachable during a deployment.
const maxOutage = time.Minute

// retryTransient retries do while the cluster is unavailable. That is safe because
// all requests are idempotent.
func retryTransient(ctx context.Context, do func() error) error {
	began := time.Now()
	for pause := 100 * time.Millisecond; ; pause = min(2*pause, 5*time.Second) {
		err := do()
		if err == nil || ctx.Err() != nil || !isTransient(err) || time.Since(began) > maxOutage || !repeat.Pause(ctx, pause) {
			return err
		}
	}
}

func isTransient(err error) bool {
	if status := apierrors.APIStatus(nil); errors.As(err, &status) {
		code := status.Status().Code
		return code == 429 || code >= 500 && !isTypeMismatch(err)
	}
	return true // the API server did not respond
}

// isTypeMismatch reports whether err is caused by a value of the wrong type in a
// manifest. The API server reports that as an internal error, with status 500.
func isTypeMismatch(err error) bool {
	return strings.Contains(err.Error(), "failed to create typed patch object") || strings.Contains(err.Error(), "failed to convert new object")
}

// resourceClient returns the client for an object's kind, and whether the kind is
// namespaced.
func (c *cluster) resourceClient(ctx context.Context, k objectKey) (r dynamic.ResourceInterface, namespaced bool, err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	is := func(r metav1.APIResource) bool { return r.Kind == k.Kind && !strings.Contains(r.Name, "/") }
	i := slices.IndexFunc(c.kinds[k.APIVersion], is)
	if i < 0 { // the kind may have been installed since the last discovery
		if c.kinds[k.APIVersion], err = c.discoverKinds(ctx, k.APIVersion); err != nil {
			return nil, false, err
		}
		i = slices.IndexFunc(c.kinds[k.APIVersion], is)
	}
	if i < 0 {
		return nil, false, &deploy.Failure{Code: codeUnknownKind, Message: fmt.Sprintf("the cluster has no kind %s in %s; install its CustomResourceDefinition, or fix the manifest of %s", k.Kind, k.APIVersion, k.Name)}
	}
	found := c.kinds[k.APIVersion][i]
	all := c.dynamic.Resource(k.newObject().GroupVersionKind().GroupVersion().WithResource(found.Name))
	if found.Namespaced {
		return all.Namespace(cmp.Or(k.Namespace, c.namespace)), true, nil
	}
	return all, false, nil
}

const codeUnknownKind = "unknown_kind"

func isUnknownKind(err error) bool {
	f, ok := errors.AsType[*deploy.Failure](err)
	return ok && f.Code == codeUnknownKind
}

// reportsStatus reports whether an object's kind has a status subresource. The kind
// must have been discovered.
func (c *cluster) reportsStatus(k objectKey) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.ContainsFunc(c.kinds[k.APIVersion], func(r metav1.APIResource) bool { return r.Kind == k.Kind && strings.HasSuffix(r.Name, "/status") })
}

// getJSON decodes the response to a GET request.
func (c *cluster) getJSON(ctx context.Context, path string, into any) error {
	return retryTransient(ctx, func() error {
		text, err := c.restClient.Get().AbsPath(path).Do(ctx).Raw()
		if err == nil {
			err = json.Unmarshal(text, into)
		}
		return err
	})
}

func discoveryPath(version string) string {
	if strings.Contains(version, "/") {
		return "/apis/" + version
	}
	return "/api/" + version
}

// discoverKinds returns the kinds of an apiVersion, or none if the cluster does not
// serve it.
func (c *cluster) discoverKinds(ctx context.Context, version string) ([]metav1.APIResource, error) {
	var list metav1.APIResourceList
	err := c.getJSON(ctx, discoveryPath(version), &list)
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return list.APIResources, wrapAPIError(objectKey{Kind: "API", Name: version}, err)
}

// get returns an object, or nil if it does not exist.
func (c *cluster) get(ctx context.Context, k objectKey) (*object, error) {
	r, _, err := c.resourceClient(ctx, k)
	if err != nil {
		return nil, err
	}
	var found *object
	err = retryTransient(ctx, func() (err error) {
		found, err = r.Get(ctx, k.Name, metav1.GetOptions{})
		return err
	})
	if apierrors.IsNotFound(err) {
		return nil, nil
	}
	return found, wrapAPIError(k, err)
}

// getIfServed is like get, but also returns nil if the cluster does not have the kind.
func (c *cluster) getIfServed(ctx context.Context, k objectKey) (*object, error) {
	o, err := c.get(ctx, k)
	if isUnknownKind(err) {
		return nil, nil
	}
	return o, err
}

// apply creates or updates an object with server-side apply. If o has a resource
// version, it must match.
func (c *cluster) apply(ctx context.Context, o *object) (*object, error) {
	r, _, err := c.resourceClient(ctx, keyOf(o))
	if err != nil {
		return nil, err
	}
	var now *object
	err = retryTransient(ctx, func() (err error) {
		now, err = r.Apply(ctx, o.GetName(), o, metav1.ApplyOptions{FieldManager: managerOf(o), Force: true})
		return err
	})
	return now, wrapAPIError(keyOf(o), err)
}

// patch applies a patch to the object with the identity of o.
func (c *cluster) patch(ctx context.Context, o *object, kind types.PatchType, patch []byte) (*object, error) {
	r, _, err := c.resourceClient(ctx, keyOf(o))
	if err != nil {
		return nil, err
	}
	var now *object
	err = retryTransient(ctx, func() (err error) {
		now, err = r.Patch(ctx, o.GetName(), kind, patch, metav1.PatchOptions{FieldManager: managerOf(o)})
		return err
	})
	return now, wrapAPIError(keyOf(o), err)
}

// list returns the objects of a kind in a namespace.
func (c *cluster) list(ctx context.Context, k objectKey, o metav1.ListOptions) ([]object, error) {
	r, _, err := c.resourceClient(ctx, k)
	if err != nil {
		return nil, err
	}
	var list *unstructured.UnstructuredList
	err = retryTransient(ctx, func() (err error) {
		list, err = r.List(ctx, o)
		return err
	})
	if err != nil {
		return nil, wrapAPIError(k, err)
	}
	return list.Items, nil
}

// remove deletes an object and its dependents.
func (c *cluster) remove(ctx context.Context, k objectKey) error {
	r, _, err := c.resourceClient(ctx, k)
	if err != nil {
		return err
	}
	err = retryTransient(ctx, func() error {
		return r.Delete(ctx, k.Name, metav1.DeleteOptions{PropagationPolicy: new(metav1.DeletePropagationForeground)})
	})
	if apierrors.IsNotFound(err) {
		return nil
	}
	return wrapAPIError(k, err)
}

// removeExactly deletes an object, unless it has been replaced since it was read.
func (c *cluster) removeExactly(ctx context.Context, o *object) error {
	r, _, err := c.resourceClient(ctx, keyOf(o))
	if err != nil {
		return err
	}
	err = retryTransient(ctx, func() error {
		return r.Delete(ctx, o.GetName(), metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: new(o.GetUID())}})
	})
	if apierrors.IsNotFound(err) || apierrors.IsConflict(err) {
		return nil
	}
	return wrapAPIError(keyOf(o), err)
}

// waitForDeletion waits until a deleted object and its pods are gone.
func (c *cluster) waitForDeletion(ctx context.Context, k objectKey) error {
	return poll(ctx, func() (bool, error) {
		o, err := c.get(ctx, k)
		return o == nil, err
	})
}

// wrapAPIError converts an API error to a deploy.Failure that names the object, with
// a hint for missing permissions. It returns conflicts unchanged.
func wrapAPIError(k objectKey, err error) error {
	if err == nil || apierrors.IsConflict(err) {
		return err
	}
	message := fmt.Sprintf("%s: %v", k, err)
	status := apierrors.APIStatus(nil)
	switch _, why, found := strings.Cut(err.Error(), "): "); {
	case apierrors.IsInvalid(err): // the error already names the object
		message = err.Error()
	case isTypeMismatch(err) && found:
		message = fmt.Sprintf("%s: %s", k, why)
	case !errors.As(err, &status):
		message = "cannot reach the cluster: " + err.Error()
	}
	switch {
	case apierrors.IsForbidden(err) && !strings.Contains(err.Error(), "quota"):
		return &deploy.Failure{Code: "forbidden", Message: message + "; grant the worker's account the Role in docs/kubernetes-reference.md, and any other permissions that the manifests need"}
	case apierrors.IsUnauthorized(err):
		return &deploy.Failure{Code: "forbidden", Message: message + "; the credentials in the worker's kubeconfig are not valid"}
	case isTransient(err):
		return driver.Unavailable(errors.New(message))
	}
	return &deploy.Failure{Code: "refused", Message: message}
}

// poll calls check repeatedly until it reports done or fails.
func poll(ctx context.Context, check func() (done bool, err error)) error {
	return driver.Poll(ctx, time.Second, check)
}
