package sources

import (
	"errors"
	"fmt"
	"net/url"
	"path"
	"strings"
	"unicode"

	"github.com/penstock-cd/penstock/events/gitclient"
)

// Address locates definitions in a Git repository.
type Address struct {
	Repository string // a URL that git accepts; may contain a password
	Scheme     string // file, https, http or ssh
	Branch     string // a branch or full ref; empty means the default branch
	Path       string // a folder or file in the repository; empty means the whole tree
}

// prefix distinguishes a repository address from a folder path.
const prefix = "git+"

const forms = "use git+https://host/repository#branch:path, git+ssh://user@host/repository#branch:path or git+file:///path/to/repository#branch:path"

// ParseAddress parses an address of the form git+URL#branch:path. The branch and
// path are optional. A space in the path may be literal or written as %20.
func ParseAddress(text string) (Address, error) {
	a, err := readURL(strings.TrimPrefix(text, prefix))
	if err != nil {
		return Address{}, fmt.Errorf("%s%s: %w; %s", prefix, gitclient.Redact(strings.TrimPrefix(text, prefix)), err, forms)
	}
	return a, nil
}

// noAddress returns the error for a URL that lacks the git+ prefix.
func noAddress(text string) error {
	return fmt.Errorf("%s: a URL is not a folder; a repository address must start with %s; %s", gitclient.Redact(text), prefix, forms)
}

func readURL(text string) (a Address, err error) {
	text, where, _ := strings.Cut(text, "#")
	a.Repository = text
	a.Branch, a.Path, _ = strings.Cut(where, ":")
	if plain, err := url.PathUnescape(a.Path); err == nil { // if the path is not valid percent-encoding, treat % as a literal character
		a.Path = plain
	}
	if strings.ContainsFunc(text+a.Branch, func(r rune) bool { return r <= ' ' || r == 0x7f }) || strings.ContainsFunc(a.Path, unicode.IsControl) {
		return a, errors.New("the address contains control characters, or spaces outside the path")
	}
	if a.Scheme, err = gitclient.Scheme(text); err != nil {
		return a, err
	}
	if a.Scheme == "file" && !strings.HasPrefix(text, "file:///") {
		return a, errors.New("a file URL must have an absolute path and no host")
	}
	return a, a.checkWhere()
}

// checkWhere validates the branch name and the path, and cleans the path.
func (a *Address) checkWhere() error {
	if !gitclient.IsName(a.Branch) {
		return fmt.Errorf("%q is not a valid branch name", a.Branch)
	}
	if a.Path == "" {
		return nil
	}
	clean := path.Clean(a.Path)
	switch {
	case strings.HasPrefix(a.Path, "/"):
		return fmt.Errorf("path %q must be relative to the repository root, without a leading /", a.Path)
	case clean == ".." || strings.HasPrefix(clean, "../"):
		return fmt.Errorf("path %q is outside the repository", a.Path)
	case clean == ".git" || strings.HasPrefix(clean, ".git/") || strings.HasPrefix(clean, "-") || strings.Contains(clean, ":"):
		return fmt.Errorf("%q is not a valid repository path", a.Path)
	}
	if a.Path = clean; clean == "." {
		a.Path = ""
	}
	return nil
}

// ref returns the ref to request from the repository.
func (a Address) ref() string {
	switch {
	case a.Branch == "":
		return "HEAD"
	case strings.HasPrefix(a.Branch, "refs/"):
		return a.Branch
	}
	return "refs/heads/" + a.Branch
}

// String returns the address with secrets redacted.
func (a Address) String() string {
	text := prefix + gitclient.Redact(a.Repository)
	if a.Branch == "" && a.Path == "" {
		return text
	}
	text += "#" + a.Branch
	if a.Path != "" {
		text += ":" + a.Path
	}
	return text
}
