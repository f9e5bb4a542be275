package definitions

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/compare"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// ownerKey holds the installation's owner. It is stored with the definitions, so
// backups include it.
const ownerKey = "owner"

// ownership is the stored owner record.
type ownership struct {
	Source string `json:"source,omitempty"`
	// Folders are the other folders that the installation was created with. They share
	// the owner's access until a permission names them or the owner is set again.
	Folders []string `json:"folders,omitempty"`
	Left    []entry  `json:"left,omitempty"` // Roles documents that were deactivated when an owner was set

	revision uint64 // bucket revision; 0 if nothing is stored
}

// Owner returns the source that may apply any definition, or "" if the
// installation has no owner.
func (s *Store) Owner() string { return s.active().owner.Source }

// CoOwners returns the folders that may apply any definition although they are not the
// owner.
func (s *Store) CoOwners() []string {
	now := s.active()
	return slices.DeleteFunc(slices.Clone(now.owner.Folders), func(folder string) bool { return !now.isCoOwner(folder) })
}

// OwnerFor returns the owner as it applies to a source: the source itself if it shares
// the owner's access.
func (s *Store) OwnerFor(source string) string { return s.active().ownerFor(source) }

func (n *activeState) ownerFor(source string) string {
	if n.isCoOwner(source) {
		return source
	}
	return n.owner.Source
}

// isCoOwner reports whether a source shares the owner's access. Its own Roles cannot
// end that, because they would then stop counting.
func (n *activeState) isCoOwner(source string) bool {
	if !slices.Contains(n.owner.Folders, source) {
		return false
	}
	others := workflows.Catalog{Roles: slices.DeleteFunc(slices.Clone(n.catalog().Roles), func(r *workflows.Roles) bool { return r.Origin.Source == source })}
	return len(others.SourceLines(source)) == 0
}

// SetOwner stores the installation's owner, and the folders that share its access.
// "" means no owner. Other engines see it
// when they refresh. The active definitions do not change. may is called after the
// store has loaded the latest owner and definitions, because another engine may
// have just set both. SetOwner returns the previous owner, or nil if may returns
// false.
func (s *Store) SetOwner(ctx context.Context, source string, folders []string, may func() bool) (before *string, err error) {
	return retryOnConflict(ctx, s, func() (*string, error) {
		if !may() {
			return nil, nil
		}
		was := s.active().owner
		return &was.Source, s.putOwner(ctx, ownership{Source: source, Folders: folders, Left: was.Left})
	})
}

// putOwner stores the owner unless another engine has stored one meanwhile.
func (s *Store) putOwner(ctx context.Context, o ownership) error {
	p, err := json.Marshal(o)
	if err != nil {
		return err
	}
	o.revision, err = s.kv.Update(ctx, ownerKey, p, s.active().owner.revision)
	if errors.Is(err, jetstream.ErrKeyRevisionMismatch) {
		return errChanged
	}
	if err != nil {
		return fmt.Errorf("store the owner of the installation: %w", err)
	}
	s.adoptOwner(o)
	return nil
}

// adoptOwner sets the owner in memory and reports whether it changed.
func (s *Store) adoptOwner(o ownership) (changed bool) {
	if changed = s.Owner() != o.Source || !slices.Equal(s.active().owner.Folders, o.Folders); changed {
		s.announce(s.Current(), o.Source)
	}
	s.set(func(n *activeState) { n.owner = o })
	return changed
}

// refreshOwner loads the installation's owner and reports whether it changed.
func (s *Store) refreshOwner(ctx context.Context) (changed bool, err error) {
	var o ownership
	if o.revision, err = s.loadJSON(ctx, ownerKey, &o); err != nil {
		return false, fmt.Errorf("read the owner of the installation: %w", err)
	}
	return s.adoptOwner(o), nil
}

// Naming is a request to set the owner of an installation.
type Naming struct {
	Source string // "" removes the owner
	// Roles returns the roles of a user who applied a Roles document.
	Roles  func(c *workflows.Catalog, name string) []string
	DryRun bool
}

// Named is the result of NameOwner.
type Named struct {
	*events.Applied          // the effect on the definitions
	Changes         []string // human-readable descriptions of all effects
}

// NameOwner sets the owner and deactivates Roles from other sources. If there was
// no owner, manually applied Roles stay active only if their author has all
// permissions. Removing the owner restores the deactivated Roles, unless another
// document now has the same name.
func (s *Store) NameOwner(ctx context.Context, n Naming) (*Named, error) {
	return retryOnConflict(ctx, s, func() (*Named, error) { return s.nameOwner(ctx, n) })
}

func (s *Store) nameOwner(ctx context.Context, n Naming) (*Named, error) {
	was := s.active()
	read := *was.set
	read.Given = nil
	p := &plan{cache: &s.cache, active: was.docs, before: was.catalog(), read: &read, good: slices.Clone(read.Documents), removed: map[key]bool{}}
	now := ownership{Source: n.Source}
	var docs []parse.Document
	if n.Source == "" {
		left, err := s.documents(ctx, was.owner.Left)
		if err != nil {
			return nil, err
		}
		there := indexOf(was.docs)
		docs = slices.DeleteFunc(left, func(d parse.Document) bool { return there[keyFor(d)] != nil })
		p.good = append(p.good, docs...)
	} else {
		docs = s.unowned(n)
		for _, d := range docs {
			p.removed[keyFor(d)] = true
		}
		now.Left = append(slices.Clone(was.owner.Left), entries(docs)...)
	}
	set, _ := p.resolve(n.Source) // only Roles change, and those changes are never reverted
	after := set.Catalog()
	out := &Named{&events.Applied{Definitions: p.changes(set.Documents), Meaning: s.meaning(p.before, after)}, s.describeOwnerChange(n.Source, docs, p.before, after)}
	out.Changes = append(out.Changes, s.introducedErrors(set.Documents)...)
	if n.DryRun {
		return out, nil
	}
	if err := s.activate(ctx, set); err != nil {
		return nil, err
	}
	return out, s.putOwner(ctx, now)
}

