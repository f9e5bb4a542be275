package workflows

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows/internal/paths"
)

// Need is a document that another one cannot do without.
type Need struct {
	Kind, Name string
	Path       string // where it is named
}

// Needs lists the documents that a document cannot do without: those that it
// names, and the policies of the environments that it enters, without which it
// would get in where it must not. Shipped task kinds are not documents.
func Needs(c *Catalog, doc any) []Need {
	n := &needs{c: c}
	switch d := doc.(type) {
	case *Scenario:
		n.add(KindWorkflow, d.Spec.Workflow, "spec.workflow")
	case *Environment:
		if p := d.Spec.Promotes(); p != nil {
			for _, from := range p.Environments {
				n.add(KindEnvironment, c.Called(from), "spec.promotesFrom")
			}
		}
	case *WorkflowTemplate:
		n.add(KindWorkflowTemplate, d.Spec.Extends, "spec.extends")
	case *Workflow:
		n.workflow = d.Metadata.Name
		n.add(KindWorkflowTemplate, d.Spec.Extends, "spec.extends")
		n.of(d)
	}
	return n.found
}

type needs struct {
	c        *Catalog
	workflow string
	found    []Need
}

func (n *needs) add(kind, name, path string) {
	if name != "" {
		n.found = append(n.found, Need{Kind: kind, Name: name, Path: path})
	}
}

func (n *needs) of(w *Workflow) {
	for path, name := range w.deployedReads() {
		n.add(KindEnvironment, n.c.Called(name), path)
	}
	for _, s := range w.Ordered() {
		for path, b := range s.Bodies() {
			n.body(path, b, s.ForEach)
		}
		path := Join("spec.states", s.Name)
		for at, a := range s.Approvals() {
			for i, name := range a.Environments {
				n.environment(name, index(path+"."+at+".environments", i))
			}
			for i, seat := range a.Quorum {
				n.role(seat.Role, index(path+"."+at+".quorum", i)+".role")
			}
		}
	}
	for i, f := range w.Spec.Finally {
		n.body(index("spec.finally", i), &Body{Activity: f.Activity}, nil)
	}
	for i, rule := range w.Spec.Notify {
		n.add(KindChannel, rule.Channel, index("spec.notify", i)+".channel")
	}
}

func (n *needs) body(path string, b *Body, each *ForEach) {
	n.add(KindTaskKind, b.Task, path+".task")
	if b.Undo != nil {
		n.add(KindTaskKind, b.Undo.Task, path+".undo.task")
	}
	if b.Workflow != nil {
		n.add(KindWorkflow, b.Workflow.Name, path+".workflow.name")
	}
	at := path + ".environment"
	if b.Rollout() != nil {
		at = path + "." + b.Kind() + ".environment"
	}
	if b.Release != nil {
		n.add(KindFlag, b.Release.Flag, path+".release.flag")
	}
	places, _ := n.c.environments(b, each)
	for _, place := range places {
		n.environment(place, at)
	}
}

func (n *needs) environment(name, path string) {
	if _, in, ok := CutFlagPlace(name); ok {
		name = in
	}
	n.add(KindEnvironment, n.c.Called(name), path)
	e := n.c.Environments[name]
	if e == nil {
		return
	}
	for _, policy := range names(n.c.Policies) {
		if n.c.Policies[policy].Matches(e, n.workflow) {
			n.add(KindPolicy, policy, path)
		}
	}
}

// role adds the documents that say who holds a role.
func (n *needs) role(name, path string) {
	for _, doc := range n.c.Roles {
		if doc.Spec.Roles[name] != nil {
			n.add(KindRoles, doc.Metadata.Name, path)
		}
	}
}

// Beside stands for all that the checks of a document, and the types of its
// expressions, take from other documents: where it is the same, so is what is
// found. Whoever lets a check look at more has to add it here.
func (ck *Checker) Beside(doc any) string {
	b := &beside{ck: ck, seen: map[[2]string]bool{}}
	switch d := doc.(type) {
	case *TaskKind:
		return ""
	case *Channel:
		if len(d.Spec.About) == 0 {
			return ""
		}
		return ck.Everything()
	case *Flag:
		for _, name := range names(d.Spec.Shares) {
			b.document(KindEnvironment, name)
		}
	case *Environment:
		b.needs(d)
		for _, name := range d.Metadata.Formerly {
			b.document(KindEnvironment, name)
		}
	case *Workflow:
		b.workflow(d)
	case *Scenario:
		b.scenario(d)
	default: // few, and about everything
		return ck.Everything()
	}
	for _, doc := range ck.c.Roles { // with its place: a refusal names the line
		b.add(KindRoles, doc.Metadata.Name, doc.Origin.Digest+" "+doc.Origin.Pos.String())
	}
	slices.Sort(b.parts)
	return digestOf(b.parts)
}

// Everything stands for all documents of the catalog.
func (ck *Checker) Everything() string { return ck.everything() }

func (ck *Checker) digestAll() string {
	var parts []string
	for _, doc := range documents(ck.c) {
		kind, m, origin := Head(doc)
		parts = append(parts, kind+" "+m.Name+" "+origin.Digest)
	}
	return digestOf(parts)
}

func digestOf(parts []string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\n")))
	return hex.EncodeToString(sum[:])
}

// beside collects documents that a document depends on.
type beside struct {
	ck    *Checker
	seen  map[[2]string]bool
	parts []string
}

func (b *beside) add(kind, name, digest string) { b.parts = append(b.parts, kind+" "+name+" "+digest) }

// needs adds what a document names, and what that names. What is not there is
// added without a digest: it may come.
func (b *beside) needs(doc any) {
	for _, need := range Needs(b.ck.c, doc) {
		b.document(need.Kind, need.Name)
	}
}

func (b *beside) document(kind, name string) {
	if b.seen[[2]string{kind, name}] || kind == KindRoles {
		return
	}
	b.seen[[2]string{kind, name}] = true
	doc := b.ck.c.find(kind, name)
	if doc == nil {
		b.add(kind, name, "")
		return
	}
	if w, ok := doc.(*Workflow); ok {
		b.workflow(w)
	} else {
		b.needs(doc)
	}
	known, _, origin := Head(doc)
	b.add(kind, name, known+origin.Digest)
}

func (b *beside) workflow(w *Workflow) {
	b.needs(w)
	canary := false
	for _, s := range w.Ordered() {
		if s.ForEach != nil { // its members may be any environments
			for _, name := range names(b.ck.c.Environments) {
				b.document(KindEnvironment, name)
			}
		}
		canary = canary || s.canary()
	}
	if !canary || TooLarge(w) {
		return
	}
	own := claims{}
	if f := newFlow(b.ck.c, w, nil); f.Initial != paths.End {
		own.add(f)
	}
	for _, c := range own { // another workflow that takes the same environments the other way round
		if other, ok := b.ck.allClaims().opposite(c); ok {
			b.add("claim", c.holds+" "+c.asks, other.workflow+" "+other.state+" "+other.holder)
		}
	}
}

func (b *beside) scenario(s *Scenario) {
	b.needs(s)
	for name := range s.Spec.Environments {
		b.document(KindEnvironment, name)
	}
	for _, p := range s.Spec.People {
		b.document(KindEnvironment, p.BreaksGlass)
	}
	for _, n := range s.Spec.Expect.Notified {
		b.document(KindChannel, n.Channel)
	}
	for _, e := range s.Spec.Expect.Effects {
		b.document(KindTaskKind, e.Kind)
	}
}
