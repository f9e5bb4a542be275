package gitclient

import (
	"errors"
	"fmt"
	"net/netip"
	"net/url"
	"strings"
	"unicode"
)

// credentialHelper is a Git credential helper that returns the credentials in its
// environment. It runs only for the repository's host, ahead of any other helper.
const credentialHelper = `!f() { test "$1" = get && printf 'username=%s\npassword=%s\n' "$PENSTOCK_GIT_USERNAME" "$PENSTOCK_GIT_PASSWORD"; }; f`

// Origin returns the environment variables that configure repository as the remote
// named origin. Credentials in the URL are passed separately in the environment,
// because git passes the URL to other programs as an argument, which anyone can see in
// the process list.
func Origin(repository string) []string {
	bare, login := splitCredentials(repository)
	config := [][2]string{{"remote.origin.url", bare}}
	var env []string
	if login != nil {
		scheme, rest, _ := strings.Cut(bare, "://")
		host, _, _ := strings.Cut(rest, "/")
		scope := "credential." + scheme + "://" + host
		if password, ok := login.Password(); ok {
			config = append(config, [2]string{scope + ".helper", ""}, [2]string{scope + ".helper", credentialHelper})
			env = append(env, "PENSTOCK_GIT_USERNAME="+login.Username(), "PENSTOCK_GIT_PASSWORD="+password)
		} else {
			config = append(config, [2]string{scope + ".username", login.Username()})
		}
	}
	env = append(env, fmt.Sprint("GIT_CONFIG_COUNT=", len(config)))
	for i, c := range config {
		env = append(env, fmt.Sprintf("GIT_CONFIG_KEY_%d=%s", i, c[0]), fmt.Sprintf("GIT_CONFIG_VALUE_%d=%s", i, c[1]))
	}
	return env
}

// Bare returns the repository URL without credentials. An SSH address keeps its user
// name, which is not secret.
func Bare(repository string) string {
	bare, _ := splitCredentials(repository)
	return bare
}

// splitCredentials separates the credentials from a URL. The password of an SSH URL is
// dropped, because nothing can use it.
func splitCredentials(repository string) (bare string, login *url.Userinfo) {
	u, err := url.Parse(repository)
	scheme, rest, ok := strings.Cut(repository, "://")
	if err != nil || !ok || u.User == nil {
		return repository, nil
	}
	authority, _, _ := strings.Cut(rest, "/")
	bare = scheme + "://" + rest[strings.LastIndex(authority, "@")+1:]
	if u.Scheme == "ssh" {
		return strings.Replace(bare, "://", "://"+url.User(u.User.Username()).String()+"@", 1), nil
	}
	return bare, u.User
}

// Redact masks the user information in a URL for display. Both the user name and the
// password are masked, because either may be a token.
func Redact(repository string) string {
	scheme, rest, ok := strings.Cut(repository, "://")
	authority, _, _ := strings.Cut(rest, "/")
	at := strings.LastIndex(authority, "@")
	if _, err := url.Parse(repository); err != nil { // for example, a password that contains a slash
		at = strings.LastIndex(rest, "@")
	}
	if !ok || at < 0 || scheme == "ssh" && !strings.Contains(rest[:at], ":") {
		return repository
	}
	return scheme + "://***" + rest[at:]
}

// redactOutput removes the secrets of a repository URL from git's output.
func redactOutput(said, repository string) string {
	said = strings.ReplaceAll(said, repository, Redact(repository))
	u, err := url.Parse(repository)
	if err != nil || u.User == nil {
		return said
	}
	var secrets []string // pairs of secret and replacement
	password, _ := u.User.Password()
	escapedName, escaped, _ := strings.Cut(u.User.String(), ":")
	for _, secret := range []string{password, escaped} {
		if secret != "" {
			secrets = append(secrets, secret, "***")
		}
	}
	for _, name := range []string{u.User.Username(), escapedName} {
		if name != "" && u.Scheme != "ssh" { // git prints the user name when authentication fails
			secrets = append(secrets, name+"@", "***@", name+":", "***:")
		}
	}
	return strings.NewReplacer(secrets...).Replace(said)
}

// Scheme validates a repository URL and returns its scheme: file, https, ssh, or http,
// which is allowed only for loopback hosts.
func Scheme(repository string) (string, error) {
	u, err := url.Parse(repository)
	if err != nil || u.Scheme == "" {
		return "", errors.New("not a valid URL")
	}
	if strings.HasPrefix(u.Hostname(), "-") || strings.HasPrefix(u.User.Username(), "-") {
		return "", errors.New("host and user must not start with -")
	}
	switch u.Scheme {
	case "file":
	case "https", "ssh":
		if u.Host == "" {
			return "", errors.New("the URL has no host")
		}
	case "http":
		if ip, err := netip.ParseAddr(u.Hostname()); u.Hostname() != "localhost" && (err != nil || !ip.IsLoopback()) {
			return "", errors.New("http is insecure and allowed only for localhost: use https")
		}
	default:
		return "", fmt.Errorf("unsupported URL scheme %s: use a file, https or ssh URL", u.Scheme)
	}
	return u.Scheme, nil
}

// IsName reports whether text can be the name of a branch, tag or commit.
func IsName(text string) bool {
	return !strings.ContainsAny(text, " ~^:?*[\\") && !strings.ContainsFunc(text, unicode.IsControl) &&
		!strings.HasPrefix(text, "-") && !strings.HasPrefix(text, "/") && !strings.HasSuffix(text, "/") && !strings.HasSuffix(text, ".") &&
		!strings.HasSuffix(text, ".lock") && !strings.Contains(text, "..") && !strings.Contains(text, "//") && !strings.Contains(text, "@{")
}