// unowned returns the active Roles that the new owner deactivates. An author is
// authorized only by Roles that stay active, so that a document cannot authorize
// itself.
func (s *Store) unowned(n Naming) []parse.Document {
	c := *s.Current()
	c.Roles = nil
	var left []parse.Document
	for _, d := range s.active().docs {
		switch {
		case d.Kind != workflows.KindRoles:
		case d.Origin.Source == n.Source && !byHand(d), byHand(d) && s.Owner() != "":
			c.Roles = append(c.Roles, rolesOf(s.Current(), d)...)
		default:
			left = append(left, d)
		}
	}
	for again := true; again; {
		again = false
		left = slices.DeleteFunc(left, func(d parse.Document) bool {
			counts := byHand(d) && c.Permits(n.Roles(&c, d.Origin.Author), workflows.ActApply, workflows.DocumentOf(&workflows.Roles{}))
			if counts {
				c.Roles, again = append(c.Roles, rolesOf(s.Current(), d)...), true
			}
			return counts
		})
	}
	return left
}

// byHand reports whether a user applied d, under any source name. A document from
// a folder has no author, and one from a repository also has a commit.
func byHand(d parse.Document) bool {
	return d.Origin.Source == "" || d.Origin.Source == ByHand || strings.HasPrefix(d.Origin.Source, ByHand+":") || d.Origin.Author != "" && d.Origin.Commit == ""
}

// rolesOf returns the Roles that d defines, or nil if this version cannot parse
// it.
func rolesOf(c *workflows.Catalog, d parse.Document) []*workflows.Roles {
	r, _ := definition(c, keyFor(d)).(*workflows.Roles)
	if r == nil {
		return nil
	}
	return []*workflows.Roles{r}
}

// describeOwnerChange describes the effects of changing the owner: who loses or
// regains a role, which permissions narrow or widen, and what sources may no
// longer apply.
func (s *Store) describeOwnerChange(source string, docs []parse.Document, before, after *workflows.Catalog) (lines []string) {
	was, is := before, after
	people, roles, reach := "%s loses the role %s: Roles %s no longer applies", "Roles %s no longer applies", "%s no longer grants %s everywhere"
	if source == "" {
		was, is = after, before
		people, roles, reach = "%s regains the role %s: Roles %s applies again", "Roles %s applies again", "%s grants %s everywhere"
	}
	for _, d := range docs {
		n := len(lines)
		for _, doc := range rolesOf(was, d) {
			for _, role := range slices.Sorted(maps.Keys(doc.Spec.Roles)) {
				for _, user := range doc.Spec.Roles[role].Users {
					if !slices.Contains(is.Holders(role), user) {
						lines = append(lines, fmt.Sprintf(people, user, role, d.Name))
					}
				}
			}
		}
		if len(lines) == n {
			lines = append(lines, fmt.Sprintf(roles, d.Name))
		}
	}
	for _, c := range compare.Catalogs(before, after) {
		if c.Permission {
			lines = append(lines, c.String())
		}
	}
	if (s.Owner() == "") != (source == "") {
		for _, p := range after.WideLines() {
			lines = append(lines, fmt.Sprintf(reach, lineOf(after, p), render.And(p.Beyond())))
		}
	}
	return append(lines, s.describeLostAccess(source, after)...)
}

// describeLostAccess lists the active documents that their watched sources may no
// longer apply under the new owner.
func (s *Store) describeLostAccess(owner string, c *workflows.Catalog) (lines []string) {
	found := map[string][]string{}
	for _, d := range s.active().docs {
		b := applier{source: d.Origin.Source, owner: owner}
		if def := definition(c, keyFor(d)); def != nil && s.active().watched[b.source] && !b.unrestricted() && !b.may(c, workflows.DocumentOf(def)) {
			found[b.source] = append(found[b.source], d.Kind+"/"+d.Name)
		}
	}
	for _, source := range slices.Sorted(maps.Keys(found)) {
		lines = append(lines, fmt.Sprintf("%s can no longer change %s, which stays unchanged; to keep access, add this permission to Roles: {sources: [%s], definitions: [%s]}",
			source, strings.Join(found[source], ", "), quoted(source), quoted(found[source]...)))
	}
	return lines
}

// introducedErrors returns the errors in docs that the active documents do not
// have, such as an approval with too few approvers.
func (s *Store) introducedErrors(docs []parse.Document) (lines []string) {
	_, problems := s.cache.Load(docs, docs)
	_, old := s.cache.Load(s.active().docs, s.active().docs)
	for _, p := range problems {
		if !p.Warning && !containsProblem(old, p) {
			lines = append(lines, p.Error())
		}
	}
	return lines
}

// Wide describes the permissions that are broader than they appear while the
// installation has no owner.
func (s *Store) Wide() (lines []string) {
	now := s.active()
	if now.owner.Source != "" {
		return nil
	}
	for _, p := range now.catalog().WideLines() {
		lines = append(lines, fmt.Sprintf("%s grants %s everywhere, not only for %s, until this installation has an owner",
			lineOf(now.catalog(), p), strings.Join(p.Beyond(), " and "), strings.Join(p.Workflows, ", ")))
	}
	return lines
}
