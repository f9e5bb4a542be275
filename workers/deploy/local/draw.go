package local

import (
	"math/rand/v2"
	"slices"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// groupDraw chooses groups by drawing tickets without replacement. Each cycle has the
// exact shares, and its random order keeps a client that repeats a sequence of URLs from
// sending the same URL to the same version every time.
type groupDraw []groupTickets

type groupTickets struct {
	group          deploy.Group
	perCycle, left int
	usable         bool // in the current draw
}

// newGroupDraw returns a draw with the shortest cycle that has the given weights.
func newGroupDraw(weights map[deploy.Group]int) (d groupDraw) {
	divisor := 0
	for _, w := range weights {
		for w > 0 {
			divisor, w = w, divisor%w
		}
	}
	for g, w := range weights {
		if w > 0 {
			d = append(d, groupTickets{group: g, perCycle: w / divisor})
		}
	}
	return d
}

// next draws one of the groups that have a usable backend.
func (d groupDraw) next(backends []*backend, usable func(*backend) bool) (g deploy.Group, ok bool) {
	left := 0
	for i := range d {
		t := &d[i]
		if t.usable = slices.ContainsFunc(backends, func(b *backend) bool { return b.group == t.group && usable(b) }); t.usable {
			left += t.left
		}
	}
	if left == 0 {
		for i := range d {
			if t := &d[i]; t.usable {
				t.left = t.perCycle
				left += t.left
			}
		}
	}
	if left == 0 {
		return "", false
	}
	ticket := rand.IntN(left)
	for i := range d {
		if t := &d[i]; t.usable {
			if ticket -= t.left; ticket < 0 {
				t.left--
				return t.group, true
			}
		}
	}
	return "", false
}
