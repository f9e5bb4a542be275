package definitions

import "github.com/penstock-cd/penstock/workflows"

// logInvalidTargets logs the warnings about targets that the built-in workers cannot
// deploy to. Nothing else shows them for a watched source or a stored definition.
func (s *Store) logInvalidTargets(problems []workflows.Problem) {
	for _, p := range problems {
		if p.Code == workflows.CodeInvalidTarget {
			s.log.Warn("a definition has an invalid target", "problem", p.Error())
		}
	}
}
