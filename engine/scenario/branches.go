package scenario

import "strings"

// ruleBranch is a clause that can determine the result of a rule, with a probe
// expression that is true when it does.
type ruleBranch struct {
	clause string
	value  bool // the clause's value when it determines the result
	probe  string
}

// findBranches returns the clauses that can determine the result of a rule. In a &&
// b, a clause does so if it is the first false one, and in a || b if it is the first
// true one. In a ? b : c, a does so with either value. A nested clause, including
// one in the body of a quantifier, counts only when it is evaluated.
func findBranches(source string) []ruleBranch {
	var out []ruleBranch
	walkBranches(newExpression(source), nil, func(s string) string { return s }, &out)
	return out
}

// walkBranches appends the branches of e to out. path holds the conditions under
// which e is evaluated. within converts a probe for e to a probe for the whole rule.
func walkBranches(e expression, path []string, within func(string) string, out *[]ruleBranch) {
	e = e.trimParens()
	also := func(more ...string) []string { return append(path[:len(path):len(path)], more...) }
	add := func(clause expression, value bool, conditions []string) {
		*out = append(*out, ruleBranch{clause.trimParens().sourceText(), value, within(strings.Join(conditions, " && "))})
	}
	yes := func(e expression) string { return "(" + e.sourceText() + ")" }
	no := func(e expression) string { return "!(" + e.sourceText() + ")" }
	if condition, one, other, ok := e.splitTernary(); ok {
		add(condition, true, also(yes(condition)))
		add(condition, false, also(no(condition)))
		walkBranches(condition, path, within, out)
		walkBranches(one, also(yes(condition)), within, out)
		walkBranches(other, also(no(condition)), within, out)
		return
	}
	for _, operator := range []string{"||", "&&"} {
		parts := e.splitTopLevel(operator)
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
	if len(e.tokens) > 1 && e.tokens[0].isOperator("!") {
		walkBranches(e.slice(1, len(e.tokens)), path, within, out)
		return
	}
	for _, q := range e.findQuantifiers() {
		inner := func(probe string) string {
			return within(strings.Join(also(q.list.sourceText()+".exists("+q.names.sourceText()+", "+probe+")"), " && "))
		}
		walkBranches(q.body, nil, inner, out)
	}
}
