package forgeapi

import (
	"net/url"
	"strings"
)

// Path returns the path of a repository, such as acme/checkout, and reports whether
// its address belongs to the given provider. server is the provider's URL, or "" for
// its public service.
func Path(kind, server, repository string) (path string, fits bool) {
	host, path := Split(repository)
	s := providers[kind]
	if server == "" {
		name, _, _ := strings.Cut(host, ":")
		name = strings.TrimPrefix(strings.TrimPrefix(name, "alt"), "ssh.") // alternate hosts for SSH through a firewall
		return path, s.webHost != "" && name == s.webHost && strings.Contains(path, "/")
	}
	own, below := Split(server)
	name, port, _ := strings.Cut(host, ":")
	ownName, ownPort, _ := strings.Cut(own, ":")
	if name != ownName || port != ownPort && strings.HasPrefix(repository, "http") {
		return "", false
	}
	if below != "" && strings.HasPrefix(path, below+"/") { // the server is under a subpath, which SSH addresses omit
		path = path[len(below)+1:]
	}
	if kind == Bitbucket {
		path = strings.TrimPrefix(path, "scm/")
	}
	return path, strings.Contains(path, "/")
}

// Split splits a repository or server address into host and path. It accepts
// https://host/path, ssh://user@host:port/path and user@host:path, and strips default
// ports and the .git suffix.
func Split(address string) (host, path string) {
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		before, after, ok := strings.Cut(address, ":")
		if !ok || strings.Contains(before, "/") || strings.HasPrefix(after, "/") {
			return "", ""
		}
		u = &url.URL{Host: before[strings.LastIndexByte(before, '@')+1:], Path: after}
	}
	host = strings.ToLower(u.Host)
	if port := u.Port(); port == "443" || port == "80" || port == "22" {
		host = strings.TrimSuffix(host, ":"+port)
	}
	path = strings.Trim(u.Path, "/")
	return host, strings.TrimSuffix(path, ".git")
}
