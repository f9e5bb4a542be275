// Package sequential tests whether a new version has more errors or higher latency
// than the old one. A test may be checked after every sample without raising its false
// alarm rate. docs/canary-reference.md describes the method and its assumptions.
//
// Results are recorded and replayed, so they must be identical on every platform. The
// package therefore uses only math/big and the operations that IEEE 754 defines
// exactly: +, -, *, / and square root. Every product that is added to something is
// wrapped in float64(), which keeps the compiler from fusing the two operations, as it
// does on arm64.
package sequential

import (
	"math/big"
	"slices"
)

// Counts holds the requests of both versions in one period, and how many were bad.
type Counts struct {
	Total    int64 `json:"total,omitempty"`
	Bad      int64 `json:"bad,omitempty"`
	OldTotal int64 `json:"oldTotal,omitempty"`
	OldBad   int64 `json:"oldBad,omitempty"`
}

// Add returns the sum of two periods.
func (c Counts) Add(o Counts) Counts {
	return Counts{c.Total + o.Total, c.Bad + o.Bad, c.OldTotal + o.OldTotal, c.OldBad + o.OldBad}
}

const (
	// firstStartWeight is the prior probability that a regression is present from the
	// first sample. The rest is spread over later starts, so that a regression is still
	// found after a long healthy period or a shared outage.
	firstStartWeight = 0.8
	// maxEvidence keeps the evidence finite. It is far above any threshold.
	maxEvidence = 1e30
	// maxEvents is the most bad events of a sample that count as evidence. It keeps the
	// exponents within the range of big.Float.
	maxEvents = 10_000_000
)

// evidence is a mixture of likelihood ratios. If both versions are alike, a bad event
// falls on the new version in proportion to its share of the requests in that sample.
// Each component bets that the new version's rate is higher by some factor. The mean
// of the components is a nonnegative supermartingale that starts at no more than 1, so
// by Ville's inequality it ever reaches 1/α with a probability of at most α.
type evidence struct {
	Samples int       `json:"n,omitempty"` // those with bad events
	Ratios  []float64 `json:"ratios,omitempty"`
}

// update returns the evidence after one more sample, which multiplies it by at most
// limit.
func (e evidence) update(c Counts, factors []float64, limit float64) evidence {
	if c.Total == 0 || c.OldTotal == 0 || c.Bad+c.OldBad == 0 {
		return e
	}
	next := evidence{e.Samples + 1, make([]float64, len(factors))}
	copy(next.Ratios, e.Ratios)
	start := firstStartWeight
	if n := float64(e.Samples); n > 0 {
		start = (1 - firstStartWeight) / float64(n*(n+1)) // these sum to 1 - firstStartWeight
	}
	share := float64(c.Total) / float64(c.Total+c.OldTotal)
	scale := (c.Bad+c.OldBad)/maxEvents + 1
	bad, all := c.Bad/scale, (c.Bad+c.OldBad)/scale
	for i, factor := range factors {
		ratio, _ := new(big.Float).Quo(power(factor, bad), power(float64((factor-1)*share)+1, all)).Float64()
		next.Ratios[i] = min((next.Ratios[i]+start)*min(ratio, limit), maxEvidence)
	}
	return next
}

// value returns the mean of the components.
func (e evidence) value() (sum float64) {
	for _, r := range e.Ratios {
		sum += r
	}
	return sum / float64(max(len(e.Ratios), 1))
}

// power returns base to the power of n.
func power(base float64, n int64) *big.Float {
	result, square := big.NewFloat(1).SetPrec(64), big.NewFloat(base).SetPrec(64)
	for ; n > 0; n >>= 1 {
		if n&1 == 1 {
			result.Mul(result, square)
		}
		square.Mul(square, square)
	}
	return result
}

// withLength returns a copy of list with n elements.
func withLength(list []evidence, n int) []evidence {
	return append(slices.Clone(list), make([]evidence, max(0, n-len(list)))...)[:n]
}
