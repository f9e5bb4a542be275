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
}

// Requirement is a line of a gate.
type Requirement struct {
	Name    string `yaml:"name" json:"name" validate:"required"` // what people call the line
	Require *Expr  `yaml:"require" json:"require,omitempty"`
	Warn    *Expr  `yaml:"warn" json:"warn,omitempty"`
	Message *Data  `yaml:"message" json:"message,omitempty"`
}

// Branches gives the branches of a parallel state in the order of the file.
func (s *State) Branches() []*Branch {
	return slices.SortedFunc(maps.Values(s.Parallel), func(a, b *Branch) int { return cmp.Compare(a.Index, b.Index) })
}

// parallel is the work of a state with branches.
type parallel struct{ *State }

func (s parallel) kind() string { return "parallel" }
func (s parallel) outcomes() []string {
	return []string{"succeeded", "failed", "timedOut", "cancelled"}
}

func (s parallel) words() []string {
	var lines []string
	for _, b := range s.Branches() {
		line := strings.Join(b.Body.Words(), ", ")
		if line != b.Name {
			line = b.Name + ": " + line
		}
		lines = append(lines, line)
	}
	switch s.Join {
	case "any":
		lines = append(lines, "one success is enough")
	case "race":
		lines = append(lines, "the first to end decides")
	}
	if s.FailFast {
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

func (s parallel) check(k *check, w *Workflow, path string) {
	if len(s.Parallel) == 0 {
		k.fault(path+".parallel", "too-few", "", "a parallel state needs branches")
	}
	if s.Join != "" && s.Join != "all" && len(s.Parallel) == 1 {
		k.fault(path+".join", "join-of-one", "leave join out, or give it more branches", "with one branch there is nothing to choose from")
	}
	if s.FailFast && s.Join != "" && s.Join != "all" {
		k.fault(path+".failFast", "misplaced-key", "leave join out", "failFast is for branches that must all succeed, and join is %s", s.Join)
	}
	for _, b := range s.Branches() {
		at := Join(path+".parallel", b.Name)
		if what := CheckName(b.Name); what != "" {
			k.fault(at, "bad-name", "", "%s", what)
		}
		k.part(w, at, "a branch", &b.Body, nil)
	}
	k.parallelArtifacts(path, s.Branches())
}
