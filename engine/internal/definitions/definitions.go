// Package definitions stores the active definitions and all earlier ones:
// documents by the digest of their source, catalogs by the digest of their
// document list, and a pointer to the current catalog. A run keeps the catalog
// that it started with, so old documents are never deleted here. The list of an
// old catalog is stored as a delta against another list (pack.go).
//
// A document is compiled once and shared by all catalogs that contain it. An
// active document stays active even if later checks find errors in it.
//
// Applying files merges them into the active definitions (apply.go). An invalid
// document never replaces or disables a valid one: it is reported, and the
// previous version stays active. Every document records its source. A watched
// source owns its documents, and only a source itself can remove them.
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

// keepCompiled is the memory budget in bytes for inactive catalogs, excluding what
// they share with the active one.
const keepCompiled = 64 << 20

const (
	currentKey = "current"
	// installationKey holds the installation's unique ID.
	installationKey = "installation"
	originsKey      = "origins" // holds the latest origin of each active document; a catalog's list has only the first origin
)

// Store holds the definitions of an installation.
type Store struct {
	kv  jetstream.KeyValue
	log *slog.Logger

	apply    sync.Mutex // serializes Apply and Refresh; guards revision and before
	revision uint64     // revision of currentKey in the bucket
	before   func(c *workflows.Catalog, owner string)
	state    atomic.Pointer[activeState]

	installation string

	cache parse.Cache
	mu    sync.Mutex
	old   []*pinned // catalogs that runs started with, most recently used last; guarded by mu
}

// activeState is an immutable snapshot of the active definitions and their owner.
type activeState struct {
	set     *parse.Set
	docs    []parse.Document // includes documents that this version cannot parse
	owner   ownership
	watched map[string]bool // watched sources, which own their documents
	version string          // changes with the documents and the owner
}

func (n *activeState) catalog() *workflows.Catalog { return n.set.Catalog() }

// active returns the current snapshot.
func (s *Store) active() *activeState { return s.state.Load() }

// set replaces the snapshot with a modified copy. The caller must hold s.apply.
func (s *Store) set(change func(*activeState)) {
	next := *s.active()
	change(&next)
	if next.set != s.active().set || next.owner.revision != s.active().owner.revision || next.version == "" {
		next.version = rand.Text()
	}
	s.state.Store(&next)
}

// pinned is a cached inactive catalog.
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

// Open loads the current definitions. If this version of Penstock rejects a
// document that an older version accepted, the other documents are active and the
// stored catalog is left unchanged, so the older version still finds it. If owned
// is true, a new installation gets an owner.
func Open(ctx context.Context, kv jetstream.KeyValue, log *slog.Logger, owned bool) (*Store, error) {
	s := &Store{kv: kv, log: log}
	if err := s.identify(ctx); err != nil {
		return nil, err
	}
	empty, _ := parse.Files(nil)
	s.state.Store(&activeState{set: empty, docs: empty.Documents})
	if _, err := s.refresh(ctx); err != nil {
		return nil, err
	}
	if s.revision > 0 {
		return s, nil
	}
	var err error
	if owned && s.active().owner.revision == 0 {
		err = s.putOwner(ctx, ownership{Source: ByHand})
	}
	if err == nil {
		err = s.put(ctx, empty.Documents, empty.Catalog().Digest)
	}
	if errors.Is(err, errChanged) { // another engine initialized the store first
		_, err = s.refresh(ctx)
	}
	return s, err
}

// identify loads the installation ID, which the first engine generates.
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

// Installation returns the installation ID. It is stored with the definitions, so
// backups include it.
func (s *Store) Installation() string { return s.installation }

// Before calls f immediately, and again before each change to the active
// definitions or the installation's owner.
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

// Refresh loads changes made by other engines and reports whether the definitions
// or the installation's owner changed.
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
	set, err := s.compile(docs, true)
	if err != nil {
		return false, fmt.Errorf("definitions %s: %w", e.Value(), err)
	}
	now := set.Catalog()
	if now.Digest != string(e.Value()) {
		s.log.Error("some definitions are no longer active because this version of Penstock rejects them", "stored", string(e.Value()), "inForce", now.Digest)
		if err := s.store(ctx, set.Documents, now.Digest); err != nil { // so that runs started now can load their catalog later
			return false, err
		}
	}
	s.revision = e.Revision()
	return s.replace(set, docs), nil
}

// Follow loads changes made by other engines until ctx is done, and calls changed
// after each one.
func (s *Store) Follow(ctx context.Context, changed func(context.Context)) {
	for again := true; again; again = repeat.Pause(ctx, time.Second) {
		s.follow(ctx, changed)
	}
}

