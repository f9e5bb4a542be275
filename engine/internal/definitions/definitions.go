// Package definitions keeps what is in force and what ever was: documents by
// the digest of their source, catalogs by the digest of their list, and which
// catalog is current. A run keeps the catalog that it was started with; old
// documents are therefore never deleted here. The list of an old catalog is kept
// as what differs from another one (pack.go).
//
// A document is compiled once, and shared by all catalogs that hold it. One that
// is in force stays there whatever later checks find wrong with it.
//
// Applying files lays them over what stands (apply.go). A bad document never
// replaces or stops a good one: it is told, and what stood before stays. Every
// document knows its source; a source that is watched holds what came from it,
// and only a source itself takes away what came from it.
package definitions

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// keepCompiled is how many bytes the catalogs that are not in force may take in
// memory, besides what they share with the one in force.
const keepCompiled = 64 << 20

const (
	currentKey = "current"
	// installationKey holds what tells this installation from others.
	installationKey = "installation"
	originsKey      = "origins" // where the current documents came from; a catalog's list tells where they came from first
)

// Store is the definitions of an installation.
type Store struct {
	kv  jetstream.KeyValue
	log *slog.Logger

	apply    sync.Mutex // one Apply or Refresh at a time; it guards what follows, up to before
	revision uint64     // of what is current in the bucket
	before   func(c *workflows.Catalog, owner string)
	inForce  atomic.Pointer[inForce]

	installation string

	cache parse.Cache
	mu    sync.Mutex
	old   []*pinned // catalogs that runs were started with, the one used last at the end; guarded by mu
}

// inForce is what counts at a moment. It never changes: another one takes its place.
type inForce struct {
	set   *parse.Set
	docs  []parse.Document // with those that this version cannot read
	owner ownership
	held  map[string]bool // sources that hold what came from them
}

func (n *inForce) catalog() *workflows.Catalog { return n.set.Catalog() }

// now gives what is in force.
func (s *Store) now() *inForce { return s.inForce.Load() }

// set puts something else in force. The caller holds apply.
func (s *Store) set(change func(*inForce)) {
	next := *s.now()
	change(&next)
	s.inForce.Store(&next)
}

// pinned is a catalog that is not in force.
type pinned struct {
	digest  string
	catalog *workflows.Catalog
	set     *parse.Set
}

// entry is a document in a catalog's list.
type entry struct {
	Kind   string           `json:"kind"`
	Name   string           `json:"name"`
	Digest string           `json:"digest"`
	Origin workflows.Origin `json:"origin"`
}

// Open reads what is current. Where this version of Penstock refuses a document
// that an older one took, the others are in force; what is current stays as it
// is, so that the older version still finds it. A new installation gets an owner
// where it is to be owned.
func Open(ctx context.Context, kv jetstream.KeyValue, log *slog.Logger, owned bool) (*Store, error) {
	s := &Store{kv: kv, log: log}
	if err := s.identify(ctx); err != nil {
		return nil, err
	}
	empty, _ := parse.Files(nil)
	s.inForce.Store(&inForce{set: empty, docs: empty.Documents})
	if _, err := s.refresh(ctx); err != nil {
		return nil, err
	}
	if s.revision > 0 {
		return s, nil
	}
	var err error
	if owned && s.now().owner.revision == 0 {
		err = s.putOwner(ctx, ownership{Source: ByHand})
	}
	if err == nil {
		err = s.put(ctx, empty.Documents, empty.Catalog().Digest)
	}
	if errors.Is(err, errChanged) { // another engine was faster
		_, err = s.refresh(ctx)
	}
	return s, err
}

// identify reads what identifies the installation, which the first engine chooses.
func (s *Store) identify(ctx context.Context) error {
	_, err := s.kv.Create(ctx, installationKey, []byte(strings.ToLower(rand.Text())))
	if err != nil && !errors.Is(err, jetstream.ErrKeyExists) {
		return fmt.Errorf("identify the installation: %w", err)
	}
	e, err := s.kv.Get(ctx, installationKey)
	if err != nil {
		return fmt.Errorf("identify the installation: %w", err)
	}
	s.installation = string(e.Value())
	return nil
}

// Installation identifies the installation: it stands beside the definitions,
// and comes with them into a backup.
func (s *Store) Installation() string { return s.installation }

