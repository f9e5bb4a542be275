package main

import (
	"slices"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// rejectInvalidTargets turns the warnings about invalid targets in problems into errors,
// and returns the documents that have none.
func rejectInvalidTargets(set *parse.Set, problems []workflows.Problem) []parse.Document {
	valid := slices.Clone(set.Documents)
	for i, p := range problems {
		if p.Code != workflows.CodeInvalidTarget {
			continue
		}
		problems[i].Warning = false
		for _, doc := range slices.Backward(set.Given) { // the last document that starts before the problem contains it
			if at := doc.Origin.Pos; at.File == p.Pos.File && at.Line <= p.Pos.Line {
				valid = slices.DeleteFunc(valid, func(d parse.Document) bool { return d.Origin.Pos == at })
				break
			}
		}
	}
	return valid
}