// followInterval is how often the store polls for changes that the watch missed.
const followInterval = 10 * time.Second

func (s *Store) follow(ctx context.Context, changed func(context.Context)) {
	w, err := s.kv.Watch(ctx, currentKey, jetstream.UpdatesOnly())
	if err != nil {
		if !errors.Is(err, context.Canceled) { // cancellation means that the engine is stopping
			s.log.Warn("cannot watch for definition changes from other engines; retrying", "error", err)
		}
		return
	}
	defer w.Stop() // if this fails, the consumer expires on its own
	tick := time.NewTicker(followInterval)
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
			s.log.Error("cannot load the definitions from another engine yet; the previous ones stay active", "error", err)
		case other:
			changed(ctx)
		}
	}
}

// compile loads stored documents. They were valid when stored, so they are kept
// even if this version finds errors in them, unless they cannot be parsed at all.
// A digest mismatch is an error.
func (s *Store) compile(docs []parse.Document, active bool) (*parse.Set, error) {
	set, problems := s.cache.Load(docs, docs)
	if active {
		s.logInvalidTargets(problems)
	}
	for _, p := range problems {
		if !p.Warning {
			s.log.Error("a stored definition is no longer valid", "problem", p.Error())
		}
	}
	for _, d := range set.Documents {
		same := func(o parse.Document) bool { return o.Kind == d.Kind && o.Name == d.Name && o.Digest == d.Digest }
		if !slices.ContainsFunc(docs, same) {
			return nil, fmt.Errorf("stored definition %s/%s was modified: its digest is now %s", d.Kind, d.Name, d.Digest)
		}
	}
	return set, nil
}

// replace makes set and its documents active in memory and reports whether the
// catalog changed. The caller must hold s.apply.
func (s *Store) replace(set *parse.Set, docs []parse.Document) (changed bool) {
	before := s.active()
	s.announce(set.Catalog(), before.owner.Source)
	s.set(func(n *activeState) { n.set, n.docs = set, docs })
	if changed = set.Catalog().Digest != before.catalog().Digest; changed {
		s.cacheCatalog(&pinned{before.catalog().Digest, before.catalog(), before.set})
	}
	return changed
}

// Version returns a value that changes whenever the active definitions, their origins
// or the owner do. It differs between engines.
func (s *Store) Version() string { return s.active().version }

// Current returns the active definitions.
func (s *Store) Current() *workflows.Catalog { return s.active().catalog() }

// ByDigest returns the active or earlier catalog with the given digest.
func (s *Store) ByDigest(digest string) (*workflows.Catalog, error) {
	if cat := s.compiled(digest); cat != nil {
		return cat, nil
	}
	docs, err := s.load(context.Background(), digest)
	if err != nil {
		return nil, err
	}
	set, err := s.compile(docs, false)
	if err != nil {
		return nil, fmt.Errorf("definitions %s: %w", digest, err)
	}
	cat := set.Catalog()
	if cat.Digest != digest { // this version rejects some of the documents, so restore the catalog's original digest
		c := *cat
		c.Digest = digest
		cat = &c
	}
	s.cacheCatalog(&pinned{digest, cat, set})
	return cat, nil
}

// compiled returns a catalog if it is in memory, and nil otherwise.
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

// cacheCatalog caches a catalog and evicts the least recently used ones that
// exceed the memory budget.
func (s *Store) cacheCatalog(p *pinned) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.old = append(slices.DeleteFunc(s.old, func(o *pinned) bool { return o.digest == p.digest }), p)
	left, counted := keepCompiled, map[any]bool{}
	s.active().set.Sizes(counted)
	for i := len(s.old) - 1; i >= 0; i-- {
		if left -= s.old[i].set.Sizes(counted); left < 0 && i < len(s.old)-1 {
			s.old = slices.Delete(s.old, 0, i+1)
			return
		}
	}
}

// keyOf makes a key-value key of a digest: "sha256:ab…" → "doc.ab…".
func keyOf(kind, digest string) string { return kind + "." + strings.TrimPrefix(digest, "sha256:") }

