package workflows

import (
	"regexp"
	"slices"
	"strings"
)

// branchEvents lists the event types, without versions, that Git providers send for every
// branch.
var branchEvents = []string{"dev.cdevents.change.merged.", "dev.cdeventsx.penstock-branch.pushed.",
	"dev.cdevents.pipelinerun.queued.", "dev.cdevents.pipelinerun.started.", "dev.cdevents.pipelinerun.finished."}

// branchDefaultPattern matches a comparison that gives a missing branch a default value.
var branchDefaultPattern = regexp.MustCompile(`\?branch\.orValue\(["']([^"']+)["']\)\s*==\s*["']([^"']+)["']`)

// warnAnyBranch warns about a trigger for merges, pushes or CI runs that does not restrict
// the branch.
func (k *docChecker) warnAnyBranch(path string, t *Trigger) {
	if !slices.ContainsFunc(branchEvents, func(prefix string) bool {
		return strings.HasPrefix(t.Event, prefix) || t.Event != "*" && Match(t.Event, prefix)
	}) {
		return
	}
	switch {
	case t.When != nil && t.When.Program == nil: // the condition has its own error
	case t.When == nil || !slices.ContainsFunc(t.When.Program.Refs(), namesBranch):
		k.warnAtKey(path+".event", "any-branch", `add event.data.customData.branch == "main" to when, or has(event.data.customData.branch) to accept every branch`,
			"this trigger starts a run for every branch")
	default:
		if m := branchDefaultPattern.FindStringSubmatch(t.When.Source); m != nil && m[1] == m[2] {
			k.warnAtKey(path+".when", "any-branch", `compare event.data.customData.branch without a default, and send branch with your own events`,
				"this trigger treats an event without a branch as one for %s", m[1])
		}
	}
}

// namesBranch reports whether a path in an event selects a branch or a tag. Other
// publishers than Git providers choose their own field names.
func namesBranch(ref []string) bool {
	name := strings.ToLower(ref[len(ref)-1])
	return strings.Contains(name, "branch") || slices.Contains([]string{"ref", "tag", "from"}, name)
}
