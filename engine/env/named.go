package env

// LiveNames returns the live artifacts that have a name, by name. e may be nil.
func (e *Environment) LiveNames() map[string]string {
	named := map[string]string{}
	for _, l := range e.Versions(nil).Live {
		if l.Name != "" {
			named[l.Name] = l.Ref
		}
	}
	return named
}
