package events

// VerbChanges lists the commits that a run would deploy: AskChanges → Changes.
const VerbChanges = "run.changes"

// AskChanges lists the commits that a run would deploy.
type AskChanges struct {
	Run string `json:"run" validate:"required,max=200"`
	// Environment is the environment to compare with. It defaults to all that the run
	// deploys to.
	Environment string `json:"environment,omitempty" validate:"max=200"`
}

// Changes lists the commits that a run would deploy.
type Changes struct {
	Run     string       `json:"run"`
	Changes []ChangeView `json:"changes"` // one entry per environment
}

// ChangeView compares the commit of a run with the live commit of an environment.
type ChangeView struct {
	Environment string   `json:"environment"`
	Repository  string   `json:"repository,omitempty"` // the repository of the commits
	Deployed    string   `json:"deployed,omitempty"`   // the live commit, if known
	Commit      string   `json:"commit,omitempty"`     // the commit that the run deploys, if known
	Commits     []Commit `json:"commits,omitempty"`    // the commits that the run adds, newest first
	Total       int      `json:"total,omitempty"`      // total number of those commits, if known
	Complete    bool     `json:"complete"`             // whether commits lists all of them
	Back        bool     `json:"back,omitempty"`       // whether the run is a downgrade; commits then lists those that it removes
	Note        string   `json:"note,omitempty"`       // explanation of any limitations of the list
}

// Commit is a Git commit.
type Commit struct {
	Commit  string `json:"commit"`
	Subject string `json:"subject"` // the start of the commit message
	Author  string `json:"author"`  // a user name, or git: followed by an email address
}

// FactHistory is the fact in which a build reports a CommitHistory.
const FactHistory = "history"

// CommitHistory is a build's report of the commits that precede the built one. It
// has enough detail to determine which are new to each environment.
type CommitHistory struct {
	// Commits are the newest commits that are new to some environment. Children come
	// before their parents.
	Commits []HistoryCommit `json:"commits"`
	More    bool            `json:"more,omitempty"` // whether the list is truncated
	// Since has an entry for each commit that was live when the build started.
	Since map[string]HistorySince `json:"since,omitempty"`
}

// HistoryCommit is a commit with its author's email address and the positions of its
// parents in the list. A parent that is not in the list is -1.
type HistoryCommit struct {
	Commit  string `json:"commit"`
	Subject string `json:"subject"`
	Author  string `json:"author"`
	Parents []int  `json:"parents,omitempty"`
}

// HistorySince compares a live commit with the built one.
type HistorySince struct {
	Bases   []string `json:"bases,omitempty"` // their merge bases
	Commits int      `json:"commits"`         // number of commits that the live commit lacks
}

// FactAncestry is the fact in which a build reports a CommitAncestry.
const FactAncestry = "ancestry"

// Limits of CommitAncestry.Ancestors.
const (
	AncestorDigits = 8   // hex digits of each commit
	MaxAncestors   = 256 // commits that a build reports
)

// CommitAncestry is what a build reports so that the engine, which has no Git
// access, can order two commits.
type CommitAncestry struct {
	// Ancestors has the first AncestorDigits digits of the newest strict ancestors,
	// joined without a separator.
	Ancestors string `json:"ancestors,omitempty"`
	// Depth is the number of commits that are reachable from the commit, including
	// itself. It is 0 if the history is incomplete.
	Depth int `json:"depth,omitempty"`
	// Behind lists the commits in the build's "running" input that are strict
	// descendants of the built commit, each with the number of commits that it adds.
	Behind map[string]int `json:"behind,omitempty"`
	// Ahead lists the commits in the build's "running" input that are strict ancestors
	// of the built commit, each with the number of commits that it lacks.
	Ahead map[string]int `json:"ahead,omitempty"`
}

// FactCommitTimes is the fact in which a build reports CommitTimes.
const FactCommitTimes = "commitTimes"

// CommitTimes has the times and parents of the newest commits of a build, for DORA
// lead time. Position 0 is the built commit, and position n is the nth commit of
// CommitAncestry.Ancestors. The lists end with the last commit that is missing from
// one of the deployed commits in the build's "running" input.
type CommitTimes struct {
	Times   []int64 `json:"times"`   // committer times in Unix seconds; 0 if unknown
	Parents [][]int `json:"parents"` // positions of each commit's parents; -1 for one that is not among the ancestors
}

// FactLabelCommit is the fact in which an image task without a repository reports a
// commit, taken from the image's label or the task's input. The commit is not
// verified, so it is used only for display.
const FactLabelCommit = "labelCommit"

// FactNewCommits is the fact in which a build lists the commits whose authors it
// reports, newest first. The engine looks up who opened their pull requests.
const FactNewCommits = "newCommits"

// MaxNewCommits is the maximum length of FactNewCommits.
const MaxNewCommits = 256

// NewCommitPrefix abbreviates a commit hash to the form used in FactNewCommits.
func NewCommitPrefix(commit string) string { return commit[:min(12, len(commit))] }
