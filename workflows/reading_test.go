package workflows

import "testing"

func op(name string, of ...*Cond) *Cond {
	c := &Cond{Op: name, Of: of, Weight: 1}
	for _, part := range of {
		c.Weight += part.Weight
	}
	return c
}

func TestConditionsAreDecidedAsFarAsTheFactsGo(t *testing.T) {
	other := op("")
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
		"and is false when a part is, whatever the others":       {op("and", other, is("succeeded")), failed, no},
		"and is open when a part is":                             {op("and", other, is("failed")), failed, unknown},
		"or is true when a part is":                              {op("or", other, is("failed", "timedOut")), failed, yes},
		"or is open when a part is":                              {op("or", other, is("succeeded")), failed, unknown},
		"not turns it round":                                     {op("not", is("succeeded")), failed, yes},
		"without an outcome it is open":                          {is("failed"), assumptions{}, unknown},
		"a choice by what is known":                              {op("if", is("failed"), op("false"), other), failed, no},
		"a choice that does not matter":                          {op("if", other, op("true"), op("true")), failed, yes},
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
