package workflows

import (
	"iter"
	"slices"
)

// DeployedScope is the hidden variable behind deployed("NAME"): a map from the
// environment's name, as the expression writes it, to its live version. Program.Refs
// lists a read as {DeployedScope, NAME, ...}.
const DeployedScope = "deployed__"

// ReadsDeployed returns the environments that a workflow, and the workflows that it
// starts, read with deployed(). The names are sorted, and as the expressions write them.
func (c *Catalog) ReadsDeployed(w *Workflow) []string {
	var found []string
	for _, w := range append(c.StartedBy(w), w) {
		found = append(found, deployedNames(w.Reads)...)
	}
	slices.Sort(found)
	return slices.Compact(found)
}

// environmentsReadBy returns the environments that a Workflow document reads with
// deployed(). Applying the workflow requires the same permission as applying one
// that deploys to those environments. Permissions for its runs depend only on the
// environments that the runs enter.
func (c *Catalog) environmentsReadBy(r Resource) []string {
	if r.workflow == nil || r.document == "" {
		return nil
	}
	return c.ReadsDeployed(r.workflow)
}

// deployedReads yields the path and the argument of each call of deployed().
func (w *Workflow) deployedReads() iter.Seq2[string, string] {
	return func(yield func(path, name string) bool) {
		if len(deployedNames(w.Reads)) == 0 {
			return
		}
		for path, value := range allExpressions("spec", &w.Spec) {
			var refs [][]string
			switch v := value.(type) {
			case *Data:
				refs = v.Refs()
			case *Expr:
				if v.Program != nil {
					refs = v.Program.Refs()
				}
			}
			for _, name := range deployedNames(refs) {
				if !yield(path, name) {
					return
				}
			}
		}
	}
}

// deployedNames returns the environment names in the sorted refs that come from
// deployed() calls.
func deployedNames(refs [][]string) (found []string) {
	for _, ref := range refs {
		if len(ref) > 1 && ref[0] == DeployedScope {
			found = append(found, ref[1])
		}
	}
	return slices.Compact(found)
}
