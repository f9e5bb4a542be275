package definitions

import (
	"slices"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// Preview is the active definitions with files overlaid on them. Nothing is stored.
type Preview struct {
	Active, Changed *workflows.Catalog
	Problems        []workflows.Problem // those that the files cause
	// Absent lists the active policies that the files lack although they come from the
	// same source as a document in the files.
	Absent []string
}

// Preview overlays files on the active definitions, whichever source owns them. With
// prune, the absent policies are removed.
func (s *Store) Preview(files []parse.File, prune bool) Preview {
	now := s.active()
	lay := func(docs []parse.Document) (*parse.Set, []workflows.Problem) {
		return s.cache.Lay(docs, files, func(parse.Document, parse.File) bool { return false })
	}
	set, problems := lay(now.docs)
	given, sources := map[key]bool{}, map[string]bool{}
	for _, d := range set.Given {
		given[keyFor(d)] = true
	}
	for _, d := range now.docs {
		sources[d.Origin.Source] = sources[d.Origin.Source] || given[keyFor(d)]
	}
	p := Preview{Active: now.catalog()}
	kept := slices.DeleteFunc(slices.Clone(now.docs), func(d parse.Document) bool {
		absent := d.Kind == workflows.KindPolicy && sources[d.Origin.Source] && !given[keyFor(d)]
		if absent {
			p.Absent = append(p.Absent, d.Kind+"/"+d.Name)
		}
		return absent
	})
	if prune && len(p.Absent) > 0 {
		set, problems = lay(kept)
	}
	p.Changed, p.Problems = set.Catalog(), s.newProblems(now.docs, files, problems, "")
	return p
}
