package gitsrc

import (
	"regexp"
)

var (
	// authorLine matches a line that names an author, with the continuation line of a
	// folded trailer. A squash merge indents, quotes or bullets the messages that it
	// combines, and providers append paragraphs, so such a line can be anywhere.
	authorLine = regexp.MustCompile(`(?im)^[ \t>*+#-]*(?:co-authored-by|author)[ \t]*:((?:[^@\n]*\n[ \t])?.*)`)

	bracketedAddress = regexp.MustCompile(`<([^<>\n]+)>`)
	bareAddress      = regexp.MustCompile(`[^\s<>(),;"]+@[^\s<>(),;"]+`)
)

// coAuthors returns the addresses in the Co-authored-by and Author lines of a commit
// message. git merge --squash writes the latter.
func coAuthors(message string) (addresses []string) {
	for _, line := range authorLine.FindAllStringSubmatch(message, -1) {
		var found []string
		for _, m := range bracketedAddress.FindAllStringSubmatch(line[1], -1) {
			found = append(found, m[1])
		}
		if found == nil {
			found = bareAddress.FindAllString(line[1], -1)
		}
		for _, address := range found {
			if address = normalizeEmail(address); address != "" {
				addresses = append(addresses, address)
			}
		}
	}
	return addresses
}