// Before has f called at once, and then before other definitions are in force or
// the installation has another owner.
func (s *Store) Before(f func(c *workflows.Catalog, owner string)) {
	s.apply.Lock()
	defer s.apply.Unlock()
	s.before = f
	f(s.Current(), s.Owner())
}

func (s *Store) announce(c *workflows.Catalog, owner string) {
	if s.before != nil {
		s.before(c, owner)
	}
}

// Refresh takes over what another engine has put in force; changed says that
// it, or the owner of the installation, was something else.
func (s *Store) Refresh(ctx context.Context) (changed bool, err error) {
	s.apply.Lock()
	defer s.apply.Unlock()
	return s.refresh(ctx)
}

// refresh reads the owner last, because Open stores it first: an installation
// that has just been made must not look like one without an owner.
func (s *Store) refresh(ctx context.Context) (changed bool, err error) {
	changed, err = s.refreshCurrent(ctx)
	other, unread := s.refreshOwner(ctx)
	return changed || other, cmp.Or(err, unread)
}

func (s *Store) refreshCurrent(ctx context.Context) (changed bool, err error) {
	e, err := s.kv.Get(ctx, currentKey)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return false, nil
	}
	if err != nil {
		return false, fmt.Errorf("read the current definitions: %w", err)
	}
	if e.Revision() == s.revision {
		return false, nil
	}
	docs, err := s.load(ctx, string(e.Value()))
	if err != nil {
		return false, err
	}
	if err := s.overlayOrigins(ctx, docs); err != nil {
		return false, err
	}
	set, err := s.compile(docs)
	if err != nil {
		return false, fmt.Errorf("definitions %s: %w", e.Value(), err)
	}
	now := set.Catalog()
	if now.Digest != string(e.Value()) {
		s.log.Error("some definitions are no longer in force because this version refuses them", "stored", string(e.Value()), "inForce", now.Digest)
		if err := s.store(ctx, set.Documents, now.Digest); err != nil { // runs that start now find theirs later
			return false, err
		}
	}
	s.revision = e.Revision()
	return s.replace(set, docs), nil
}

// Follow takes over what other engines put in force, until ctx ends, and calls
// changed after each change.
func (s *Store) Follow(ctx context.Context, changed func(context.Context)) {
	for again := true; again; again = repeat.Pause(ctx, time.Second) {
		s.follow(ctx, changed)
	}
}

// followEvery is how often it is looked whether a change was not heard.
const followEvery = 10 * time.Second

