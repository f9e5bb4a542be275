package workflows

import (
	"iter"
	"reflect"
	"slices"

	"github.com/penstock-cd/penstock/workflows/internal/keys"
)

// Reading is the static analysis of a document's expressions, for the checks that
// run after compilation. Package parse builds it and omits expressions that failed
// to compile.
type Reading struct {
	Reads map[any][]Read // by *Expr or *Data
	Conds map[*Expr]*Cond
}

// Read is one access to a value in an expression.
type Read struct {
	Path []string // in the format of Program.Refs
	Sure int      // number of path elements that must exist: 2 for build.digest, 1 for build.?digest
	When *When    // conditions that guard the read
	Pos  func() Pos
}

// When is a linked list of the conditions that guard a read. nil is the empty list.
type When struct {
	Cond *Cond
	Not  bool // Cond is negated
	And  *When
}

// Cond is a simplified syntax tree of a condition.
type Cond struct {
	Op     string // "and", "or", "not", "if", "true", "false", "outcome" (is one of Words), "visits" (of State, compared), "has" (Path), or "" for anything else
	Of     []*Cond
	Words  []string
	State  string
	Grown  bool // for visits: the result of the comparison once the count is very large
	Path   []string
	Weight int // number of nodes in this tree
}

// allExpressions yields each *Expr and *Data in a part of a definition, with its
// path.
func allExpressions(path string, part any) iter.Seq2[string, any] {
	return func(yield func(string, any) bool) { walkExpressions(path, reflect.ValueOf(part), yield) }
}

// walkExpressions implements allExpressions. It returns false once yield does.
func walkExpressions(path string, v reflect.Value, yield func(string, any) bool) bool {
	switch v.Kind() {
	case reflect.Pointer:
		if v.IsNil() {
			return true
		}
		switch of := v.Interface().(type) {
		case *Expr, *Data:
			return yield(path, of)
		}
		return walkExpressions(path, v.Elem(), yield)
	case reflect.Struct:
		for _, k := range keys.Of(v.Type()) {
			if !walkExpressions(path+"."+k.Name, v.FieldByIndex(k.Index), yield) {
				return false
			}
		}
	case reflect.Slice:
		for i := range v.Len() {
			if !walkExpressions(indexPath(path, i), v.Index(i), yield) {
				return false
			}
		}
	case reflect.Map:
		for _, key := range keys.Sorted(v) {
			if !walkExpressions(Join(path, key.String()), v.MapIndex(key), yield) {
				return false
			}
		}
	}
	return true
}

// assumptions are the facts under which a condition is evaluated statically.
type assumptions struct {
	outcome      string                   // "" if unknown
	oftenVisited string                   // a state whose visit count is assumed to be very large
	absent       func(path []string) bool // reports whether a path is assumed to be missing
}

// tristate is true, false or unknown.
type tristate int8

const (
	unknown tristate = iota
	yes
	no
)

func (t tristate) not() tristate {
	switch t {
	case yes:
		return no
	case no:
		return yes
	}
	return unknown
}

func tristateOf(b bool) tristate {
	if b {
		return yes
	}
	return no
}

// maxCondNodes is the node count of the largest condition that is analyzed. Larger
// conditions evaluate to unknown.
const maxCondNodes = 2000

// evaluate returns the value of the condition under the assumptions, or unknown.
func (c *Cond) evaluate(f assumptions) tristate {
	if c == nil || c.Weight > maxCondNodes {
		return unknown
	}
	switch c.Op {
	case "true", "false":
		return tristateOf(c.Op == "true")
	case "not":
		return c.Of[0].evaluate(f).not()
	case "and", "or":
		ends := tristateOf(c.Op == "or")
		all := ends.not()
		for _, part := range c.Of {
			switch part.evaluate(f) {
			case ends:
				return ends
			case unknown:
				all = unknown
			}
		}
		return all
	case "if":
		switch c.Of[0].evaluate(f) {
		case yes:
			return c.Of[1].evaluate(f)
		case no:
			return c.Of[2].evaluate(f)
		}
		if a, b := c.Of[1].evaluate(f), c.Of[2].evaluate(f); a == b {
			return a
		}
	case "outcome":
		if f.outcome != "" {
			return tristateOf(slices.Contains(c.Words, f.outcome))
		}
	case "visits":
		if f.oftenVisited != "" && f.oftenVisited == c.State {
			return tristateOf(c.Grown)
		}
	case "has":
		if f.absent != nil && f.absent(c.Path) {
			return no
		}
	}
	return unknown
}

// countedStates returns the states whose visit counts the condition compares.
func (c *Cond) countedStates() (states []string) {
	if c == nil || c.Weight > maxCondNodes {
		return nil
	}
	if c.Op == "visits" {
		return []string{c.State}
	}
	for _, part := range c.Of {
		states = append(states, part.countedStates()...)
	}
	return states
}

// isRuledOut reports whether the guards prevent the read under the assumptions.
func (w *When) isRuledOut(f assumptions) bool {
	for ; w != nil; w = w.And {
		if t := w.Cond.evaluate(f); w.Not && t == yes || !w.Not && t == no {
			return true
		}
	}
	return false
}

// readsOf returns the values that an *Expr or *Data reads.
func (r *Reading) readsOf(of any) []Read {
	if r == nil {
		return nil
	}
	return r.Reads[of]
}

// condOf returns the analyzed form of a condition, or nil if there is none.
func (r *Reading) condOf(e *Expr) *Cond {
	if r == nil || e == nil {
		return nil
	}
	return r.Conds[e]
}
