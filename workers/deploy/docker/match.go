package docker

import (
	"cmp"
	"context"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// Match implements deploy.Reader. It sums the log matches of all hosts.
func (d *Driver) Match(ctx context.Context, r deploy.Request, pattern string, window time.Duration) (all deploy.Matches, err error) {
	c, err := parseConfig(r)
	if err != nil {
		return all, err
	}
	f := d.newHostGroup(r.Environment, c, true)
	defer f.close()
	all.Cursor, err = f.sampleHosts(c.supervisorRequest(r), func(m groupHost, r deploy.Request) (string, error) {
		found, err := m.deployer.Match(ctx, r, pattern, window)
		all.New, all.Old = addOptional(all.New, found.New), addOptional(all.Old, found.Old)
		return found.Cursor, err
	})
	return all, err
}

func addOptional(a, b *float64) *float64 {
	if a == nil || b == nil {
		return cmp.Or(a, b)
	}
	return new(*a + *b)
}
