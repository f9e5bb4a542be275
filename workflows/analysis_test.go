package workflows

import "testing"

func newCond(name string, of ...*Cond) *Cond {
	c := &Cond{Op: name, Of: of, Weight: 1}
	for _, part := range of {
		c.Weight += part.Weight
	}
	return c
}

func TestCond_Evaluate(t *testing.T) {
	other := newCond("")
	is := func(words ...string) *Cond { return &Cond{Op: "outcome", Words: words, Weight: 1} }
	few := &Cond{Op: "visits", State: "a", Weight: 1}
	there := &Cond{Op: "has", Path: []string{"build", "digest"}, Weight: 1}
	failed := assumptions{outcome: "failed"}
	for name, tt := range map[string]struct {
		c    *Cond
		f    assumptions
		want tristate
	}{
		"nothing is known of a condition that is not understood": {nil, failed, unknown},
		"and is false when a part is, whatever the others":       {newCond("and", other, is("succeeded")), failed, no},
		"and is open when a part is":                             {newCond("and", other, is("failed")), failed, unknown},
		"or is true when a part is":                              {newCond("or", other, is("failed", "timedOut")), failed, yes},
		"or is open when a part is":                              {newCond("or", other, is("succeeded")), failed, unknown},
		"not turns it round":                                     {newCond("not", is("succeeded")), failed, yes},
		"without an outcome it is open":                          {is("failed"), assumptions{}, unknown},
		"a choice by what is known":                              {newCond("if", is("failed"), newCond("false"), other), failed, no},
		"a choice that does not matter":                          {newCond("if", other, newCond("true"), newCond("true")), failed, yes},
		"visits that have grown":                                 {few, assumptions{oftenVisited: "a"}, no},
		"visits of another state":                                {few, assumptions{oftenVisited: "b"}, unknown},
		"what is not there":                                      {there, assumptions{absent: isOutputOf("build")}, no},
		"what may be there":                                      {there, assumptions{absent: isOutputOf("test")}, unknown},
		"what is too large to look into":                         {&Cond{Op: "true", Weight: maxCondNodes + 1}, failed, unknown},
	} {
		if got := tt.c.evaluate(tt.f); got != tt.want {
			t.Errorf("%s: %d, want %d", name, got, tt.want)
		}
	}
}
