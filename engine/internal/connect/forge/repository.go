package forge

import (
	"slices"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events/forgeapi"
)

// selectConnection returns the connection that publishes a repository's runs, and
// the repository's path on that provider. If several match, it prefers the one that
// created the repository's webhook, and then the first.
func selectConnection(all []connect.Connection, repository string) (name, path string) {
	for i := range all {
		p, fits := forgeapi.Path(all[i].Kind, all[i].URL, repository)
		switch {
		case !fits:
		case slices.Contains(all[i].Repositories, p):
			return all[i].Name, p
		case name == "":
			name, path = all[i].Name, p
		}
	}
	return name, path
}
