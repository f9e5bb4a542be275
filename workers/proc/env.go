package proc

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// inheritedVars lists the worker's environment variables that a command may
// see. All others are withheld, so that the worker's credentials never reach
// the code that it builds and tests.
var inheritedVars = []string{
	"PATH", "HOME", "USER", "LOGNAME", "LANG", "LC_ALL", "TZ", "TMPDIR", "XDG_CACHE_HOME",
	// Proxy and certificate settings.
	"HTTP_PROXY", "HTTPS_PROXY", "ALL_PROXY", "NO_PROXY", "http_proxy", "https_proxy", "all_proxy", "no_proxy",
	"SSL_CERT_FILE", "SSL_CERT_DIR", "CURL_CA_BUNDLE", "REQUESTS_CA_BUNDLE", "NODE_EXTRA_CA_CERTS", "GIT_SSL_CAINFO", "GIT_SSL_CAPATH",
	// Go toolchain settings.
	"GOROOT", "GOPATH", "GOBIN", "GOCACHE", "GOMODCACHE", "GOFLAGS", "GOPROXY", "GONOPROXY", "GOPRIVATE",
	"GOSUMDB", "GONOSUMDB", "GOINSECURE", "GOTOOLCHAIN", "GOMAXPROCS", "CGO_ENABLED",
	// Package registry settings for Python, Node and Java.
	"PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "PIP_FIND_LINKS", "PIP_NO_INDEX", "PIP_TRUSTED_HOST", "PIP_PROXY", "PIP_CERT", "PIP_CONFIG_FILE", "PIP_CACHE_DIR",
	"UV_DEFAULT_INDEX", "UV_INDEX_URL",
	"NPM_CONFIG_REGISTRY", "NPM_CONFIG_PROXY", "NPM_CONFIG_HTTPS_PROXY", "NPM_CONFIG_NOPROXY", "NPM_CONFIG_CAFILE", "NPM_CONFIG_USERCONFIG", "NPM_CONFIG_CACHE",
	"npm_config_registry", "npm_config_proxy", "npm_config_https_proxy", "npm_config_noproxy", "npm_config_cafile", "npm_config_userconfig", "npm_config_cache",
	"JAVA_HOME", "JAVA_TOOL_OPTIONS", "MAVEN_OPTS", "MAVEN_ARGS", "GRADLE_OPTS", "GRADLE_USER_HOME",
	// Windows cannot start programs without these variables.
	"SYSTEMROOT", "SystemRoot", "COMSPEC", "PATHEXT", "TEMP", "TMP", "USERPROFILE", "APPDATA", "LOCALAPPDATA",
}

// Env returns the environment for a command. From the worker it inherits PATH,
// HOME, the locale and temporary directory variables, proxy and certificate
// settings, the settings of the Go toolchain, pip, npm, Maven and Gradle, and
// what Windows needs to start programs (inheritedVars has the full list).
// Entries in extra of the form "NAME=value" take precedence. An entry without
// "=" names one more variable to inherit if the worker has it.
func Env(extra ...string) []string {
	var env []string
	names := inheritedVars
	for _, e := range extra {
		if !strings.Contains(e, "=") {
			names = append(slices.Clip(names), e)
		}
	}
	for _, name := range names {
		if v, ok := os.LookupEnv(name); ok {
			env = append(env, name+"="+v)
		}
	}
	for _, e := range extra {
		if strings.Contains(e, "=") {
			env = append(env, e)
		}
	}
	return env
}

// EnvIn is like Env for a task whose directory is dir. It sets CI=true to mark
// the session as noninteractive, and points temporary files at a subdirectory
// of dir. If the worker has no HOME, that is also set to a subdirectory.
// Entries in extra take precedence.
func EnvIn(dir string, extra ...string) ([]string, error) {
	tmp, home := filepath.Join(dir, "tmp"), filepath.Join(dir, "home")
	own := []string{"CI=true", "TMPDIR=" + tmp, "TMP=" + tmp, "TEMP=" + tmp}
	if os.Getenv("HOME") == "" {
		own = append(own, "HOME="+home)
	}
	for _, d := range []string{tmp, home} {
		if err := os.MkdirAll(d, 0o700); err != nil {
			return nil, fmt.Errorf("cannot create a directory for the command: %w", err)
		}
	}
	return Env(append(own, extra...)...), nil
}
