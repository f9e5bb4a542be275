package workflows

import (
	"cmp"
	"fmt"
	"net"
	"net/url"
	"strings"
)

// CIJobs selects the CI jobs that may sign in as a user with their OpenID Connect token.
type CIJobs struct {
	Provider     string   `yaml:"provider" json:"provider" validate:"required,oneof=github gitlab"` // github or gitlab
	Issuer       string   `yaml:"issuer" json:"issuer,omitempty"`                                   // the issuer of a self-hosted provider's tokens
	RepositoryID int      `yaml:"repositoryId" json:"repositoryId" validate:"required"`             // the numeric ID of the repository or project, which survives a rename
	Branches     []string `yaml:"branches" json:"branches"`                                         // patterns with *
}

// publicIssuers maps each CI provider to the token issuer of its public service.
var publicIssuers = map[string]string{"github": "https://token.actions.githubusercontent.com", "gitlab": "https://gitlab.com"}

// TokenIssuer returns the iss claim of the jobs' tokens.
func (j *CIJobs) TokenIssuer() string {
	return cmp.Or(strings.TrimSuffix(j.Issuer, "/"), publicIssuers[j.Provider])
}

// Covers reports whether a job for a repository and a branch is one of the jobs.
func (j *CIJobs) Covers(repositoryID, branch string) bool {
	return fmt.Sprint(j.RepositoryID) == repositoryID && matchesAny(j.Branches, branch)
}

// checkCIJobs checks an entry of a user's ci list.
func (k *docChecker) checkCIJobs(at string, j *CIJobs) {
	if j == nil {
		return
	}
	if j.RepositoryID < 0 {
		k.errorAtValue(at+".repositoryId", "bad-identity", "use the ID from the provider", "invalid repository ID %d", j.RepositoryID)
	}
	if len(j.Branches) == 0 {
		k.reportMissingKey(at, "branches", "add a list of protected branches, such as branches: [main]")
	}
	for i, branch := range j.Branches {
		if branch == "" || strings.HasPrefix(branch, "refs/") {
			k.errorAtValue(indexPath(at+".branches", i), "bad-identity", "use a branch name, such as main", "invalid branch %q", branch)
		}
	}
	if j.Issuer != "" && !isSecureIssuer(j.Issuer) {
		k.errorAtValue(at+".issuer", "bad-identity", "use an https URL without a query, such as https://git.acme.example", "invalid issuer %q", j.Issuer)
	}
}

// isSecureIssuer reports whether an issuer's keys can be fetched without interception.
func isSecureIssuer(issuer string) bool {
	u, err := url.Parse(issuer)
	return err == nil && u.Host != "" && u.User == nil && u.RawQuery == "" && u.Fragment == "" &&
		(u.Scheme == "https" || u.Scheme == "http" && net.ParseIP(u.Hostname()).IsLoopback())
}
