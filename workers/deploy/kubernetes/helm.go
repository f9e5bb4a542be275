package kubernetes

import (
	"bytes"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/proc"
)

// helmClient runs the helm program against one cluster.
type helmClient struct {
	cluster    *cluster
	kubeconfig string
	dir        string // the task's directory
	major      int    // Helm's major version; 0 until it is known
}

// run runs helm and returns its standard output.
func (h *helmClient) run(ctx context.Context, args ...string) ([]byte, error) {
	env, err := proc.EnvIn(h.dir)
	if err != nil {
		return nil, err
	}
	// Helm needs the worker's environment for the logins of clusters and registries.
	// Templates cannot read it. The target alone selects the cluster and the storage.
	env = slices.DeleteFunc(append(os.Environ(), env...), func(v string) bool {
		return strings.HasPrefix(v, "HELM_KUBE") || strings.HasPrefix(v, "HELM_DRIVER") || strings.HasPrefix(v, "HELM_DEBUG")
	})
	dir, err := os.Getwd() // the base of a relative KUBECONFIG
	if err != nil {
		return nil, err
	}
	var stdout bytes.Buffer
	var stderr proc.Tail
	command := slices.Concat([]string{"helm"}, args, []string{"--namespace=" + h.cluster.namespace, "--kube-context=" + h.cluster.name, "--kubeconfig=" + h.kubeconfig})
	err = proc.Run(ctx, proc.Command{Args: command, Dir: dir, Env: env, Stdout: &stdout, Stderr: &stderr})
	if _, failed := errors.AsType[*proc.ExitError](err); failed {
		message := stderr.Lines(8)
		if i := strings.Index(message, "Error: "); i >= 0 { // skip warnings
			message = message[i+len("Error: "):]
		}
		return nil, manifestErrorf("helm %s: %s", args[0], message)
	}
	return stdout.Bytes(), err
}

// majorVersion returns Helm's major version, and rejects one that is too old.
func (h *helmClient) majorVersion(ctx context.Context) (int, error) {
	if h.major != 0 {
		return h.major, nil
	}
	out, err := h.run(ctx, "version", "--template={{.Version}}")
	if err != nil {
		return 0, err
	}
	var major, minor int
	if _, err := fmt.Sscanf(string(out), "v%d.%d", &major, &minor); err != nil || major < 3 || major == 3 && minor < 17 {
		return 0, &deploy.Failure{Code: "invalid_target", Message: fmt.Sprintf("deploying a chart requires Helm 3.17 or later, but the worker has %s", out)}
	}
	h.major = major
	return major, nil
}

// helmRevision is a revision of a Helm release, as Helm prints and stores it.
type helmRevision struct {
	Version int
	Info    struct{ Status, Notes string }
	Chart   struct{ Metadata, Values map[string]any }
	Config  map[string]any // the values that the user supplied
	Hooks   []struct{ Manifest string }

	Manifest string
	secret   objectKey // where it is stored
}

// toRelease returns the revision's objects and chart.
func (v *helmRevision) toRelease(name string) (*release, error) {
	r := &release{Chart: &chartRelease{Name: name, Metadata: v.Chart.Metadata, Defaults: v.Chart.Values, Values: v.Config, Notes: v.Info.Notes}}
	var err error
	r.Objects, err = decodeObjects([]byte(v.Manifest))
	for _, hook := range v.Hooks {
		objects, hookErr := decodeObjects([]byte(hook.Manifest + "\n"))
		r.Chart.Hooks, err = append(r.Chart.Hooks, objects...), errors.Join(err, hookErr)
	}
	if err != nil {
		return nil, manifestErrorf("Helm release %s: %v", name, err)
	}
	return r, nil
}

// helmHistory is the revisions of a Helm release, oldest first.
type helmHistory []*helmRevision

// latest returns the newest revision, or nil.
func (h helmHistory) latest() *helmRevision {
	if len(h) == 0 {
		return nil
	}
	return h[len(h)-1]
}

// current returns the revision that Helm would upgrade, or nil if it would install.
func (h helmHistory) current() *helmRevision {
	if len(h) == 0 || h.latest().Info.Status == "uninstalled" {
		return nil
	}
	for _, v := range slices.Backward(h) {
		if v.Info.Status == "deployed" {
			return v
		}
	}
	return h.latest()
}

func (h helmHistory) nextVersion() int {
	if len(h) == 0 {
		return 1
	}
	return h.latest().Version + 1
}

// history reads the revisions of a release from Helm's Secrets.
func (h *helmClient) history(ctx context.Context, name string) (all helmHistory, err error) {
	secrets, err := h.cluster.list(ctx, objectKey{"v1", "Secret", h.cluster.namespace, ""}, metav1.ListOptions{LabelSelector: "owner=helm,name=" + name})
	for _, s := range secrets {
		v := &helmRevision{secret: objectKey{"v1", "Secret", s.GetNamespace(), s.GetName()}}
		text, err := base64.StdEncoding.DecodeString(stringField(&s, "data", "release"))
		if err == nil {
			err = decodeGzippedJSON(string(text), v)
		}
		if err != nil || strconv.Itoa(v.Version) != s.GetLabels()["version"] {
			return nil, &deploy.Failure{Code: "refused", Message: fmt.Sprintf("cannot read Helm's Secret %s; check the release with helm history %s", s.GetName(), name)}
		}
		all = append(all, v)
	}
	slices.SortFunc(all, func(a, b *helmRevision) int { return a.Version - b.Version })
	return all, err
}
