package host

import "strings"

// ExpandArgs replaces $(PORT) and $(PENSTOCK_SECRETS) in an instance's arguments with
// their values in env, a list of NAME=VALUE. No other variable is expanded, so secrets
// stay out of the process list.
func ExpandArgs(args, env []string) (expanded []string) {
	var pairs []string
	for _, entry := range env {
		if name, value, _ := strings.Cut(entry, "="); name == "PORT" || name == "PENSTOCK_SECRETS" {
			pairs = append(pairs, "$("+name+")", value)
		}
	}
	replacer := strings.NewReplacer(pairs...)
	for _, arg := range args {
		expanded = append(expanded, replacer.Replace(arg))
	}
	return expanded
}
