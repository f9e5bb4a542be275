package service

import (
	"net/url"
	"strings"
)

// BasePath returns the escaped path of the server's external URL, without a trailing
// slash. It is the prefix of all paths that clients are sent to.
func BasePath(externalURL string) string {
	u, err := url.Parse(externalURL)
	if err != nil || u.Host == "" {
		return ""
	}
	return strings.TrimRight(u.EscapedPath(), "/")
}
