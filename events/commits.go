package events

// VerbChanges asks what a run brings to environments: AskChanges → Changes.
const VerbChanges = "run.changes"

// AskChanges asks for the commits that come with a run.
type AskChanges struct {
	Run string `json:"run" validate:"required,max=200"`
	// Environment is where they would go; where empty, all that the run deploys to.
	Environment string `json:"environment,omitempty" validate:"max=200"`
}

// Changes says what a run brings.
type Changes struct {
	Run     string       `json:"run"`
	Changes []ChangeView `json:"changes"` // what it brings, by environment
}

// ChangeView is what a run brings to an environment, compared with what runs there now.
type ChangeView struct {
	Environment string   `json:"environment"`
	Repository  string   `json:"repository,omitempty"` // the repository of the commits
	Deployed    string   `json:"deployed,omitempty"`   // commit that runs there, as far as known
	Commit      string   `json:"commit,omitempty"`     // commit that the run brings, as far as known
	Commits     []Commit `json:"commits,omitempty"`    // those that come with it, newest first
	Total       int      `json:"total,omitempty"`      // how many they are, where that is known
	Complete    bool     `json:"complete"`             // whether commits has all of them
	Back        bool     `json:"back,omitempty"`       // the run goes back: commits are those that it takes away
	Note        string   `json:"note,omitempty"`       // what the list does not tell, in words
}

// Commit is a commit as people see it.
type Commit struct {
	Commit  string `json:"commit"`
	Subject string `json:"subject"` // the beginning of its message
	Author  string `json:"author"`  // a user, or git: and an e-mail address
}

// FactHistory is the fact in which a build reports a CommitHistory.
const FactHistory = "history"

// CommitHistory is what a build reports of the commits before its own: enough to tell
// which ones are new to what runs somewhere.
type CommitHistory struct {
	// Commits are the newest ones that are new somewhere, no parent before its children.
	Commits []HistoryCommit `json:"commits"`
	More    bool            `json:"more,omitempty"` // there are others
	// Since are commits that ran somewhere when the build began.
	Since map[string]HistorySince `json:"since,omitempty"`
}

// HistoryCommit is a commit with its author's address and its parents' places in
// the list; one that is not in it is -1.
type HistoryCommit struct {
	Commit  string `json:"commit"`
	Subject string `json:"subject"`
	Author  string `json:"author"`
	Parents []int  `json:"parents,omitempty"`
}

// HistorySince says what a commit has in common with the one that was built.
type HistorySince struct {
	Bases   []string `json:"bases,omitempty"` // the newest commits that both have
	Commits int      `json:"commits"`         // how many are new to it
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
	// Behind lists the commits of the input running that strictly descend from the
	// built commit, each with the number of commits that it adds.
	Behind map[string]int `json:"behind,omitempty"`
	// Ahead lists the commits of the input running that are strict ancestors of the
	// built commit, each with the number of commits that it lacks.
	Ahead map[string]int `json:"ahead,omitempty"`
}

// FactCommitTimes is the fact in which a build reports CommitTimes.
const FactCommitTimes = "commitTimes"

// CommitTimes has the times and parents of the newest commits of a build, for DORA
// lead time. Position 0 is the built commit, and position n is the nth commit of
// CommitAncestry.Ancestors. The lists end with the last commit that is new to a
// commit of the input running.
type CommitTimes struct {
	Times   []int64 `json:"times"`   // committer times in Unix seconds; 0 if unknown
	Parents [][]int `json:"parents"` // positions of each commit's parents; -1 for one that is not among the ancestors
}

// FactLabelCommit is the fact in which an image task without a repository reports
// the commit that the image's label or the task's input names. Nothing has verified
// it, so it is only displayed.
const FactLabelCommit = "labelCommit"
