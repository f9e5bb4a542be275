package events

// Comparison is the result of a statistical comparison of a new version with the old
// one, over all analyze steps so far.
type Comparison struct {
	Metric  string `json:"metric"`
	Compare string `json:"compare"`        // "errors" or "latency"
	Verdict string `json:"verdict"`        // one of the Comparison constants
	Flag    bool   `json:"flag,omitempty"` // it compares users with and without a feature flag

	Total         int64 `json:"total"`                 // requests to the new version
	Bad           int64 `json:"bad,omitempty"`         // how many of them failed
	BaselineTotal int64 `json:"baselineTotal"`         // requests to the old version
	BaselineBad   int64 `json:"baselineBad,omitempty"` // how many of them failed

	Percentile int     `json:"percentile,omitempty"` // for latency: the percentile that the values describe
	Value      float64 `json:"value"`                // the new version's error rate from 0 to 1, or latency in seconds
	Baseline   float64 `json:"baseline"`             // the same for the old version

	Needed         int64 `json:"needed,omitempty"`         // successful requests that the new version lacks in this step
	BaselineNeeded int64 `json:"baselineNeeded,omitempty"` // requests that the old version lacks in this step
	NeededMs       int64 `json:"neededMs,omitempty"`       // the time that those take at the current rate, if there is any traffic
}

// The verdicts of a Comparison.
const (
	ComparisonPassed     = "passed"           // no regression was found in enough requests
	ComparisonRegression = "regression"       // the new version is worse
	ComparisonSuspicious = "suspicious"       // the new version seems worse, but the evidence is not sufficient
	ComparisonTooFew     = "tooLittleTraffic" // there were too few requests to tell
	ComparisonNoBaseline = "noBaseline"       // there is no old version
)
