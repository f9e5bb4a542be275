package console

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/penstock-cd/penstock/events"
)

// nameCache holds the names of the definitions that each user can read. Unlike a
// catalogCache, it needs no parsing.
type nameCache struct {
	sync.Mutex
	entries map[string]cachedNames
}

type cachedNames struct {
	version string // see events.Definitions.Version
	byKind  map[string][]string
}

// definitionNames returns the sorted names of the definitions that the user can read, by
// kind. The result must not be modified. It is empty if the request fails.
func (v *userRequest) definitionNames() map[string][]string {
	key, cache := fmt.Sprintf("%+v", v.user), &v.console.definitionNames
	cache.Lock()
	known := cache.entries[key]
	cache.Unlock()
	list, _ := queryService[events.Definitions](v, events.VerbDefinitions, events.ListDefinitions{Unless: cmp.Or(known.version, "none")})
	if list.Version != "" && list.Version == known.version {
		return known.byKind
	}
	names := map[string][]string{}
	for _, d := range list.Definitions {
		names[d.Kind] = append(names[d.Kind], d.Name)
	}
	for _, some := range names {
		slices.Sort(some)
	}
	cache.Lock()
	defer cache.Unlock()
	if cache.entries == nil || len(cache.entries) >= maxCachedCatalogs {
		cache.entries = map[string]cachedNames{}
	}
	cache.entries[key] = cachedNames{list.Version, names}
	return names
}
