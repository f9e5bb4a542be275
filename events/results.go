package events

// VerbResults returns the test and scan results of a run: GetResults → RunResults.
const VerbResults = "run.results"

// GetResults requests the test and scan results of a run.
type GetResults struct {
	Run string `json:"run" validate:"required,max=200"`
}

// RunResults is the evidence about a run's artifacts. It includes the results of related
// runs: parents, children, and the runs that built what this one promotes or restores.
type RunResults struct {
	Run     string       `json:"run"`
	Tests   []TestResult `json:"tests,omitempty"`   // the latest result of each test task
	Scans   []ScanResult `json:"scans,omitempty"`   // the latest result of each scan task
	Reports []ReportFile `json:"reports,omitempty"` // the stored reports
	// Environments are those whose live versions the findings are compared with.
	Environments []string `json:"environments,omitempty"`
	// Deployments are the deployments of the same artifacts to other environments, such
	// as staging.
	Deployments []PriorDeployment `json:"deployments,omitempty"`
	Warnings    []string          `json:"warnings,omitempty"` // evidence that is missing or unreliable, for display
}

// TestResult is the result of a test task.
type TestResult struct {
	Run      string   `json:"run"`                // ID of the run that has the task
	State    string   `json:"state"`              // path of the task
	Passed   int      `json:"passed"`             // number of tests that passed
	Failed   int      `json:"failed"`             // number of tests that failed
	Skipped  int      `json:"skipped,omitempty"`  // number of tests that were skipped
	Failures []string `json:"failures,omitempty"` // names of the first failed tests
}

// ScanResult is the result of a scan task.
type ScanResult struct {
	Run      string    `json:"run"`                // ID of the run that has the task
	State    string    `json:"state"`              // path of the task
	Tools    []string  `json:"tools,omitempty"`    // the scanners that ran
	Checked  bool      `json:"checked"`            // whether packages were looked up in a vulnerability database
	Critical int       `json:"critical"`           // number of critical findings
	High     int       `json:"high"`               // number of high findings
	Total    int       `json:"total"`              // number of findings of all severities
	Findings []Finding `json:"findings,omitempty"` // the most severe findings; fewer than total if the list is truncated
	// Unknown is why the scan cannot be fully compared with the live version: noBaseline,
	// unreadable, otherScanner, baselineTruncated or baselineUnchecked.
	Unknown string `json:"unknown,omitempty"`
}

// Reasons that a scan cannot be compared with the live version, the values of
// ScanResult.Unknown.
const (
	ScanNoBaseline        = "noBaseline"        // no scan of the live version is known
	ScanUnreadable        = "unreadable"        // the caller may not read the scan of the live version
	ScanOtherScanner      = "otherScanner"      // the live version was scanned with other tools
	ScanBaselineTruncated = "baselineTruncated" // the scan of the live version does not list all of its findings
	ScanBaselineUnchecked = "baselineUnchecked" // the live version was not checked for vulnerabilities
)

// Finding is an issue that a scan reported.
type Finding struct {
	Rule        string `json:"rule"`                  // the rule or advisory, such as CVE-2026-1000
	Severity    string `json:"severity"`              // critical, high, medium or low
	Title       string `json:"title,omitempty"`       // a summary on one line
	Tool        string `json:"tool,omitempty"`        // the scanner that reported it
	Location    string `json:"location,omitempty"`    // file and line
	Package     string `json:"package,omitempty"`     // the affected package
	Version     string `json:"version,omitempty"`     // the version of that package
	Fixed       string `json:"fixed,omitempty"`       // the version that fixes it
	Fingerprint string `json:"fingerprint,omitempty"` // identifies the finding across scans
	// Status is new if the live version of any compared environment lacks the finding,
	// live if all of them have it, and otherwise unknown. It is omitted if there is no
	// environment to compare with.
	Status string `json:"status,omitempty"`
}

// Values of Finding.Status.
const (
	FindingNew     = "new"
	FindingLive    = "live"
	FindingUnknown = "unknown"
)

// ReportFile is a report that a task stored as an artifact.
type ReportFile struct {
	Run    string `json:"run"`    // ID of the run that has the task
	State  string `json:"state"`  // path of the task
	Kind   string `json:"kind"`   // test, scan, sbom or provenance
	Digest string `json:"digest"` // the artifact that has the report
}

// Values of ReportFile.Kind.
const (
	ReportTest       = "test"
	ReportScan       = "scan"
	ReportSBOM       = "sbom"
	ReportProvenance = "provenance"
)

// PriorDeployment is a deployment of a run's artifacts to an environment.
type PriorDeployment struct {
	Environment string         `json:"environment"`
	Deployment  DeploymentView `json:"deployment"`          // its status and times
	Revoked     bool           `json:"revoked,omitempty"`   // whether it no longer counts as a success, because it was rolled back or a later check failed
	Instances   int            `json:"instances,omitempty"` // while it is live, the number of instances that a worker observes
	Healthy     int            `json:"healthy,omitempty"`   // how many of those are healthy
	Drift       string         `json:"drift,omitempty"`     // while it is live, how the running application differs from it
	Uncertain   string         `json:"uncertain,omitempty"` // while it is live, why it may not be what is running: failed, drift or unconfirmed
}
