package events

import "strings"

// MatchType reports whether an event type matches a pattern. The pattern is a full
// type, a short type ("run.started"), or either with a trailing * that matches any
// suffix ("run.*").
func MatchType(pattern, typ string) bool {
	for _, t := range []string{typ, ShortType(typ)} {
		if start, ok := strings.CutSuffix(pattern, "*"); ok && strings.HasPrefix(t, start) || t == pattern {
			return true
		}
	}
	return false
}

// MatchTypes reports whether any of the patterns matches typ. An empty list matches
// every type.
func MatchTypes(patterns []string, typ string) bool {
	for _, p := range patterns {
		if MatchType(p, typ) {
			return true
		}
	}
	return len(patterns) == 0
}

// SourceOf reports whether a publisher may use source, which must be its name or
// start with its name followed by "/".
func SourceOf(publisher, source string) bool {
	return source == publisher || strings.HasPrefix(source, strings.TrimSuffix(publisher, "/")+"/")
}
