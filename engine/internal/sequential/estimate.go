package sequential

import "math"

// Estimate is a statistic of both versions over all samples. Estimates explain a
// finding to users, and never cause a rollback.
type Estimate struct {
	Percentile int     // of the latency; 0 for the error rate
	New, Old   float64 // a share of the requests, or seconds
	Low, High  float64 // the 99% confidence interval of New
}

// Estimates returns the error rate, or the 50th, 95th and 99th percentile of the
// latency. It returns nothing until both versions have had requests.
func (t Test) Estimates() (list []Estimate) {
	c, h := t.Counts, t.Latency
	if c.Total == 0 || c.OldTotal == 0 {
		return nil
	}
	if len(h.Bounds) == 0 {
		e := Estimate{New: float64(c.Bad) / float64(c.Total), Old: float64(c.OldBad) / float64(c.OldTotal)}
		e.Low, e.High = wilsonInterval(e.New, c.Total)
		return []Estimate{e}
	}
	for _, percentile := range []int{50, 95, 99} {
		share := float64(percentile) / 100
		low, high := wilsonInterval(share, c.Total)
		list = append(list, Estimate{percentile, h.quantile(h.New, share), h.quantile(h.Old, share), h.quantile(h.New, low), h.quantile(h.New, high)})
	}
	return list
}

// Headline returns the estimate that best explains a finding: the lowest percentile
// that is clearly worse for the new version, or else the one that differs most.
func Headline(list []Estimate, f Finding) Estimate {
	if len(list) == 0 {
		return Estimate{}
	}
	worst := list[0]
	if f == NoRegression {
		return list[len(list)/2]
	}
	for _, e := range list {
		if e.Low > e.Old*relativeTolerance {
			return e
		}
		if e.New*worst.Old > worst.New*e.Old {
			worst = e
		}
	}
	return worst
}

// wilsonInterval returns the 99% confidence interval of a share of n trials.
func wilsonInterval(share float64, n int64) (low, high float64) {
	const z = 2.576
	k := z * z / float64(n)
	center, margin := share+float64(k/2), math.Sqrt(float64(k*float64(float64(share*(1-share))+float64(k/4))))
	return max(0, (center-margin)/(1+k)), min(1, (center+margin)/(1+k))
}
