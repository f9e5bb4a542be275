package cluster

import (
	"hash/fnv"
	"io"
	"slices"
	"strconv"

	"github.com/penstock-cd/penstock/events"
)

// Decide returns what an engine must do to reach the desired assignment: take what it
// should hold and no engine holds, and release what it should not hold. members lists
// the live engines as it sees them, including itself.
func Decide(self string, members []Member) (take, release Set) {
	var mine, others Set
	for _, m := range members {
		if m.Instance == self {
			mine = m.Holds
		} else {
			others = others.Union(m.Holds)
		}
	}
	want := Desired(self, members)
	return want.Minus(mine).Minus(others), mine.Minus(want)
}

// Desired returns what an engine should hold. Each partition belongs to the live
// engine with the highest hash for it (rendezvous hashing), and so does each
// singleton, among the engines that offer it. Singletons read every engine's records,
// so they go only to engines that support the newest record format. A leaving engine
// should hold nothing.
func Desired(self string, members []Member) Set {
	i := slices.IndexFunc(members, func(m Member) bool { return m.Instance == self })
	if i < 0 || members[i].Leaving {
		return Set{}
	}
	var want Set
	for vp := range events.Partitions {
		if preferredInstance("partition "+strconv.Itoa(vp), members, func(Member) bool { return true }) == self {
			want.Partitions[vp/64] |= 1 << (vp % 64)
		}
	}
	for _, name := range members[i].Offers {
		newest := 0
		offers := func(m Member) bool { return slices.Contains(m.Offers, name) }
		for _, m := range members {
			if !m.Leaving && offers(m) {
				newest = max(newest, m.Record)
			}
		}
		if preferredInstance("singleton "+name, members, func(m Member) bool { return offers(m) && m.Record == newest }) == self {
			want = want.Union(Singletons(name))
		}
	}
	return want
}

// preferredInstance returns the eligible engine with the highest weight for thing.
func preferredInstance(thing string, members []Member, can func(Member) bool) (instance string) {
	var best uint64
	for _, m := range members {
		if m.Leaving || !can(m) {
			continue
		}
		if w := weight(m.Instance, thing); instance == "" || w > best || w == best && m.Instance < instance {
			instance, best = m.Instance, w
		}
	}
	return instance
}

// weight returns the rendezvous hash of an engine for a partition or singleton. It
// must be identical in every version, or engines of different versions would
// disagree about the assignment for as long as both run.
func weight(instance, thing string) uint64 {
	h := fnv.New64a()
	io.WriteString(h, instance) // hash.Write never fails
	h.Write([]byte{0})
	io.WriteString(h, thing)
	// Mix the result, because FNV's last input bytes barely affect its upper bits.
	x := h.Sum64()
	x = (x ^ x>>33) * 0xff51afd7ed558ccd
	x = (x ^ x>>33) * 0xc4ceb9fe1a85ec53
	return x ^ x>>33
}
