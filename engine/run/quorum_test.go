package run

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/penstock-cd/penstock/workflows"
)

// maxFilledSeats returns the largest number of seats that the voters can fill, by
// brute force.
func maxFilledSeats(seats []string, people []Decision) int {
	if len(seats) == 0 {
		return 0
	}
	best := maxFilledSeats(seats[1:], people) // the first seat stays empty
	for i, p := range people {
		if slices.Contains(p.Roles, seats[0]) {
			rest := slices.Delete(slices.Clone(people), i, i+1)
			best = max(best, 1+maxFilledSeats(seats[1:], rest))
		}
	}
	return best
}

func TestUnfilledSeats_MatchesBruteForce(t *testing.T) {
	rnd := rand.New(rand.NewPCG(1, 1))
	roles := []string{"a", "b", "c"}
	for range 3000 {
		var quorum []*workflows.Seat
		var seats []string
		for _, role := range roles[:1+rnd.IntN(3)] {
			n := 1 + rnd.IntN(2)
			quorum = append(quorum, &workflows.Seat{Role: role, Count: n})
			for range n {
				seats = append(seats, role)
			}
		}
		var people []Decision
		for i := range rnd.IntN(6) {
			p := Decision{User: fmt.Sprint("u", i)}
			for _, role := range roles {
				if rnd.IntN(2) == 0 {
					p.Roles = append(p.Roles, role)
				}
			}
			people = append(people, p)
		}
		empty := 0
		for _, n := range unfilledSeats(quorum, people) {
			empty += n
		}
		if want := len(seats) - maxFilledSeats(seats, people); empty != want {
			t.Fatalf("%d seats stay empty of %v with %+v, want %d", empty, seats, people, want)
		}
	}
}
