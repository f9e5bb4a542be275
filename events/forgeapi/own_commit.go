package forgeapi

import (
	"crypto/sha256"
	"fmt"
	"strings"
)

// TaskTrailer is the key of the commit trailer that identifies a deployment attempt. The
// last word of its value is the installation ID.
const TaskTrailer = "Penstock-Task"

// TitleTag returns the suffix of the titles of an installation's merge requests. Providers
// copy the title into merge and squash commits, even if they drop the trailers.
func TitleTag(installation string) string {
	sum := sha256.Sum256([]byte(installation))
	return fmt.Sprintf("[penstock %x]", sum[:4])
}

// IsOwnCommit reports whether a commit message belongs to a deployment commit of the
// installation, or to the merge or squash commit of one of its merge requests. A squash of
// several commits and a revert by a user do not count.
func IsOwnCommit(message, installation string) bool {
	tag, own, squashed := TitleTag(installation), false, 0
	for line := range strings.Lines(message) {
		line = strings.TrimRight(line, "\r\n")
		switch {
		case strings.HasPrefix(line, "* "): // providers list each squashed commit this way
			squashed++
		case strings.HasPrefix(line, TaskTrailer+": "):
			own = own || strings.HasSuffix(line, " "+installation)
		case strings.Contains(line, tag):
			own = own || !strings.Contains(line, `"`) // a revert quotes the title
		}
	}
	return installation != "" && own && squashed <= 1
}
