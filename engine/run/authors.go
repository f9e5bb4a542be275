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

// Who wrote a change is told by a build: the authors of the commits since what
// runs now. What runs now was looked up when the run started.

// Enters lists the environments that a workflow, and those that it starts,
// deploy to, sorted.
func Enters(w *workflows.Workflow, cat *workflows.Catalog) []string {
	return entered(cat, w.Ordered())
}

func entered(cat *workflows.Catalog, states []*workflows.State) []string {
	var names []string
	for _, p := range cat.DeploysTo(states) {
		names = append(names, p.Environments...)
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// tellRunning tells a build which commits of its repository run now. Where a
// state deploys to environments in which nothing of it runs yet, everything is
// new. That takes the whole history, so it is asked for only where authors count.
func (x *step) tellRunning(t *Task, with map[string]any) {
	if !x.tellsSource(t.Kind) || t.Detached || with["running"] != nil {
		return
	}
	repository := record.Text(with["repository"])
	commits := map[string]bool{}
	places := x.d.Now.DeploysTo(x.d.Workflow.Ordered())
	if x.s.Parent != nil {
		for _, envs := range x.s.Parent.Deploys {
			places = append(places, workflows.Placement{Environments: envs})
		}
	}
	for _, p := range places {
		if !x.takes(p, t) {
			continue
		}
		first := true
		for _, env := range p.Environments {
			for _, s := range append([]record.Source{x.s.Ran[env]}, x.s.Beside[env]...) {
				if s.Commit != "" && SameRepository(s.Repository, repository) {
					commits[s.Commit], first = true, false
					break // the newest one
				}
			}
		}
		if first && (with["since"] == nil || with["since"] == "") && x.authorsCount() {
			commits[events.NoCommit] = true
		}
	}
	if len(commits) > 0 {
		with["running"] = workflows.Normal(slices.Sorted(maps.Keys(commits)))
	}
}

// tellsSource reports whether tasks of a kind tell from which commit something was
// built. One of that name which was declared in a file does not.
func (x *step) tellsSource(kind string) bool {
	return (kind == "build" || kind == "image") && (x.d.Kinds[kind] == nil || x.d.Kinds[kind].Origin.Digest == "")
}

// takes reports whether a deployment may take what a task builds: it does not
// where it names the result of another build.
func (x *step) takes(p workflows.Placement, t *Task) bool {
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
		others = others || b != nil && x.tellsSource(b.Task)
	}
	return !others
}

// authorsCount reports whether an approval or a rule on the way asks who wrote
// the change. A child run cannot know: its parent may ask.
func (x *step) authorsCount() bool {
	reads := func(e *workflows.Expr) bool {
		return e != nil && e.Program != nil && slices.ContainsFunc(e.Program.Refs(), func(ref []string) bool {
			return ref[0] == "run" && (len(ref) == 1 || ref[1] == "authors")
		})
	}
	asks := func(w *workflows.Workflow) bool {
		for _, st := range w.Spec.States {
			for _, a := range st.Approvals() {
				if slices.Contains(a.Exclude, "authors") || reads(a.Rule) || reads(a.Auto) || reads(a.Reject) {
					return true
				}
			}
		}
		return false
	}
	return x.s.Parent != nil || asks(x.d.Workflow) || slices.ContainsFunc(x.d.Now.StartedBy(x.d.Workflow), asks) ||
		slices.ContainsFunc(x.environmentRules(Enters(x.d.Workflow, x.d.Now)), func(r envRule) bool { return reads(r.Expression) })
}

// learnLabelCommit keeps the unverified commit of an image apart from the sources,
// which rules read.
func (x *step) learnLabelCommit(t *Task, facts map[string]any, outputs record.Values) {
	commit, _ := facts[events.FactLabelCommit].(string)
	digest := record.Text(outputs["digest"])
	if commit != "" && len(commit) <= maxRef && digest != "" && x.tellsSource(t.Kind) && len(x.s.LabelCommits) < maxBuilt {
		set(&x.s.LabelCommits, digest, commit)
	}
}

// learnSource notes what a build was made from.
func (x *step) learnSource(t *Task, facts map[string]any, outputs record.Values) {
	commit, ok := facts["commit"].(string)
	if !ok || !x.tellsSource(t.Kind) {
		return
	}
	repository := ""
	if d := x.activity(t).With["repository"]; d != nil {
		if v, err := x.data("repository", d, x.memberScope(t)); err == nil {
			repository = record.Text(v)
		}
	}
	s := record.Source{Repository: repository, Commit: commit}
	x.learnAncestry(commit, facts)
	digest := record.Text(outputs["digest"])
	if x.s.Core >= coreOfSources {
		branch, located := facts["branch"].(string)
		if tag, _ := facts["tag"].(string); located && max(len(branch), len(tag)) <= maxRef {
			s.Branch, s.Tag, s.Located = branch, tag, true
		}
		if digest != "" {
			x.builtOf(map[string]record.Source{digest: s})
		}
	}
	if x.s.Source.Commit == "" || SameRepository(x.s.Source.Repository, repository) {
		x.s.Source = s
		return
	}
	if x.s.Core < coreOfSources && digest != "" && len(x.s.Built) < maxBuiltBefore { // a run that builds several repositories
		set(&x.s.Built, digest, s)
	}
}

const (
	maxBuilt       = 200 // artifacts that a run knows the sources of
	maxBuiltBefore = 50  // before version 7, beside those of the repository that it built first
	maxRef         = 250 // bytes of the name of a branch or tag
)

// builtOf notes what artifacts were built from.
func (x *step) builtOf(artifacts map[string]record.Source) {
	for _, digest := range sortedKeys(artifacts) {
		if _, again := x.s.Built[digest]; again || len(x.s.Built) < maxBuilt {
			set(&x.s.Built, digest, artifacts[digest])
		}
	}
}

// sourceOf is what an artifact was built from, as far as the run knows. One that
// no build of its has made is taken for a product of the first build. No rule
// trusts that, so it is not located.
func (x *step) sourceOf(artifact string) record.Source {
	if s := x.builtFrom(artifact); s.Commit != "" {
		return s
	}
	if s, read := x.sourceOfRead(artifact); read {
		return s
	}
	s := x.s.Source
	s.Branch, s.Tag, s.Located = "", "", false
	return s
}

// SameRepository reports whether two addresses name the same repository: one
// may have a / or .git at its end, be written with file:// or reached in
// another way.
func SameRepository(a, b string) bool { return a == b || plainRepository(a) == plainRepository(b) }

// SameArtifact reports whether two names are of the same artifact: an image is
// the same in every registry.
func SameArtifact(a, b string) bool { return events.ArtifactDigest(a) == events.ArtifactDigest(b) }

// plainRepository is host/path for an address on another host, else a path.
func plainRepository(s string) string {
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

// learn takes facts that only a worker can find out: who wrote the change. Of
// a run that builds several things the authors of all count.
func (x *step) learn(t *Task, facts map[string]any) {
	x.attest(facts)
	if s, ok := facts["subject"].(string); ok && x.s.Subject == "" {
		x.s.Subject = s
	}
	reason, _ := facts["authorsReason"].(string)
	if r := []rune(reason); len(r) > maxReason {
		reason = string(r[:maxReason-1]) + "…"
	}
	list, ok := facts["authors"].([]any)
	if one, is := facts["authors"].(string); is && one != "" {
		list, ok = []any{one}, true
	}
	if !ok {
		if reason != "" {
			set(&x.s.Unsaid, t.Path, reason)
		}
		return
	}
	delete(x.s.Unsaid, t.Path)
	var names []string
	for _, e := range list {
		email, _ := e.(string)
		names = append(names, cmp.Or(x.d.Now.UserByIdentity("git:"+email), "git:"+email))
	}
	x.addAuthors(names, reason)
}

// maxReason is how much is kept of what a worker says of authors.
const maxReason = 300

// addAuthors adds people to those who wrote the change; of says why they are.
func (x *step) addAuthors(names []string, of string) {
	authors := slices.Clone(x.s.Authors)
	for _, who := range names {
		if !slices.Contains(authors, who) {
			authors = append(authors, who)
		}
	}
	x.know(names...)
	if x.s.AuthorsSet && len(authors) == len(x.s.Authors) {
		return
	}
	x.s.Authors, x.s.AuthorsSet, x.s.AuthorsOf = authors, true, cmp.Or(of, x.s.AuthorsOf)
	x.emit(events.RunAuthors, events.Happening{Authors: authors, Reason: of})
}

// nameAuthors lets a person say who wrote the change, where no build can find
// that out or where all of the history counts. Whoever says so counts as an
// author too: somebody else still has to approve.
func (x *step) nameAuthors(a *Approval, d *events.Decide) {
	code, reason := events.CodeDenied, ""
	named := make([]string, len(d.Authors))
	for i, who := range d.Authors {
		named[i] = x.d.Now.Person(who)
	}
	unknown := slices.DeleteFunc(slices.Clone(named), func(who string) bool { return strings.HasPrefix(who, "git:") || x.knownPeople()[who] })
	switch {
	case !x.may(workflows.ActRunAuthors):
		reason = x.denied("name the authors of a change in " + x.s.Workflow)
	case x.authorsKnown() && x.s.AuthorsOf == "":
		code, reason = events.CodeConflict, "the authors of this change are already known: "+joinWords(x.authors())
	case len(d.Authors) == 0:
		code, reason = events.CodeInvalid, "list all authors of the change"
	case len(unknown) > 0:
		code, reason = events.CodeNotFound, fmt.Sprintf("user %q is not in any Roles definition; use git:<email> for someone without an account", unknown[0])
	}
	if reason != "" {
		x.refuse(events.ApprovalRefused, code, reason)
		return
	}
	x.s.Authors, x.s.AuthorsSet, x.s.Unsaid = nil, false, nil
	x.addAuthors(append(named, x.in.By), "according to "+x.in.By)
	x.emit(events.ApprovalDecided, events.Happening{State: a.State, Visit: a.Visit, By: x.in.By, Roles: x.roles(), Decision: d.Decision, Comment: d.Comment,
		Missing: x.missing(a), Environments: a.Envs, Authors: x.s.Authors})
}

// authors are those who wrote the change, by the names that are known now.
func (x *step) authors() []string {
	names := make([]string, len(x.s.Authors))
	for i, a := range x.s.Authors {
		names[i] = x.eyes(cmp.Or(x.d.Now.UserByIdentity(a), a))
	}
	return names
}

// authorsKnown reports whether everybody who wrote the change is known.
func (x *step) authorsKnown() bool { return x.s.AuthorsSet && len(x.s.Unsaid) == 0 }

// whyNoAuthors says why it is not known who wrote the change.
func (x *step) whyNoAuthors() string {
	for _, path := range sortedKeys(x.s.Unsaid) {
		return fmt.Sprintf("the authors of this change are unknown (%s: %s)", path, x.s.Unsaid[path])
	}
	return "the authors of this change are not known yet"
}
