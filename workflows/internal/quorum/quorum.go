// Package quorum assigns users to the seats of a quorum. A seat is one required
// approval from a given role.
package quorum

import (
	"maps"
	"slices"
)

// Filled returns how many seats distinct users can fill, and the total number of
// seats. It finds a maximum bipartite matching with augmenting paths. Both maps are
// keyed by role.
func Filled(people map[string][]string, seats map[string]int) (filled, all int) {
	var roles []string // one entry per seat
	for _, role := range slices.Sorted(maps.Keys(seats)) {
		for range seats[role] {
			roles = append(roles, role)
		}
	}
	sits := map[string]int{} // person → seat
	var place func(seat int, tried map[string]bool) bool
	place = func(seat int, tried map[string]bool) bool {
		for _, person := range people[roles[seat]] {
			if tried[person] {
				continue
			}
			tried[person] = true
			if other, taken := sits[person]; !taken || place(other, tried) {
				sits[person] = seat
				return true
			}
		}
		return false
	}
	for seat := range roles {
		if place(seat, map[string]bool{}) {
			filled++
		}
	}
	return filled, len(roles)
}
