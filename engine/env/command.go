package env

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// providerField returns a string field of a Git provider's event, or "".
func providerField(scope map[string]any, name string) string {
	var v any = scope
	for _, key := range []string{"event", "data", "customData", name} {
		fields, _ := v.(map[string]any)
		v = fields[key]
	}
	text, _ := v.(string)
	return text
}

// withCommit returns a copy of the scope of a Git provider's event with another commit.
func withCommit(scope map[string]any, commit string) map[string]any {
	scope = maps.Clone(scope)
	fields := scope
	for _, key := range []string{"event", "data", "customData"} {
		inner := maps.Clone(fields[key].(map[string]any))
		fields[key], fields = inner, inner
	}
	fields["commit"], fields["sha"] = commit, commit
	delete(fields, "commitUnknown")
	return scope
}

// fullCommit matches a complete hash. The owner of a fork could push another commit
// with the same abbreviation.
var fullCommit = regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})$`)

// matchCommand reports whether an event is a comment whose first line starts with a
// command. If the command names a commit, the returned scope has that commit. err
// reports invalid arguments.
func matchCommand(command string, ev *events.Event, scope map[string]any) (_ map[string]any, matches bool, err error) {
	line, _, _ := strings.Cut(strings.TrimSpace(providerField(scope, "text")), "\n")
	words := strings.Fields(line)
	switch {
	case !strings.HasPrefix(ev.Type, workflows.CommentEventPrefix) || len(words) == 0 || words[0] != command:
		return scope, false, nil
	case len(words) == 1:
		return scope, true, nil
	case len(words) == 2 && fullCommit.MatchString(strings.ToLower(words[1])):
		return withCommit(scope, strings.ToLower(words[1])), true, nil
	}
	return scope, true, fmt.Errorf("%s takes no argument other than a full commit hash", command)
}

// authorizeCommand returns the user who wrote a command, if that user may start the
// workflow.
func (m *triggerMatcher) authorizeCommand(wf *workflows.Workflow, scope map[string]any) (user string, err error) {
	if m.sender == nil {
		return "", errors.New("commands are accepted only from an account at a connected Git provider")
	}
	switch user = m.cat.UserByIdentity(m.sender.Account); {
	case user == "":
		return "", fmt.Errorf("%s is not a Penstock user; add '%s' to a user's identities in Roles", cmp.Or(providerField(scope, "user"), "the commenter"), m.sender.Account)
	case m.sender.Revoked:
		return "", fmt.Errorf("the credential of %s was revoked", user)
	case !m.cat.Permits(m.cat.RolesOf(user, m.groups...), workflows.ActRunStart, workflows.RunOf(wf)):
		return "", fmt.Errorf("%s is not allowed to start %s; that needs the permission %s", user, wf.Metadata.Name, workflows.ActRunStart)
	}
	return user, nil
}

// checkCommitKnown returns an error if a trigger's inputs read a commit that was withheld,
// or that a command's event lacks. An input's default must not stand in for it.
func checkCommitKnown(trig *workflows.Trigger, scope map[string]any) error {
	reason := providerField(scope, "commitUnknown")
	if reason == "" && (trig.Command == "" || providerField(scope, "commit") != "") {
		return nil
	}
	isCommit := func(ref []string) bool {
		return len(ref) == 4 && slices.Equal(ref[:3], []string{"event", "data", "customData"}) && (ref[3] == "commit" || ref[3] == "sha")
	}
	if !slices.ContainsFunc(slices.Collect(maps.Values(trig.Inputs)), func(d *workflows.Data) bool { return slices.ContainsFunc(d.Refs(), isCommit) }) {
		return nil
	}
	if reason = cmp.Or(reason, "the event has no commit"); trig.Command != "" {
		return fmt.Errorf("%s (%s COMMIT names a commit exactly)", reason, trig.Command)
	}
	return errors.New(reason)
}

// openerOf returns the account that opened the pull request of an event, or nil.
func openerOf(scope map[string]any) *record.Account {
	id := workflows.Identity(providerField(scope, "openedById"))
	if !workflows.IsAccount(id) {
		return nil
	}
	return &record.Account{ID: id, Login: providerField(scope, "openedBy")}
}