func (s *Store) follow(ctx context.Context, changed func(context.Context)) {
	w, err := s.kv.Watch(ctx, currentKey, jetstream.UpdatesOnly())
	if err != nil {
		if !errors.Is(err, context.Canceled) { // else the engine stops
			s.log.Warn("cannot watch other engines for changes of definitions; retrying", "error", err)
		}
		return
	}
	defer w.Stop() // its consumer ends by itself when this fails
	tick := time.NewTicker(followEvery)
	defer tick.Stop()
	for {
		select {
		case _, open := <-w.Updates():
			if !open {
				return
			}
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		switch other, err := s.Refresh(ctx); {
		case err != nil && ctx.Err() == nil:
			s.log.Error("cannot load the definitions from another engine yet; the previous ones stay in force", "error", err)
		case other:
			changed(ctx)
		}
	}
}

// compile loads stored documents. They were good when they were stored, so they
// count whatever this version finds wrong with them; one that cannot be read at
// all is left out. One that is not what was stored is an error.
func (s *Store) compile(docs []parse.Document) (*parse.Set, error) {
	set, problems := s.cache.Load(docs, docs)
	for _, p := range problems {
		if !p.Warning {
			s.log.Error("a stored definition is no longer valid", "problem", p.Error())
		}
	}
	for _, d := range set.Documents {
		same := func(o parse.Document) bool { return o.Kind == d.Kind && o.Name == d.Name && o.Digest == d.Digest }
		if !slices.ContainsFunc(docs, same) {
			return nil, fmt.Errorf("what is stored as %s/%s is not what was: its digest is %s", d.Kind, d.Name, d.Digest)
		}
	}
	return set, nil
}

// replace puts a set in force, and the documents that it is of; changed says that
// its catalog is another one. The caller holds apply.
func (s *Store) replace(set *parse.Set, docs []parse.Document) (changed bool) {
	before := s.now()
	s.announce(set.Catalog(), before.owner.Source)
	s.set(func(n *inForce) { n.set, n.docs = set, docs })
	if changed = set.Catalog().Digest != before.catalog().Digest; changed {
		s.remember(&pinned{before.catalog().Digest, before.catalog(), before.set})
	}
	return changed
}

// Current gives the definitions in force.
func (s *Store) Current() *workflows.Catalog { return s.now().catalog() }

// ByDigest gives a catalog that is or was in force.
func (s *Store) ByDigest(digest string) (*workflows.Catalog, error) {
	if cat := s.compiled(digest); cat != nil {
		return cat, nil
	}
	docs, err := s.load(context.Background(), digest)
	if err != nil {
		return nil, err
	}
	set, err := s.compile(docs)
	if err != nil {
		return nil, fmt.Errorf("definitions %s: %w", digest, err)
	}
	cat := set.Catalog()
	if cat.Digest != digest { // some are refused now; the others are what they were
		c := *cat
		c.Digest = digest
		cat = &c
	}
	s.remember(&pinned{digest, cat, set})
	return cat, nil
}

// compiled gives a catalog that is in memory.
func (s *Store) compiled(digest string) *workflows.Catalog {
	if now := s.Current(); now.Digest == digest {
		return now
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for i, p := range s.old {
		if p.digest == digest {
			s.old = append(slices.Delete(s.old, i, i+1), p)
			return p.catalog
		}
	}
	return nil
}

// remember keeps a catalog, and forgets those that were not used for the longest
// time where all take too much memory.
func (s *Store) remember(p *pinned) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.old = append(slices.DeleteFunc(s.old, func(o *pinned) bool { return o.digest == p.digest }), p)
	left, counted := keepCompiled, map[any]bool{}
	s.now().set.Sizes(counted)
	for i := len(s.old) - 1; i >= 0; i-- {
		if left -= s.old[i].set.Sizes(counted); left < 0 && i < len(s.old)-1 {
			s.old = slices.Delete(s.old, 0, i+1)
			return
		}
	}
}

// keyOf makes a key-value key of a digest: "sha256:ab…" → "doc.ab…".
func keyOf(kind, digest string) string { return kind + "." + strings.TrimPrefix(digest, "sha256:") }

// Beside stores a workflow that is not put in force, with the environments,
// roles and task kinds in force, and gives the digest by which a run can start with it.
func (s *Store) Beside(ctx context.Context, name string, workflow []byte) (digest string, err error) {
	docs := slices.DeleteFunc(slices.Clone(s.now().docs), func(d parse.Document) bool {
		return !slices.Contains([]string{workflows.KindEnvironment, workflows.KindTaskKind, workflows.KindRoles}, d.Kind)
	})
	set, problems := parse.Over(docs, []parse.File{{Name: name, Content: workflow}})
	cat := set.Catalog()
	if cat.Workflows[name] == nil {
		return "", fmt.Errorf("workflow %s: %s", name, parse.Text(problems))
	}
	if err := s.store(ctx, set.Documents, cat.Digest); err != nil {
		return "", err
	}
	return cat.Digest, nil
}

// load reads the documents of a catalog.
func (s *Store) load(ctx context.Context, digest string) ([]parse.Document, error) {
	list, err := s.list(ctx, digest)
	if err != nil {
		return nil, fmt.Errorf("definitions %s: %w", digest, err)
	}
	return s.documents(ctx, list)
}

// documents reads the documents of a list.
func (s *Store) documents(ctx context.Context, list []entry) ([]parse.Document, error) {
	docs := make([]parse.Document, len(list))
	for i, it := range list {
		d, err := s.kv.Get(ctx, keyOf("doc", it.Digest))
		if err != nil {
			return nil, fmt.Errorf("definition %s/%s %s: %w", it.Kind, it.Name, it.Digest, err)
		}
		docs[i] = parse.Document{Kind: it.Kind, Name: it.Name, Digest: it.Digest, Source: d.Value(), Origin: it.Origin}
	}
	return docs, nil
}

// put stores documents and the list of them, and makes it current.
func (s *Store) put(ctx context.Context, docs []parse.Document, digest string) error {
	if err := s.store(ctx, docs, digest); err != nil {
		return err
	}
	if err := s.putOrigins(ctx, docs); err != nil {
		return err
	}
	revision, err := s.kv.Update(ctx, currentKey, []byte(digest), s.revision)
	if errors.Is(err, jetstream.ErrKeyRevisionMismatch) {
		return errChanged
	}
	if err != nil {
		return fmt.Errorf("put the definitions in force: %w", err)
	}
	s.revision = revision
	return nil
}

// errChanged says that another engine has put something in force meanwhile.
var errChanged = errors.New("the definitions in force have changed")

// store stores documents and the list of them. The order keeps a crash from
// leaving a list whose documents are not there.
func (s *Store) store(ctx context.Context, docs []parse.Document, digest string) error {
	there := indexOf(s.now().docs) // all of them are stored
	for _, d := range docs {
		if old := there[keyFor(d)]; old != nil && old.Digest == d.Digest {
			continue
		}
		if _, err := s.kv.Create(ctx, keyOf("doc", d.Digest), d.Source); err != nil && !errors.Is(err, jetstream.ErrKeyExists) {
			return fmt.Errorf("store %s %s: %w", d.Kind, d.Name, err)
		}
	}
	p, err := json.Marshal(entries(docs))
	if err != nil {
		return err
	}
	if _, err := s.kv.Create(ctx, keyOf("catalog", digest), p); err != nil && !errors.Is(err, jetstream.ErrKeyExists) {
		return fmt.Errorf("store the list of definitions: %w", err)
	}
	return nil
}

func entries(docs []parse.Document) []entry {
	list := make([]entry, len(docs))
	for i, d := range docs {
		list[i] = entry{d.Kind, d.Name, d.Digest, d.Origin}
	}
	return list
}

// putOrigins stores where documents came from. They may be those of a catalog
// that was in force before, when they came from somewhere else.
func (s *Store) putOrigins(ctx context.Context, docs []parse.Document) error {
	if err := s.save(ctx, originsKey, entries(docs)); err != nil {
		return fmt.Errorf("store where definitions came from: %w", err)
	}
	return nil
}

// save stores a value as JSON.
func (s *Store) save(ctx context.Context, key string, value any) error {
	p, err := json.Marshal(value)
	if err == nil {
		_, err = s.kv.Put(ctx, key, p)
	}
	return err
}

// saved reads such a value and gives its revision. Where nothing is stored, that
// is 0 and the value stays as it is.
func (s *Store) saved(ctx context.Context, key string, value any) (revision uint64, err error) {
	e, err := s.kv.Get(ctx, key)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return e.Revision(), json.Unmarshal(e.Value(), value)
}

// overlayOrigins says of documents where they came from last.
func (s *Store) overlayOrigins(ctx context.Context, docs []parse.Document) error {
	var list []entry
	if _, err := s.saved(ctx, originsKey, &list); err != nil {
		return fmt.Errorf("read where definitions came from: %w", err)
	}
	last := map[key]entry{}
	for _, it := range list {
		last[key{it.Kind, it.Name}] = it
	}
	for i, d := range docs {
		if it, ok := last[keyFor(d)]; ok && it.Digest == d.Digest {
			docs[i].Origin = it.Origin
		}
	}
	return nil
}

// List tells what is in force.
func (s *Store) List() events.Definitions {
	now := s.now()
	out := events.Definitions{Catalog: now.catalog().Digest, Definitions: []events.Definition{}}
	for _, d := range now.docs {
		out.Definitions = append(out.Definitions, view(d, ""))
	}
	return out
}

// Texts gives the documents in force as they were written.
func (s *Store) Texts() (texts [][]byte) {
	for _, d := range s.now().docs {
		texts = append(texts, d.Source)
	}
	return texts
}

func view(d parse.Document, change string) events.Definition {
	return events.Definition{Kind: d.Kind, Name: d.Name, Digest: d.Digest, Change: change, File: d.Origin.Pos.File,
		Source: d.Origin.Source, Commit: d.Origin.Commit, Author: d.Origin.Author}
}

// Memory is what was told of a source, so that a restart does not tell it again.
type Memory struct {
	Told        string `json:"told,omitempty"`        // stands for the problems that were told; empty: it was good
	Commit      string `json:"commit,omitempty"`      // the newest that was read
	Unreachable bool   `json:"unreachable,omitempty"` // it was told that it cannot be read

	Print string `json:"print,omitempty"` // stands for what a folder held when it came into force
	At    int64  `json:"at,omitempty"`    // when that was, in milliseconds
}

func memoryKey(source string) string {
	sum := sha256.Sum256([]byte(source))
	return "source." + hex.EncodeToString(sum[:])
}

// Recall gives what was remembered of a source; the zero value for a new one.
func (s *Store) Recall(ctx context.Context, source string) (m Memory, err error) {
	_, err = s.saved(ctx, memoryKey(source), &m)
	if _, other := errors.AsType[*json.UnmarshalTypeError](err); other { // by another version; it is told again
		return Memory{}, nil
	}
	if err != nil {
		return m, fmt.Errorf("what was told of %s: %w", source, err)
	}
	return m, nil
}

// Remember stores what was told of a source.
func (s *Store) Remember(ctx context.Context, source string, m Memory) error {
	return s.save(ctx, memoryKey(source), m)
}

// Read gives documents as they were written: the one with a digest, or those
// of a catalog behind so many, as long as they have no more than so many bytes
// together, but one at least.
func (s *Store) Read(ctx context.Context, q events.ReadDefinitions, most int) (events.DefinitionPage, error) {
	now := s.now()
	docs, catalog := now.docs, now.catalog().Digest
	if q.Digest != "" {
		return s.readOne(ctx, q.Digest, docs)
	}
	if q.Catalog != "" && q.Catalog != catalog {
		var err error
		if docs, err = s.load(ctx, q.Catalog); err != nil {
			return events.DefinitionPage{}, err
		}
		catalog = q.Catalog
	}
	page := events.DefinitionPage{Catalog: catalog, Documents: []events.DefinitionText{}}
	size := 0
	for i := min(q.After, len(docs)); i < len(docs); i++ {
		if size += len(docs[i].Source); size > most && len(page.Documents) > 0 {
			page.Next = i
			break
		}
		page.Documents = append(page.Documents, textOf(docs[i]))
	}
	return page, nil
}

// readOne reads a document that is or was in force. Where it came from is
// known of those in force.
func (s *Store) readOne(ctx context.Context, digest string, docs []parse.Document) (events.DefinitionPage, error) {
	for _, d := range docs {
		if d.Digest == digest {
			return events.DefinitionPage{Documents: []events.DefinitionText{textOf(d)}}, nil
		}
	}
	e, err := s.kv.Get(ctx, keyOf("doc", digest))
	if err != nil {
		return events.DefinitionPage{}, fmt.Errorf("definition %s: %w", digest, err)
	}
	return events.DefinitionPage{Documents: []events.DefinitionText{{Definition: events.Definition{Digest: digest}, Text: string(e.Value())}}}, nil
}

func textOf(d parse.Document) events.DefinitionText {
	return events.DefinitionText{Definition: view(d, ""), Line: d.Origin.Pos.Line, Text: string(d.Source)}
}

// Since says when a document was stored that has, or had, this digest.
func (s *Store) Since(ctx context.Context, digest string) (time.Time, error) {
	e, err := s.kv.Get(ctx, keyOf("doc", digest))
	if err != nil {
		return time.Time{}, fmt.Errorf("definition %s: %w", digest, err)
	}
	return e.Created(), nil
}

// Listed gives what a catalog had, with where each document had come from.
func (s *Store) Listed(ctx context.Context, catalog string) ([]events.DefinitionText, error) {
	list, err := s.list(ctx, catalog)
	if err != nil {
		return nil, fmt.Errorf("definitions %s: %w", catalog, err)
	}
	out := make([]events.DefinitionText, len(list))
	for i, it := range list {
		out[i] = textOf(parse.Document{Kind: it.Kind, Name: it.Name, Digest: it.Digest, Origin: it.Origin})
	}
	return out, nil
}

// Meaning says what it means that the documents after stand where those before
// stood; both by their kind, name and digest.
func (s *Store) Meaning(ctx context.Context, before, after []events.Definition) ([]events.Meaning, error) {
	was, err := s.Once(ctx, before)
	if err != nil {
		return nil, err
	}
	is, err := s.Once(ctx, after)
	if err != nil {
		return nil, err
	}
	return s.meaning(was, is), nil
}

// Once gives some documents that once were in force, by their kind, name and
// digest, as if there had been no others.
func (s *Store) Once(ctx context.Context, list []events.Definition) (*workflows.Catalog, error) {
	stored := make([]entry, len(list))
	for i, d := range list {
		at := workflows.Pos{File: d.Kind + "/" + d.Name, Line: 1, Column: 1}
		stored[i] = entry{d.Kind, d.Name, d.Digest, workflows.Origin{Digest: d.Digest, Pos: at}}
	}
	docs, err := s.documents(ctx, stored)
	if err != nil {
		return nil, err
	}
	set, _ := parse.LookAt(docs)
	return set.Catalog(), nil
}
