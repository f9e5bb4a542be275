package scenario

import "strings"

// ruleBranch is a clause that can determine the result of a rule, with a probe
// expression that is true when it does.
type branch struct {
	clause string
	value  bool // the clause's value when it determines the result
	probe  string
}

// findBranches returns the clauses that can determine the result of a rule. In a &&
// b, a clause does so if it is the first false one, and in a || b if it is the first
// true one. In a ? b : c, a does so with either value. A nested clause, including
// one in the body of a quantifier, counts only when it is evaluated.
func branches(source string) []branch {
	var out []branch
	walkBranches(readExpression(source), nil, func(s string) string { return s }, &out)
	return out
}

// walkBranches appends the branches of e to out. path holds the conditions under
// which e is evaluated. within converts a probe for e to a probe for the whole rule.
func walkBranches(e expression, path []string, within func(string) string, out *[]branch) {
	e = e.bare()
	also := func(more ...string) []string { return append(path[:len(path):len(path)], more...) }
	add := func(clause expression, value bool, conditions []string) {
		*out = append(*out, branch{clause.bare().text(), value, within(strings.Join(conditions, " && "))})
	}
	yes := func(e expression) string { return "(" + e.text() + ")" }
	no := func(e expression) string { return "!(" + e.text() + ")" }
	if condition, one, other, ok := e.choice(); ok {
		add(condition, true, also(yes(condition)))
		add(condition, false, also(no(condition)))
		walkBranches(condition, path, within, out)
		walkBranches(one, also(yes(condition)), within, out)
		walkBranches(other, also(no(condition)), within, out)
		return
	}
	for _, operator := range []string{"||", "&&"} {
		parts := e.split(operator)
		if len(parts) == 1 {
			continue
		}
		decides, passes := yes, no
		if operator == "&&" {
			decides, passes = no, yes
		}
		before := path
		for _, p := range parts {
			add(p, operator == "||", append(before[:len(before):len(before)], decides(p)))
			walkBranches(p, before, within, out)
			before = append(before[:len(before):len(before)], passes(p))
		}
		return
	}
	if len(e.words) > 1 && e.words[0].is("!") {
		walkBranches(e.part(1, len(e.words)), path, within, out)
		return
	}
	for _, q := range e.quantified() {
		inner := func(probe string) string {
			return within(strings.Join(also(q.list.text()+".exists("+q.names.text()+", "+probe+")"), " && "))
		}
		walkBranches(q.body, nil, inner, out)
	}
}
