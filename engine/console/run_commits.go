package console

import (
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

// commitRange is the commits that a run would deploy to the environments that have the
// same live commit.
type commitRange struct {
	events.ChangeView
	Environments []string
}

// loadCommitRanges returns the commits that a run would deploy to the environments. ok
// is false if they cannot be read.
func loadCommitRanges(v *userRequest, run string, environments []string) (ranges []commitRange, ok bool) {
	if len(environments) == 0 {
		return nil, true
	}
	changes, err := queryService[events.Changes](v, events.VerbChanges, events.AskChanges{Run: run})
	for _, c := range changes.Changes {
		if !slices.Contains(environments, c.Environment) {
			continue
		}
		i := slices.IndexFunc(ranges, func(r commitRange) bool {
			return r.Repository == c.Repository && r.Deployed == c.Deployed && r.Commit == c.Commit
		})
		if i < 0 {
			i, ranges = len(ranges), append(ranges, commitRange{ChangeView: c})
		}
		ranges[i].Environments = append(ranges[i].Environments, c.Environment)
	}
	return ranges, err == nil
}

// Where names the environments.
func (r commitRange) Where() string { return render.And(render.Limit(r.Environments, 4)) }

// Count returns the number of commits in the range, as far as it is known.
func (r commitRange) Count() int { return max(r.Total, len(r.Commits)) }

// CommitURL returns the Git provider's page for a commit, or "".
func (r commitRange) CommitURL(commit string) string { return gitCommitURL(r.Repository, commit) }

// DiffURL returns the Git provider's page for the diff of the range, or "". For an older
// version, it shows the changes that would be removed.
func (r commitRange) DiffURL() string {
	if r.Back {
		return gitDiffURL(r.Repository, r.Commit, r.Deployed)
	}
	return gitDiffURL(r.Repository, r.Deployed, r.Commit)
}

var (
	linkableCommitPattern = regexp.MustCompile(`^[0-9a-f]{7,64}$`)
	repositoryPathPattern = regexp.MustCompile(`^(/[\w~-][\w.~+-]*|/\.[\w-][\w.-]*)+$`)
)

// repositoryPage returns the web address of a repository and its host. Both are empty
// unless it is a plain HTTP or HTTPS URL without credentials.
func repositoryPage(repository string) (page, host string) {
	u, err := url.Parse(repository)
	if err != nil || u.Scheme != "https" && u.Scheme != "http" || u.Hostname() == "" || u.User != nil || strings.ContainsAny(repository, "?#") {
		return "", ""
	}
	path := strings.TrimSuffix(strings.TrimRight(u.Path, "/"), ".git")
	if !repositoryPathPattern.MatchString(path) {
		return "", ""
	}
	return u.Scheme + "://" + u.Host + path, strings.ToLower(u.Hostname())
}

// gitCommitURL returns the page of a commit, or "". Hosts other than GitLab and Bitbucket
// Cloud get the paths that GitHub, Gitea and Forgejo have in common.
func gitCommitURL(repository, commit string) string {
	switch page, host := repositoryPage(repository); {
	case page == "" || !linkableCommitPattern.MatchString(commit):
		return ""
	case strings.Contains(host, "gitlab"):
		return page + "/-/commit/" + commit
	case host == "bitbucket.org":
		return page + "/commits/" + commit
	default:
		return page + "/commit/" + commit
	}
}

// gitDiffURL is like gitCommitURL for the changes between two commits.
func gitDiffURL(repository, from, to string) string {
	switch page, host := repositoryPage(repository); {
	case page == "" || from == to || !linkableCommitPattern.MatchString(from) || !linkableCommitPattern.MatchString(to):
		return ""
	case strings.Contains(host, "gitlab"):
		return page + "/-/compare/" + from + "..." + to
	case host == "bitbucket.org":
		return page + "/branches/compare/" + to + "%0D" + from
	default:
		return page + "/compare/" + from + "..." + to
	}
}