// Beside stores a workflow without activating it, in a catalog with the active
// environments, roles and task kinds. It returns the catalog's digest, with which
// a run can start.
func (s *Store) Beside(ctx context.Context, name string, workflow []byte) (digest string, err error) {
	docs := slices.DeleteFunc(slices.Clone(s.active().docs), func(d parse.Document) bool {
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

// put stores documents and their list, and makes that catalog current.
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
		return fmt.Errorf("activate the definitions: %w", err)
	}
	s.revision = revision
	return nil
}

// errChanged means that another engine made a concurrent change.
var errChanged = errors.New("the active definitions have changed")

// store writes documents and then their list, so that a crash cannot leave a list
// with missing documents.
func (s *Store) store(ctx context.Context, docs []parse.Document, digest string) error {
	there := indexOf(s.active().docs) // active documents are already stored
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

// putOrigins stores the origins of documents separately, because the same catalog
// may have been active before with different origins.
func (s *Store) putOrigins(ctx context.Context, docs []parse.Document) error {
	if err := s.saveJSON(ctx, originsKey, entries(docs)); err != nil {
		return fmt.Errorf("store the origins of definitions: %w", err)
	}
	return nil
}

// saveJSON stores a value as JSON.
func (s *Store) saveJSON(ctx context.Context, key string, value any) error {
	p, err := json.Marshal(value)
	if err == nil {
		_, err = s.kv.Put(ctx, key, p)
	}
	return err
}

// loadJSON decodes a stored JSON value and returns its revision. If the key does
// not exist, it returns 0 and leaves value unchanged.
func (s *Store) loadJSON(ctx context.Context, key string, value any) (revision uint64, err error) {
	e, err := s.kv.Get(ctx, key)
	if errors.Is(err, jetstream.ErrKeyNotFound) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	return e.Revision(), json.Unmarshal(e.Value(), value)
}

// overlayOrigins updates docs with their latest origins.
func (s *Store) overlayOrigins(ctx context.Context, docs []parse.Document) error {
	var list []entry
	if _, err := s.loadJSON(ctx, originsKey, &list); err != nil {
		return fmt.Errorf("read the origins of definitions: %w", err)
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

// List returns a summary of the active definitions.
func (s *Store) List() events.Definitions {
	now := s.active()
	out := events.Definitions{Catalog: now.catalog().Digest, Definitions: []events.Definition{}}
	for _, d := range now.docs {
		out.Definitions = append(out.Definitions, view(d, ""))
	}
	return out
}

// Texts returns the source text of the active documents.
func (s *Store) Texts() (texts [][]byte) {
	for _, d := range s.active().docs {
		texts = append(texts, d.Source)
	}
	return texts
}

func view(d parse.Document, change string) events.Definition {
	return events.Definition{Kind: d.Kind, Name: d.Name, Digest: d.Digest, Change: change, File: d.Origin.Pos.File,
		Source: d.Origin.Source, Commit: d.Origin.Commit, Author: d.Origin.Author}
}

// Memory records what was reported about a source, so that a restart does not
// report it again.
type Memory struct {
	Told        string `json:"told,omitempty"`        // digest of the reported problems; empty if there were none
	Commit      string `json:"commit,omitempty"`      // the last commit read
	Unreachable bool   `json:"unreachable,omitempty"` // the source was reported as unreadable

	Print string `json:"print,omitempty"` // fingerprint of a folder's contents when they were applied
	At    int64  `json:"at,omitempty"`    // when they were applied, in Unix milliseconds
}

func memoryKey(source string) string {
	sum := sha256.Sum256([]byte(source))
	return "source." + hex.EncodeToString(sum[:])
}

// Recall returns the stored Memory of a source, or the zero value for a new
// source.
func (s *Store) Recall(ctx context.Context, source string) (m Memory, err error) {
	_, err = s.loadJSON(ctx, memoryKey(source), &m)
	if _, other := errors.AsType[*json.UnmarshalTypeError](err); other { // discard state written by another version, at the cost of reporting problems again
		return Memory{}, nil
	}
	if err != nil {
		return m, fmt.Errorf("read the last reported status of %s: %w", source, err)
	}
	return m, nil
}

// Remember stores the Memory of a source.
func (s *Store) Remember(ctx context.Context, source string, m Memory) error {
	return s.saveJSON(ctx, memoryKey(source), m)
}

// Read returns the source text of the document with q.Digest, or one page of a
// catalog's documents starting at offset q.After. A page holds up to most bytes,
// but always at least one document if any remain.
func (s *Store) Read(ctx context.Context, q events.ReadDefinitions, most int) (events.DefinitionPage, error) {
	now := s.active()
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

// readOne reads an active or earlier document. Only an active document is returned
// with its origin.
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

// Since returns when the document with the given digest was stored.
func (s *Store) Since(ctx context.Context, digest string) (time.Time, error) {
	e, err := s.kv.Get(ctx, keyOf("doc", digest))
	if err != nil {
		return time.Time{}, fmt.Errorf("definition %s: %w", digest, err)
	}
	return e.Created(), nil
}

// Listed returns the documents of a catalog with their origins, but without their
// text.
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

// Meaning describes the effects of replacing the documents before with the
// documents after. Both are identified by kind, name and digest.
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

// Once returns a catalog that contains only the listed documents. They are
// identified by kind, name and digest, and must have been active at some time.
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
