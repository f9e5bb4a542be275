package workflows

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// Branch is one branch of a parallel state.
type Branch struct {
	Name  string `yaml:"-" json:"name"`
	Index int    `yaml:"-" json:"index"`
	Body  `yaml:",inline"`

	Optional bool `yaml:"optional" json:"optional,omitempty"` // a failure of this branch is a warning and does not fail the state
}

// Requirement is one condition of a gate.
type Requirement struct {
	Name    string `yaml:"name" json:"name" validate:"required"` // name of the condition, shown to users
	Require *Expr  `yaml:"require" json:"require,omitempty"`
	Warn    *Expr  `yaml:"warn" json:"warn,omitempty"`
	Message *Data  `yaml:"message" json:"message,omitempty"`

	Optional bool `yaml:"optional" json:"optional,omitempty"` // skip the condition with a warning if it reads a branch that did not succeed; default: require fails
}

// Branches returns the branches of a parallel state in file order.
func (s *State) Branches() []*Branch {
	return slices.SortedFunc(maps.Values(s.Parallel), func(a, b *Branch) int { return cmp.Compare(a.Index, b.Index) })
}

// parallelState is the stateBehavior of a state with branches.
type parallelState struct{ *State }

func (s parallelState) kind() string { return "parallel" }
func (s parallelState) outcomes() []string {
	return []string{"succeeded", "failed", "timedOut", "cancelled"}
}

func (s parallelState) summary() []string {
	var lines []string
	for _, b := range s.Branches() {
		line := strings.Join(b.Body.Words(), ", ")
		if line != b.Name {
			line = b.Name + ": " + line
		}
		if b.Optional {
			line += " (optional)"
		}
		lines = append(lines, line)
	}
	if s.MinSuccesses > 0 {
		lines = append(lines, describeMinimum(s.MinSuccesses))
	}
	switch s.Join {
	case "any":
		lines = append(lines, "one success is enough")
	case "race":
		lines = append(lines, "the first to finish decides")
	}
	if s.FailFast && s.MinSuccesses == 0 {
		lines = append(lines, "the first failure ends it")
	}
	var gate []string
	for _, r := range s.Gate {
		gate = append(gate, r.Name)
	}
	if len(gate) > 0 {
		lines = append(lines, "gate: "+strings.Join(gate, ", "))
	}
	return lines
}

func (s parallelState) check(k *docChecker, w *Workflow, path string) {
	if len(s.Parallel) == 0 {
		k.errorAtKey(path+".parallel", "too-few", "", "a parallel state needs at least one branch")
	}
	if s.Join != "" && s.Join != "all" && len(s.Parallel) == 1 {
		k.errorAtKey(path+".join", "join-of-one", "remove join, or add more branches", "join has no effect with only one branch")
	}
	if s.FailFast && s.Join != "" && s.Join != "all" {
		k.errorAtKey(path+".failFast", "misplaced-key", "remove join or failFast", "failFast requires join: all, but join is %s", s.Join)
	}
	for _, b := range s.Branches() {
		at := Join(path+".parallel", b.Name)
		if what := CheckName(b.Name); what != "" {
			k.errorAtKey(at, "bad-name", "", "%s", what)
		}
		k.checkNestedBody(w, at, "branch", &b.Body, nil)
	}
	k.checkToleratedBranches(w, path, s.State)
	k.checkParallelArtifacts(path, s.Branches())
}
