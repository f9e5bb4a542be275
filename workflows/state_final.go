package workflows

// finalState is the stateBehavior of a state that ends the run.
type finalState struct{ *State }

func (s finalState) kind() string       { return "final" }
func (s finalState) outcomes() []string { return nil }

func (s finalState) summary() []string {
	if s.Page != "" {
		return []string{s.Final, "page " + s.Page}
	}
	return []string{s.Final}
}

func (s finalState) check(k *docChecker, _ *Workflow, path string) {
	k.requireKnownName(path+".page", refRole, s.Page, k.roleNames())
}
