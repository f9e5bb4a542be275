// Package kubernetes deploys manifests to Kubernetes clusters.
//
// A deployment moves an environment from its current release state to the desired
// one. All state is stored in the cluster, in a Secret next to the application. The
// Secret holds the manifests of the live release, the canary and earlier releases,
// and the plan of each attempt. Any worker can therefore finish what another one
// started, and a rollback restores exactly what was there.
//
// Objects are written with server-side apply. Annotations record the owning
// environment and the fence of the last write, so each object rejects older tasks,
// other environments and other installations.
//
// Helm renders a chart against the cluster, and then installs the result, with the
// deployed images in it, as a revision of a real Helm release.
package kubernetes

import (
	"context"

	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// Options configure a Driver.
type Options struct {
	// Kubeconfig is the path of a kubeconfig file. If it is empty, the driver uses the
	// one that kubectl would, or the cluster that this process runs in.
	Kubeconfig string
	// Dir is the directory that records the deployed environments. Without it, Targets
	// returns nothing.
	Dir string
}

// Driver is the deploy.Driver for target "kubernetes".
type Driver struct{ baseDriver }

type baseDriver = driver.Frame

var _ deploy.Planner = (*Driver)(nil)

// Plan implements deploy.Planner.
func (d *Driver) Plan(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) (deploy.Plan, error) {
	e, err := driver.Open(ctx, &d.baseDriver, driver.Task{Request: r, From: from, To: to})
	if err != nil {
		return deploy.Plan{}, err
	}
	defer e.Close()
	return e.(clusterGroup).plan(ctx)
}

// New returns a Driver. Deployments wait until Greet has passed it the engine's
// server info.
func New(opt Options) *Driver {
	return &Driver{driver.New(driver.Target{
		Dir:   opt.Dir,
		Check: func(r deploy.Request) error { _, err := parseConfig(r); return err },
		Open: func(ctx context.Context, t driver.Task) (driver.Environment, error) {
			return openClusters(ctx, t, opt.Kubeconfig)
		},
	})}
}
