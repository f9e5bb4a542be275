package run

import (
	"cmp"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// An author whom Roles does not list could be any of the approvers. Such an author
// blocks approvals that exclude authors until a user identifies the author. The user who
// does so could be that author, and so counts as one until another user confirms.

// coreVersionIdentifiedAuthors is the first core version whose runs resolve private commit
// addresses and wait for unidentified authors.
const coreVersionIdentifiedAuthors = 18

// isIdentity reports whether an entry of State.Authors is an address or an account
// rather than a user name.
func isIdentity(author string) bool { return strings.Contains(author, ":") }

// userByAuthor returns the user whom Roles lists with an address or an account, or "".
func (x *step) userByAuthor(author string) string {
	if x.s.Core < coreVersionIdentifiedAuthors {
		return x.d.Now.UserByIdentity(author)
	}
	return x.d.Now.UserByAuthor(author)
}

// reportedAuthor returns the entry of State.Authors for a commit address.
func (x *step) reportedAuthor(email string) string {
	author := "git:" + email
	if user := x.userByAuthor(author); user != "" || x.s.Opener == nil {
		return cmp.Or(user, author)
	}
	if o := x.s.Opener; workflows.AuthorIdentity(author) == o.ID || workflows.Identity(author) == workflows.LoginAddress(o.ID, o.Login) {
		return x.openerName()
	}
	return author
}

// openerName returns the entry of State.Authors for the account that opened the pull
// request.
func (x *step) openerName() string { return cmp.Or(x.userByAuthor(x.s.Opener.ID), x.s.Opener.ID) }

// addOpener makes the account that opened the pull request an author. The other authors
// remain unknown until a build reports them.
func (x *step) addOpener(opener *record.Account) {
	if opener != nil {
		x.s.Opener = opener
		x.s.Authors = []string{x.openerName()}
		x.recordIdentities(x.s.Authors...)
	}
}

// CurrentNames returns the users that a recorded person is now. There is more than one
// only if Roles has divided the person's identities among several users.
func CurrentNames(cat *workflows.Catalog, p record.Person) []string {
	names := []string{cat.Person(p.Name)}
	for _, id := range p.Identities {
		if name := cat.UserByIdentity(id); name != "" && !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// resolveAuthor returns the current names that an entry of State.Authors stands for.
func (x *step) resolveAuthor(author string) []string {
	if user := x.userByAuthor(author); user != "" || len(x.s.Identified) == 0 {
		return []string{cmp.Or(user, author)}
	}
	id, names := x.s.Identified[workflows.AuthorIdentity(author)], []string{author}
	if id.As == events.AuthorUser {
		names = CurrentNames(x.d.Now, id.User)
	}
	if id.As != "" && id.ConfirmedBy == "" {
		names = append(names, CurrentNames(x.d.Now, id.By)...)
	}
	return names
}

// NamedAuthors returns the authors for display and reports: an author who was identified
// as a user has that user's name.
func (s *State) NamedAuthors() []string {
	if len(s.Identified) == 0 {
		return s.Authors
	}
	var names []string
	for _, author := range s.Authors {
		if name := cmp.Or(s.Identified[workflows.AuthorIdentity(author)].User.Name, author); !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// unidentifiedAuthors returns the authors that nobody has identified.
func (x *step) unidentifiedAuthors() (authors []string) {
	if x.s.Core < coreVersionIdentifiedAuthors {
		return nil
	}
	for _, author := range x.s.Authors {
		if !isIdentity(author) || x.userByAuthor(author) != "" || len(x.d.Now.IdentitiesOf(author)) > 0 { // a scenario's user can be named like an address
			continue
		}
		if id := workflows.AuthorIdentity(author); x.s.Identified[id].As == "" && !slices.Contains(x.s.Declared, id) {
			authors = append(authors, author)
		}
	}
	return authors
}

// markDeclared records that a user has accounted for authors, in this run only.
func (x *step) markDeclared(authors []string) {
	for _, author := range authors {
		if id := workflows.AuthorIdentity(author); x.s.Core >= coreVersionIdentifiedAuthors && isIdentity(id) && !slices.Contains(x.s.Declared, id) {
			x.s.Declared = append(slices.Clip(x.s.Declared), id)
		}
	}
}

// readsAuthors reports whether an expression reads run.authors.
func readsAuthors(e *workflows.Expr) bool {
	return e != nil && e.Program != nil && slices.ContainsFunc(e.Program.Refs(), func(ref []string) bool {
		return ref[0] == "run" && (len(ref) == 1 || ref[1] == "authors")
	})
}

// blockingAuthors returns the unidentified authors, if an approval depends on them.
func (x *step) blockingAuthors(a *Approval) []string {
	if authors := x.unidentifiedAuthors(); len(authors) > 0 && x.dependsOnAuthors(a) {
		return authors
	}
	return nil
}

// dependsOnAuthors reports whether an approval excludes authors or has a rule that
// compares them with its approvers.
func (x *step) dependsOnAuthors(a *Approval) bool {
	spec := x.approvalSpec(a)
	return spec != nil && (slices.Contains(spec.Exclude, "authors") || readsAuthors(spec.Rule)) ||
		slices.ContainsFunc(x.environmentRules(a.Envs), func(r envRule) bool { return r.readsVotes() && readsAuthors(r.Expression) })
}

// maxListedAuthors is how many unidentified authors a message names.
const maxListedAuthors = 5

// unidentifiedReason explains that authors are not identified.
func (x *step) unidentifiedReason(authors []string) string {
	names := slices.Clone(authors)
	if o := x.s.Opener; o != nil && slices.Contains(names, o.ID) {
		names[slices.Index(names, o.ID)] += parenthesize("opened the pull request" + prefixIfSet(" as ", o.Login))
	}
	if len(names) == 1 {
		return "the author " + names[0] + " is not identified"
	}
	return "the authors " + render.And(render.Limit(names, maxListedAuthors)) + " are not identified"
}

// unknownAuthorsText explains why an approval cannot tell its approvers from the authors.
func (x *step) unknownAuthorsText(a *Approval) string {
	if authors := x.blockingAuthors(a); len(authors) > 0 && x.authorsKnown() {
		return x.unidentifiedReason(authors)
	}
	return cmp.Or(x.regressionReason(a), x.unknownAuthorsReason())
}

// plainIdentity matches identities that are safe to paste into a shell without quotes.
var plainIdentity = regexp.MustCompile(`^[A-Za-z0-9:@+._/-]+$`)

// explainAuthors adds to a wait reason what to do about unidentified authors, and about
// identifications that keep a user from approving.
func (x *step) explainAuthors(a *Approval, r *events.WaitReason) {
	if x.s.AuthorsSet && x.needsSkippedHistory() && x.dependsOnAuthors(a) {
		r.Notes = append(r.Notes, render.Capitalize(x.unknownAuthorsReason()))
	}
	for _, author := range x.s.Authors {
		if id := x.s.Identified[workflows.AuthorIdentity(author)]; id.As != "" && id.ConfirmedBy == "" && x.userByAuthor(author) == "" {
			r.Notes = append(r.Notes, fmt.Sprintf("%s identified %s as %s, and counts as an author until another user confirms that with penstock identify",
				id.By.Name, author, cmp.Or(id.User.Name, id.As)))
		}
	}
	if reason := x.regressionReason(a); reason != "" {
		r.Notes = append(r.Notes, "No approval counts because "+reason+". Start a new run, or name the authors of the additional commits")
		r.Next = []string{fmt.Sprintf("penstock authors %s USER… (adds authors; requires run.authors)", x.s.ID), "penstock cancel " + x.s.ID}
		return
	}
	authors := x.blockingAuthors(a)
	if len(authors) == 0 || !x.authorsKnown() {
		return
	}
	r.Notes = append(r.Notes, "No approval counts while "+x.unidentifiedReason(authors)+". Identify each author, or list it under a user's identities in Roles")
	r.Next = nil
	for _, author := range authors[:min(len(authors), maxListedAuthors)] {
		if !plainIdentity.MatchString(author) { // commit addresses come from anyone
			author = "'" + strings.ReplaceAll(author, "'", `'\''`) + "'"
		}
		r.Next = append(r.Next, "penstock identify "+author+" --as USER (or --external or --bot; for all runs; requires run.authors)")
	}
	r.Next = append(r.Next, fmt.Sprintf("penstock authors %s USER… (names the authors for this run only; requires run.authors)", x.s.ID))
}

// AuthorsToLookUp returns the canonical addresses and accounts of the authors that a run
// has, or that an input gives it. prev is nil for a new run.
func AuthorsToLookUp(prev *State, in record.Input) []string {
	var authors []string
	if prev != nil {
		if prev.Core < coreVersionIdentifiedAuthors {
			return nil
		}
		authors = slices.Clone(prev.Authors)
	}
	for _, m := range in.Merges {
		authors = append(authors, m.Opener)
	}
	switch {
	case in.Attempt != nil && in.Attempt.Result != nil:
		emails, _ := reportedEmails(in.Attempt.Result.Facts)
		for _, email := range emails {
			authors = append(authors, "git:"+email)
		}
	case in.Child != nil:
		authors = append(authors, in.Child.Authors...)
	case in.Start == nil:
	case in.Start.Parent != nil:
		authors = append(authors, in.Start.Parent.Authors...)
	case in.Start.Opener != nil:
		authors = append(authors, in.Start.Opener.ID)
	case in.Start.Redeploy != nil:
		var from struct{ Authors []string }
		_ = json.Unmarshal(in.Start.Inherited, &from) // the step reports an invalid state
		authors = append(authors, from.Authors...)
	}
	authors = slices.DeleteFunc(authors, func(author string) bool { return !isIdentity(author) })
	for i, author := range authors {
		authors[i] = workflows.AuthorIdentity(author)
	}
	slices.Sort(authors)
	return slices.Compact(authors)
}

// storeIdentifications stores the input's identifications that concern the run's authors
// and are newer than those that it has. It reports whether there were any.
func (x *step) storeIdentifications() (changed bool) {
	if len(x.in.Identified) == 0 {
		return false
	}
	authors := AuthorsToLookUp(x.s, x.in)
	for _, id := range x.in.Identified {
		if id.V > x.s.Identified[id.Author].V && slices.Contains(authors, id.Author) {
			setEntry(&x.s.Identified, id.Author, id)
			changed = true
		}
	}
	return changed
}

// handleIdentification processes the news that an author was identified.
func (x *step) handleIdentification() {
	if x.s.Done() || !x.storeIdentifications() {
		x.replyWithoutRecord(events.StatusAlready, "", "")
		return
	}
	id := x.in.Identified[0]
	x.emit(events.RunAuthors, events.Happening{Authors: x.currentAuthorNames(),
		Reason: fmt.Sprintf("%s identified %s as %s", cmp.Or(id.ConfirmedBy, id.By.Name), id.Author, cmp.Or(id.User.Name, id.As))})
}
