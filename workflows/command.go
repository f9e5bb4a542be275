package workflows

import (
	"regexp"
	"strings"
)

// CommentEventPrefix starts the type of the events for comments at a Git provider.
const CommentEventPrefix = "dev.cdeventsx.penstock-comment.created."

var commandPattern = regexp.MustCompile(`^/[A-Za-z][A-Za-z0-9_-]*$`)

// checkCommand checks the comment command of a trigger.
func (k *docChecker) checkCommand(path string, t *Trigger) {
	switch {
	case t.Command == "":
	case !commandPattern.MatchString(t.Command):
		k.errorAtValue(path+".command", "bad-command", "use a slash and one word, such as /deploy", "invalid command %q", t.Command)
	case !strings.HasPrefix(t.Event, CommentEventPrefix):
		k.errorAtKey(path+".command", "misplaced-key", "set event: "+CommentEventPrefix+"*", "command is valid only in a trigger for comments")
	}
}
