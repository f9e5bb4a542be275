package run

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// The authors of a change are reported by a build: they are the authors of the
// commits since the live version. The live version is looked up when the run starts.

// Enters returns the sorted names of the environments that a workflow and its child
// workflows deploy to.
func Enters(w *workflows.Workflow, cat *workflows.Catalog) []string {
	return targetEnvironments(cat, w.Ordered())
}

func targetEnvironments(cat *workflows.Catalog, states []*workflows.State) []string {
	var names []string
	for _, p := range cat.DeploysTo(states) {
		names = append(names, p.Environments...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// addLiveCommits adds the live commits of a build's repository to its inputs. If a
// state deploys to environments that run nothing from the repository yet, every
// commit is new. That requires the whole history, so it is requested only if authors
// are needed.
func (x *step) addLiveCommits(t *Task, with map[string]any) {
	if !x.reportsSource(t.Kind) || t.Detached || with["running"] != nil {
		return
	}
	live, first := x.liveCommits(t, record.Text(with["repository"]))
	commits := slices.Collect(maps.Values(live))
	if first && (with["since"] == nil || with["since"] == "") {
		if x.needsAuthors() {
			commits = append(commits, events.NoCommit)
		} else if x.s.Core >= coreVersionIdentifiedAuthors {
			x.s.HistorySkipped = true
		}
	}
	if slices.Sort(commits); len(commits) > 0 {
		with["running"] = workflows.Normal(slices.Compact(commits))
	}
}

// liveCommits returns, by environment that may receive a build, the commit of its
// repository that was live when the run started. anyFirst reports whether a state
// deploys only to environments that had none.
func (x *step) liveCommits(t *Task, repository string) (commits map[string]string, anyFirst bool) {
	commits = map[string]string{}
	places := x.d.Now.DeploysTo(x.d.Workflow.Ordered())
	if x.s.Parent != nil {
		for _, envs := range x.s.Parent.Deploys {
			places = append(places, workflows.Placement{Environments: envs})
		}
	}
	for _, p := range places {
		if !x.mayDeployOutputOf(p, t) {
			continue
		}
		first := true
		for _, env := range p.Environments {
			for _, s := range append([]record.Source{x.s.Ran[env]}, x.s.Beside[env]...) {
				if s.Commit != "" && SameRepository(s.Repository, repository) {
					commits[env], first = s.Commit, false
					break // use only the newest commit of the repository in each environment
				}
			}
		}
		anyFirst = anyFirst || first
	}
	return commits, anyFirst
}

// reportsSource reports whether tasks of a kind report the commit that they built. A
// user-defined kind with the same name as a built-in one does not.
func (x *step) reportsSource(kind string) bool {
	return (kind == "build" || kind == "image") && (x.d.Kinds[kind] == nil || x.d.Kinds[kind].Origin.Digest == "")
}

// mayDeployOutputOf reports whether a deployment might use what a task builds. It
// does not if it refers to the output of another build.
func (x *step) mayDeployOutputOf(p workflows.Placement, t *Task) bool {
	if p.Artifact == nil {
		return true
	}
	others := false
	for _, ref := range p.Artifact.Refs() {
		path := ref[0]
		if st := x.d.Workflow.Spec.States[path]; st != nil && st.Parallel != nil && len(ref) > 1 {
			path += "." + ref[1]
		}
		if path == t.Path || strings.HasPrefix(t.Path, path+".") {
			return true
		}
		b := x.bodyAt(path)
		others = others || b != nil && x.reportsSource(b.Task)
	}
	return !others
}

// needsAuthors reports whether any approval or rule that the run may reach reads the
// authors of the change. It is always true for a child run, whose parent may need
// them.
func (x *step) needsAuthors() bool {
	asks := func(w *workflows.Workflow) bool {
		for _, st := range w.Spec.States {
			for _, a := range st.Approvals() {
				if slices.Contains(a.Exclude, "authors") || readsAuthors(a.Rule) || readsAuthors(a.Auto) || readsAuthors(a.Reject) {
					return true
				}
			}
		}
		return false
	}
	return x.s.Parent != nil || asks(x.d.Workflow) || slices.ContainsFunc(x.d.Now.StartedBy(x.d.Workflow), asks) ||
		slices.ContainsFunc(x.environmentRules(Enters(x.d.Workflow, x.d.Now)), func(r envRule) bool { return readsAuthors(r.Expression) })
}

// recordLabelCommit stores the unverified commit of an image separately from the
// sources, which rules read.
func (x *step) recordLabelCommit(t *Task, facts map[string]any, outputs record.Values) {
	commit, _ := facts[events.FactLabelCommit].(string)
	digest := record.Text(outputs["digest"])
	if commit != "" && len(commit) <= maxRefBytes && digest != "" && x.reportsSource(t.Kind) && len(x.s.LabelCommits) < maxArtifactSources {
		setEntry(&x.s.LabelCommits, digest, commit)
	}
}

// recordSource stores the source that a build reported.
func (x *step) recordSource(t *Task, facts map[string]any, outputs record.Values) {
	commit, ok := facts["commit"].(string)
	if !ok || !x.reportsSource(t.Kind) {
		return
	}
	repository := ""
	if d := x.taskActivity(t).With["repository"]; d != nil {
		if v, err := x.evalData("repository", d, x.memberScope(t)); err == nil {
			repository = record.Text(v)
		}
	}
	s := record.Source{Repository: repository, Commit: commit}
	x.recordAncestry(commit, facts)
	x.recordRange(t, s, facts)
	digest := record.Text(outputs["digest"])
	if x.s.Core >= coreVersionSources {
		branch, located := facts["branch"].(string)
		if tag, _ := facts["tag"].(string); located && max(len(branch), len(tag)) <= maxRefBytes {
			s.Branch, s.Tag, s.Located = branch, tag, true
		}
		if digest != "" {
			x.addArtifactSources(map[string]record.Source{digest: s})
		}
	}
	if x.s.Source.Commit == "" || SameRepository(x.s.Source.Repository, repository) {
		x.s.Source = s
		return
	}
	if x.s.Core < coreVersionSources && digest != "" && len(x.s.Built) < legacyMaxArtifactSources { // before core version 7, only sources from additional repositories were stored
		setEntry(&x.s.Built, digest, s)
	}
}

const (
	maxArtifactSources       = 200 // maximum number of artifacts whose source a run stores
	legacyMaxArtifactSources = 50  // the limit before core version 7, not counting the first repository built
	maxRefBytes              = 250 // maximum length of a branch or tag name
)

// addArtifactSources stores the sources of artifacts, by digest.
func (x *step) addArtifactSources(artifacts map[string]record.Source) {
	for _, digest := range sortedKeys(artifacts) {
		if _, again := x.s.Built[digest]; again || len(x.s.Built) < maxArtifactSources {
			setEntry(&x.s.Built, digest, artifacts[digest])
		}
	}
}

// sourceOf returns the source of an artifact, as far as the run knows it. An
// artifact that the run did not build is attributed to the first build. That guess
// is not marked Located, so no rule trusts it.
func (x *step) sourceOf(artifact string) record.Source {
	if s := x.trustedSource(artifact); s.Commit != "" {
		return s
	}
	if s, read := x.sourceFromDeployed(artifact); read {
		return s
	}
	s := x.s.Source
	s.Branch, s.Tag, s.Located = "", "", false
	return s
}

// SourceOf returns the source that the run attributes to an artifact in the queries of
// its metrics.
func (s *State) SourceOf(artifact string) record.Source { return (&step{s: s}).sourceOf(artifact) }

// SameRepository reports whether two URLs refer to the same repository. It ignores a
// trailing / or .git, a file:// prefix, and the access protocol.
func SameRepository(a, b string) bool {
	return a == b || normalizeRepository(a) == normalizeRepository(b)
}

// SameArtifact reports whether two references name the same artifact. An image is
// the same in every registry.
func SameArtifact(a, b string) bool { return events.ArtifactDigest(a) == events.ArtifactDigest(b) }

// normalizeRepository returns a comparison key for a repository URL: its host, if it
// is remote, and its path.
func normalizeRepository(s string) string {
	s = strings.TrimSpace(s)
	host := ""
	if scheme, rest, ok := strings.Cut(s, "://"); ok {
		if s = rest; !strings.EqualFold(scheme, "file") {
			host, s, _ = strings.Cut(rest, "/")
		} else if after, ok := strings.CutPrefix(rest, "localhost/"); ok {
			s = "/" + after
		}
	} else if before, after, ok := strings.Cut(s, ":"); ok && !strings.Contains(before, "/") && len(before) > 1 { // user@host:path
		host, s = before, after
	}
	if host != "" {
		host = strings.ToLower(host[strings.LastIndex(host, "@")+1:])
		for _, port := range []string{":443", ":22", ":80"} {
			host = strings.TrimSuffix(host, port)
		}
		s = strings.TrimLeft(s, "/")
	}
	s = strings.TrimRight(s, "/")
	s = strings.TrimRight(strings.TrimSuffix(s, ".git"), "/")
	return host + "|" + s
}

// recordFacts stores the attestations, subject and authors that a worker reported.
// If a run has several builds, the authors of all of them count.
func (x *step) recordFacts(t *Task, facts map[string]any) {
	x.recordAttestations(facts)
	if s, ok := facts["subject"].(string); ok && x.s.Subject == "" {
		x.s.Subject = s
	}
	reason, _ := facts["authorsReason"].(string)
	if r := []rune(reason); len(r) > maxAuthorsReasonLen {
		reason = string(r[:maxAuthorsReasonLen-1]) + "…"
	}
	emails, ok := reportedEmails(facts)
	if !ok {
		if reason != "" {
			setEntry(&x.s.Unsaid, t.Path, reason)
		}
		return
	}
	delete(x.s.Unsaid, t.Path)
	var names []string
	for _, email := range emails {
		names = append(names, x.reportedAuthor(email))
	}
	x.addAuthors(names, reason)
}

// reportedEmails returns the addresses of the authors in a worker's facts, and whether it
// reported authors at all.
func reportedEmails(facts map[string]any) (emails []string, ok bool) {
	if one, is := facts["authors"].(string); is && one != "" {
		return []string{one}, true
	}
	list, ok := facts["authors"].([]any)
	for _, e := range list {
		email, _ := e.(string)
		emails = append(emails, email)
	}
	return emails, ok
}

// maxAuthorsReasonLen is the maximum stored length, in runes, of a worker's
// explanation of the authors.
const maxAuthorsReasonLen = 300

// addAuthors adds users to the authors of the change. reason explains how they were
// determined.
func (x *step) addAuthors(names []string, reason string) {
	authors := slices.Clone(x.s.Authors)
	for _, who := range names {
		if !slices.Contains(authors, who) {
			authors = append(authors, who)
		}
	}
	x.recordIdentities(names...)
	if x.s.AuthorsSet && len(authors) == len(x.s.Authors) {
		return
	}
	x.s.Authors, x.s.AuthorsSet, x.s.AuthorsOf = authors, true, cmp.Or(reason, x.s.AuthorsOf)
	x.emit(events.RunAuthors, events.Happening{Authors: authors, Reason: reason})
}

// declareAuthors lets a user name the authors of the change when no build can
// determine them, the whole history would count, some are unidentified, or a
// rollback has made more commits new. That user
// becomes an author too, so someone else must still approve.
func (x *step) declareAuthors(a *Approval, d *events.Decide) {
	code, reason := events.CodeDenied, ""
	named := make([]string, len(d.Authors))
	for i, who := range d.Authors {
		named[i] = x.d.Now.Person(who)
	}
	unknown := slices.DeleteFunc(slices.Clone(named), func(who string) bool { return strings.HasPrefix(who, "git:") || x.knownUsers()[who] })
	exact := x.authorsKnown() && x.s.AuthorsOf == ""
	switch {
	case !x.isAllowed(workflows.ActRunAuthors):
		reason = x.senderDeniedText("name the authors of a change in " + x.s.Workflow)
	case exact && len(x.unidentifiedAuthors()) == 0 && len(x.s.Regressions) == 0:
		code, reason = events.CodeConflict, "the authors of this change are already known: "+joinWords(x.currentAuthorNames())
	case len(d.Authors) == 0:
		code, reason = events.CodeInvalid, "list all authors of the change"
	case len(unknown) > 0:
		code, reason = events.CodeNotFound, fmt.Sprintf("user %q is not in any Roles definition; use git:<email> for someone without an account", unknown[0])
	}
	if reason != "" {
		x.rejectCommand(events.ApprovalRefused, code, reason)
		return
	}
	if exact { // keep the reported authors, so that this cannot clear anyone
		x.addAuthors(append(named, x.in.By), "")
	} else {
		if x.s.Opener != nil {
			named = append(named, x.openerName())
		}
		x.s.Authors, x.s.AuthorsSet, x.s.Unsaid, x.s.HistorySkipped = nil, false, nil, false
		x.addAuthors(append(named, x.in.By), "according to "+x.in.By)
	}
	x.markDeclared(x.s.Authors)
	x.acceptRanges(exact)
	x.emit(events.ApprovalDecided, events.Happening{State: a.State, Visit: a.Visit, By: x.in.By, Roles: x.senderRoles(), Decision: d.Decision, Comment: d.Comment,
		Missing: x.unmetRequirements(a), Environments: a.Envs, Authors: x.s.Authors})
}

// currentAuthorNames returns the authors of the change under their current names.
func (x *step) currentAuthorNames() []string {
	names := make([]string, 0, len(x.s.Authors))
	for _, author := range x.s.Authors {
		for _, name := range x.resolveAuthor(author) {
			if name = x.canonicalVoter(name); x.s.Core < coreVersionIdentifiedAuthors || !slices.Contains(names, name) {
				names = append(names, name)
			}
		}
	}
	return names
}

// authorsBasis explains how the authors were determined, if that needs explaining. A
// rollback or restart inherits an explanation that was true only for the original run.
func (x *step) authorsBasis() string {
	if x.s.Redeploy != nil && x.s.AuthorsOf != "" {
		return "as determined when this version was first deployed"
	}
	return x.s.AuthorsOf
}

// authorsKnown reports whether all authors of the change are known.
func (x *step) authorsKnown() bool {
	return x.s.AuthorsSet && len(x.s.Unsaid) == 0 && !x.needsSkippedHistory()
}

// needsSkippedHistory reports whether a rule that was added after the build needs authors
// that the build did not look for.
func (x *step) needsSkippedHistory() bool { return x.s.HistorySkipped && x.needsAuthors() }

// unknownAuthorsReason explains why the authors of the change are not known.
func (x *step) unknownAuthorsReason() string {
	for _, path := range sortedKeys(x.s.Unsaid) {
		return fmt.Sprintf("the authors of this change are unknown (%s: %s)", path, x.s.Unsaid[path])
	}
	if x.s.AuthorsSet && x.needsSkippedHistory() {
		return "the authors of this first deployment are unknown, because the rule that needs them was added after the build started; start a new run"
	}
	return "the authors of this change are not known yet"
}
