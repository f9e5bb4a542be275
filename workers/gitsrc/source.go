package gitsrc

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/penstock-cd/penstock/events/gitclient"
)

func badSource(format string, args ...any) *Error {
	return &Error{Code: CodeBadSource, Message: fmt.Sprintf(format, args...)}
}

var (
	helperForm = regexp.MustCompile(`^[A-Za-z0-9+.-]+::`)                  // transport::address runs a helper program
	scpForm    = regexp.MustCompile(`^[^-/:@][^/:@]*@[^-/:@][^/:@]*:[^-]`) // user@host:path
)

// checkRepository returns an error unless repository has one of the forms listed in
// the package comment.
func checkRepository(repository string) error {
	shown := gitclient.Redact(repository)
	switch {
	case repository == "":
		return badSource("repository is empty; set it to a path or a URL")
	case strings.ContainsFunc(repository, func(r rune) bool { return r < ' ' || r == 0x7f }):
		return badSource("repository %q contains control characters", shown)
	case filepath.IsAbs(repository):
		if _, err := os.Stat(repository); err != nil {
			return &Error{Code: CodeCloneFailed, Message: fmt.Sprintf("no repository at %s on this worker: %v", shown, err)}
		}
		return nil
	case helperForm.MatchString(repository):
		return badSource("repository %q uses a transport helper, which is not supported; use a path, or a file, https or ssh URL", shown)
	case strings.Contains(repository, "://"):
		if _, err := gitclient.Scheme(repository); err != nil {
			return badSource("repository %q: %v", shown, err)
		}
		return nil
	case scpForm.MatchString(repository):
		return nil
	}
	return badSource("repository %q is neither an absolute path nor a URL; use /path/to/repo, https://…, ssh://… or user@host:path", shown)
}

// checkName returns an error unless name is a valid name for a commit, tag or
// branch.
func checkName(name string) error {
	if !gitclient.IsName(name) {
		return badSource("commit %q is not a valid commit, tag or branch name", name)
	}
	return nil
}

// Directory returns the path of a directory in the checkout, or of the checkout
// itself if name is empty. It fails with CodeBadSource if the directory does
// not exist or is outside the checkout.
func (c *Checkout) Directory(name string) (string, error) {
	if name == "" {
		return c.Dir, nil
	}
	root, err := os.OpenRoot(c.Dir)
	if err != nil {
		return "", badSource("cannot open the checkout: %v", err)
	}
	defer root.Close()
	info, err := root.Stat(filepath.FromSlash(name)) // does not follow symlinks out of the checkout
	if err != nil || !info.IsDir() {
		return "", badSource("directory %q not found in commit %s", name, short(c.Commit))
	}
	return filepath.Join(c.Dir, filepath.FromSlash(name)), nil
}

func isFullName(s string) bool { return (len(s) == 40 || len(s) == 64) && isHex(s) }

func isHex(s string) bool {
	return s != "" && strings.Trim(s, "0123456789abcdefABCDEF") == ""
}
