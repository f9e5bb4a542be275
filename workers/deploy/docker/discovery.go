package docker

import (
	"cmp"
	"context"
	"net"
	"os"
	"slices"
	"strings"
	"sync"

	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// Instances returns the addresses of an environment's running instances. ok is false if
// this worker does not know the environment or can reach none of its hosts.
func (d *Driver) Instances(ctx context.Context, environment string) (list []events.InstanceAddress, ok bool) {
	for _, p := range d.drift.Environments() {
		if p.Environment != environment || p.Compose != "" {
			continue
		}
		f := d.newHostGroup(environment, config{Hosts: p.Hosts}, true)
		defer f.close()
		var queries sync.WaitGroup
		found := make([][]events.InstanceAddress, len(f))
		errs := make([]error, len(f))
		for i, m := range f {
			queries.Go(func() { found[i], errs[i] = m.deployer.(supervisorClient).listInstances(ctx) })
		}
		queries.Wait()
		return slices.Concat(found...), slices.Contains(errs, nil)
	}
	return nil, false
}

// listInstances returns the instances on one host, with their addresses on the
// environment's network.
func (p supervisorClient) listInstances(ctx context.Context) (list []events.InstanceAddress, err error) {
	st, err := p.Status(ctx, deploy.Request{Environment: p.site.environment})
	if err != nil || st.URL == "" { // without a URL, the program has no port
		return nil, err
	}
	hasPort := map[string]bool{}
	for _, g := range st.Groups {
		for _, in := range g.Instances {
			hasPort[in.Name] = in.Worker == ""
		}
	}
	containers, err := p.site.engine.ContainerList(ctx, client.ContainerListOptions{Filters: p.site.roleFilter(roleInstance)})
	if err != nil {
		return nil, err
	}
	host := p.site.endpoint.hostname()
	if host == loopback {
		name, _ := os.Hostname()
		host = cmp.Or(name, host)
	}
	for _, c := range containers.Items {
		if !hasPort[c.Labels[labelName]] || c.NetworkSettings == nil {
			continue
		}
		if at := c.NetworkSettings.Networks[p.site.resourceName()]; at != nil && at.IPAddress.IsValid() {
			list = append(list, events.InstanceAddress{Address: net.JoinHostPort(at.IPAddress.String(), c.Labels[labelPort]), Host: host, Artifact: c.Labels[labelArtifact], Run: c.Labels[labelRun]})
		}
	}
	slices.SortFunc(list, func(a, b events.InstanceAddress) int { return strings.Compare(a.Address, b.Address) })
	return list, nil
}
