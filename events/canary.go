package events

// Statuses of a canary, the values of CanaryView.Status.
const (
	CanaryRunning      = "running"      // its steps are in progress
	CanaryInconclusive = "inconclusive" // its steps have stopped without a result, and its run has not decided what to do
	CanaryRollingBack  = "rollingBack"
	CanaryAbandoned    = "abandoned" // its run has ended without completing it or rolling it back
	CanaryUnknown      = "unknown"   // its run could not be read
)

// CanaryView is an unfinished deployment in steps, which may be serving traffic
// alongside the live version.
type CanaryView struct {
	Run      string `json:"run"`              // ID of the run that deploys it
	Artifact string `json:"artifact"`         // its first artifact
	Commit   string `json:"commit,omitempty"` // the commit that the artifact was built from
	Status   string `json:"status"`           // running, inconclusive, rollingBack, abandoned or unknown
	// Percent is its share of the traffic after the last step that a worker confirmed. It
	// is missing if that is unknown.
	Percent *int `json:"percent,omitempty"`
}
