package workflows

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workflows/internal/paths"
)

// Need is a dependency of one document on another.
type Need struct {
	Kind, Name string
	Path       string // path of the reference
}

// Needs returns the dependencies of a document: the documents that it references,
// and the policies of the environments that it enters, because it would bypass their
// rules without them. Built-in task kinds are not documents.
func Needs(c *Catalog, doc any) []Need {
	n := &needsCollector{catalog: c}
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
		n.addWorkflow(d)
	}
	return n.found
}

type needsCollector struct {
	catalog  *Catalog
	workflow string
	found    []Need
}

func (n *needsCollector) add(kind, name, path string) {
	if name != "" {
		n.found = append(n.found, Need{Kind: kind, Name: name, Path: path})
	}
}

func (n *needsCollector) addWorkflow(w *Workflow) {
	for path, name := range w.deployedReads() {
		n.add(KindEnvironment, n.catalog.Called(name), path)
	}
	for _, s := range w.Ordered() {
		for path, b := range s.Bodies() {
			n.addBody(path, b, s.ForEach)
		}
		path := Join("spec.states", s.Name)
		for at, a := range s.Approvals() {
			for i, name := range a.Environments {
				for inputs := range w.bindings(environmentInput(name)) {
					n.addEnvironment(bindPlace(name, inputs), indexPath(path+"."+at+".environments", i))
				}
			}
			for i, seat := range a.Quorum {
				n.addRole(seat.Role, indexPath(path+"."+at+".quorum", i)+".role")
			}
		}
	}
	for i, f := range w.Spec.Finally {
		n.addBody(indexPath("spec.finally", i), &Body{Activity: f.Activity}, nil)
	}
	for i, rule := range w.Spec.Notify {
		n.add(KindChannel, rule.Channel, indexPath("spec.notify", i)+".channel")
	}
}

func (n *needsCollector) addBody(path string, b *Body, each *ForEach) {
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
	places, _ := n.catalog.bodyEnvironments(b, each)
	for _, place := range places {
		n.addEnvironment(place, at)
	}
}

func (n *needsCollector) addEnvironment(name, path string) {
	if _, in, ok := CutFlagPlace(name); ok {
		name = in
	}
	n.add(KindEnvironment, n.catalog.Called(name), path)
	e := n.catalog.Environments[name]
	if e == nil {
		return
	}
	for _, policy := range sortedKeys(n.catalog.Policies) {
		if n.catalog.Policies[policy].Matches(e, n.workflow) {
			n.add(KindPolicy, policy, path)
		}
	}
}

// addRole adds the Roles documents that define a role.
func (n *needsCollector) addRole(name, path string) {
	for _, doc := range n.catalog.Roles {
		if doc.Spec.Roles[name] != nil {
			n.add(KindRoles, doc.Metadata.Name, path)
		}
	}
}

// Beside returns a digest of everything that checking and compiling doc reads from
// other documents. If the digest is unchanged, so are the results. A check that
// reads anything new must add it here.
func (ck *Checker) Beside(doc any) string {
	b := &dependencyHasher{checker: ck, seen: map[[2]string]bool{}}
	switch d := doc.(type) {
	case *TaskKind:
		return ""
	case *Channel:
		if len(d.Spec.About) == 0 {
			return ""
		}
		return ck.Everything()
	case *Flag:
		for _, name := range sortedKeys(d.Spec.Shares) {
			b.addDocument(KindEnvironment, name)
		}
	case *Environment:
		b.addNeeds(d)
		for _, name := range d.Metadata.Formerly {
			b.addDocument(KindEnvironment, name)
		}
	case *Workflow:
		b.addWorkflow(d)
	case *Scenario:
		b.addScenario(d)
	default: // other document kinds are rare and can depend on any document
		return ck.Everything()
	}
	for _, doc := range ck.catalog.Roles { // hash each Roles document with its position, because error messages cite it
		b.add(KindRoles, doc.Metadata.Name, doc.Origin.Digest+" "+doc.Origin.Pos.String())
	}
	slices.Sort(b.parts)
	return digestOf(b.parts)
}

// Everything returns a digest of all documents in the catalog.
func (ck *Checker) Everything() string { return ck.catalogDigest() }

func (ck *Checker) computeCatalogDigest() string {
	var parts []string
	for _, doc := range allDocuments(ck.catalog) {
		kind, m, origin := Head(doc)
		parts = append(parts, kind+" "+m.Name+" "+origin.Digest)
	}
	return digestOf(parts)
}

func digestOf(parts []string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\n")))
	return hex.EncodeToString(sum[:])
}

// dependencyHasher collects the digests of the documents that a document depends on.
type dependencyHasher struct {
	checker *Checker
	seen    map[[2]string]bool
	parts   []string
}

func (b *dependencyHasher) add(kind, name, digest string) {
	b.parts = append(b.parts, kind+" "+name+" "+digest)
}

// addNeeds adds the transitive dependencies of doc. A missing document is added with
// an empty digest, so that creating it changes the result.
func (b *dependencyHasher) addNeeds(doc any) {
	for _, need := range Needs(b.checker.catalog, doc) {
		b.addDocument(need.Kind, need.Name)
	}
}

func (b *dependencyHasher) addDocument(kind, name string) {
	if b.seen[[2]string{kind, name}] || kind == KindRoles {
		return
	}
	b.seen[[2]string{kind, name}] = true
	doc := b.checker.catalog.findDocument(kind, name)
	if doc == nil {
		b.add(kind, name, "")
		return
	}
	if w, ok := doc.(*Workflow); ok {
		b.addWorkflow(w)
	} else {
		b.addNeeds(doc)
	}
	known, _, origin := Head(doc)
	b.add(kind, name, known+origin.Digest)
}

func (b *dependencyHasher) addWorkflow(w *Workflow) {
	b.addNeeds(w)
	canary := false
	for _, s := range w.Ordered() {
		if s.ForEach != nil { // a forEach can use any environment, so depend on all of them
			for _, name := range sortedKeys(b.checker.catalog.Environments) {
				b.addDocument(KindEnvironment, name)
			}
		}
		canary = canary || s.startsCanary()
	}
	if !canary || TooLarge(w) {
		return
	}
	own := lockOrders{}
	if f := newFlowGraph(b.checker.catalog, w, nil); f.Initial != paths.End {
		own.addWorkflow(f)
	}
	for _, c := range own { // the deadlock check depends on workflows that lock the same environments in the opposite order
		if other, ok := b.checker.allLockOrders().findOpposite(c); ok {
			b.add("claim", c.held+" "+c.requested, other.workflow+" "+other.state+" "+other.holder)
		}
	}
}

func (b *dependencyHasher) addScenario(s *Scenario) {
	b.addNeeds(s)
	for name := range s.Spec.Environments {
		b.addDocument(KindEnvironment, name)
	}
	for _, p := range s.Spec.People {
		b.addDocument(KindEnvironment, p.BreaksGlass)
	}
	for _, n := range s.Spec.Expect.Notified {
		b.addDocument(KindChannel, n.Channel)
	}
	for _, e := range s.Spec.Expect.Effects {
		b.addDocument(KindTaskKind, e.Kind)
	}
}
