// Package sources applies definitions from folders and Git branches.
//
// A source owns its documents. Those added to it become active, those deleted from
// it are removed, and nothing else can replace or remove them (see package
// definitions). Unreadable input changes nothing: an invalid document leaves its
// previous version active, an unreachable source leaves all of its documents
// active, and each is reported once. An empty source removes nothing.
//
// Several engines may have copies of a folder, but only one at a time watches its
// copy. The copy that an engine finds when it starts watching is applied only if
// it has changed since the active definitions were applied from another copy.
package sources

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"log/slog"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// Options configures the sources of definitions.
type Options struct {
	Places  []string // paths of folders, and addresses of Git repositories
	Poll    time.Duration
	Cache   string // directory for repository clones
	Alone   bool   // no other engine can have copies of the folders
	Service *service.Service
	Store   *definitions.Store
	Log     *slog.Logger
}

// Sources watches the folders and Git branches that an engine reads definitions
// from.
type Sources struct {
	o    Options
	list []*source

	mu     sync.Mutex
	differ []string // folders whose local copies differ from the active definitions
}

// source is a watched folder or branch. Only status is safe for concurrent use.
type source struct {
	name    string
	backend backend
	poke    chan struct{}

	last         snapshot           // the latest snapshot
	stalePrint   string             // fingerprint of a stale copy that is ignored until it changes
	memory       definitions.Memory // what was already reported about this source; persists across restarts
	retryCatalog string             // digest of the catalog when the snapshot last had problems; it is reapplied when the catalog changes
	owner        string             // the installation's owner at the last apply
	log          string             // the error that was logged last

	mu     sync.Mutex
	status events.DefinitionSource
}

// snapshot is the contents of a source at one point in time.
type snapshot struct {
	service.Delivery

	fingerprint string    // folders only: hash of the contents
	changed     time.Time // folders only: when the contents last changed
}

// backend is a folder or a Git branch.
type backend interface {
	// check returns the current contents, or nil if they are unchanged or not yet
	// stable. The first check does not wait for them to be stable.
	check(ctx context.Context, first bool) (*snapshot, error)
	// pollInterval is the time between checks.
	pollInterval() time.Duration
	// isLocal reports whether the source is on this host. Startup waits for a local
	// source and fails if it is unreadable.
	isLocal() bool
}

// New parses the configured sources. It does not read them.
func New(o Options) (*Sources, error) {
	s := &Sources{o: o}
	for _, text := range o.Places {
		src, err := s.newSource(text)
		if err != nil {
			return nil, err
		}
		for _, other := range s.list {
			if other.name == src.name {
				return nil, fmt.Errorf("definitions source %s is listed twice", src.name)
			}
		}
		s.list = append(s.list, src)
	}
	return s, nil
}

func (s *Sources) newSource(text string) (*source, error) {
	src := &source{poke: make(chan struct{}, 1)}
	if strings.HasPrefix(text, prefix) {
		address, err := ParseAddress(text)
		if err != nil {
			return nil, fmt.Errorf("definitions in %w", err)
		}
		src.name, src.backend = address.String(), openRepository(address, s.o.Cache, s.o.Poll)
	} else if strings.Contains(text, "://") {
		return nil, fmt.Errorf("definitions in %w", noAddress(text))
	} else {
		dir, err := filepath.Abs(text)
		if err != nil {
			return nil, fmt.Errorf("definitions in %s: %w", text, err)
		}
		src.name, src.backend = "folder:"+dir, newFolder(text)
	}
	src.status.Source = src.name
	return src, nil
}

// Poke triggers an immediate check of all Git sources and returns their number.
func (s *Sources) Poke() (n int) {
	for _, src := range s.list {
		if src.backend.isLocal() {
			continue
		}
		n++
		select {
		case src.poke <- struct{}{}:
		default: // a check is already pending
		}
	}
	return n
}

// Names returns the names of the sources as they appear in origins.
func (s *Sources) Names() []string {
	names := make([]string, len(s.list))
	for i, src := range s.list {
		names[i] = src.name
	}
	return names
}

// Status returns the status of each source.
func (s *Sources) Status() []events.DefinitionSource {
	var all []events.DefinitionSource
	for _, src := range s.list {
		src.mu.Lock()
		all = append(all, src.status)
		src.mu.Unlock()
	}
	return all
}

// firstFetchTimeout is how long startup waits for a repository that has no active
// definitions yet.
const firstFetchTimeout = 10 * time.Second

// Start checks every source once. An unreadable folder is an error, but an
// unreachable repository is not. Start does not wait for a repository that already
// has active definitions.
func (s *Sources) Start(ctx context.Context) error {
	if err := s.claimOwnership(ctx); err != nil {
		return err
	}
	for _, src := range s.list {
		memory, err := s.o.Store.Recall(ctx, src.name)
		if err != nil {
			return err
		}
		src.memory = memory
		if src.backend.isLocal() {
			if err := s.syncSource(ctx, src, true); err != nil {
				return fmt.Errorf("definitions in %s: %w", strings.TrimPrefix(src.name, "folder:"), err)
			}
			continue
		}
		if !s.hasSome(src.name) {
			first, cancel := context.WithTimeout(ctx, firstFetchTimeout)
			s.syncSource(first, src, true) // syncSource reports its own errors
			cancel()
		}
		src.poke <- struct{}{}
	}
	return ctx.Err()
}

// claimOwnership makes the first source the owner of a new installation, and gives the
// other folders the same access, since whoever starts the server chose them. It also
// makes a folder the owner if it is the only source and the previous owner was no
// source or a folder that is no longer watched. That requires Options.Alone: other
// engines may watch other folders, so with several engines only an administrator
// can move ownership.
func (s *Sources) claimOwnership(ctx context.Context) error {
	if !s.mayOwn() {
		return nil
	}
	var folders []string
	for _, src := range s.list[1:] {
		if src.backend.isLocal() {
			folders = append(folders, src.name)
		}
	}
	return s.o.Service.TakeOver(ctx, s.list[0].name, folders, s.mayOwn)
}

// OwnerProblem reports that the installation is owned by a folder that is no longer
// watched, as after a restore on a host with other paths. Otherwise it returns "".
func (s *Sources) OwnerProblem() string {
	owner := s.o.Store.Owner()
	if !s.o.Alone || len(s.list) == 0 || !strings.HasPrefix(owner, "folder:") || slices.Contains(s.Names(), owner) {
		return ""
	}
	return fmt.Sprintf("the installation is owned by %s, which this server does not watch; if the folder has moved, run penstock admin owner PATH", owner)
}

func (s *Sources) mayOwn() bool {
	owner := s.o.Store.Owner()
	if len(s.list) == 0 || owner == "" || owner == s.list[0].name {
		return false
	}
	isNew := owner == definitions.ByHand && len(s.o.Store.List().Definitions) == 0
	return isNew || s.o.Alone && len(s.list) == 1 && s.list[0].backend.isLocal() && (owner == definitions.ByHand || strings.HasPrefix(owner, "folder:"))
}

// hasSome reports whether a source has any active definitions.
func (s *Sources) hasSome(source string) bool {
	return slices.ContainsFunc(s.o.Store.List().Definitions, func(d events.Definition) bool { return d.Source == source })
}

// Run polls the sources until ctx is done.
func (s *Sources) Run(ctx context.Context) {
	var work sync.WaitGroup
	for _, src := range s.list {
		work.Go(func() { s.follow(ctx, src) })
	}
	work.Wait()
}

func (s *Sources) follow(ctx context.Context, src *source) {
	for {
		select {
		case <-time.After(src.backend.pollInterval()):
		case <-src.poke:
		case <-ctx.Done():
			return
		}
		s.syncSource(ctx, src, false)
	}
}

// syncSource checks a source and applies its contents. Rejected documents are
// retried when the active definitions change, because they may now be valid.
func (s *Sources) syncSource(ctx context.Context, src *source, first bool) error {
	now, err := src.backend.check(ctx, first)
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		if first && src.backend.isLocal() {
			src.log = err.Error() // mark the error as logged, because the caller of Start reports it
		}
		s.unreachable(ctx, src, err)
		return err
	}
	if now != nil && s.isStaleCopy(src, now, first) {
		now = nil
	}
	if now != nil {
		src.last = *now
	}
	src.set(func(st *events.DefinitionSource) { st.Error, st.Since = "", nil })
	again := src.retryCatalog != "" && src.retryCatalog != s.o.Store.Current().Digest || src.owner != s.o.Store.OwnerFor(src.name) && len(src.last.Files) > 0
	if now == nil && !again {
		m := src.memory
		m.Unreachable = false
		s.remember(ctx, src, m)
		return nil
	}
	if err := s.deliver(ctx, src); err != nil {
		src.retryCatalog = "not stored" // matches no catalog digest, so the next sync retries
		if ctx.Err() == nil {           // after cancellation, another engine takes over watching the source
			s.o.Log.Error("could not apply definitions", "source", src.name, "error", err)
		}
		return err
	}
	return nil
}

// deliver applies the latest snapshot of a source and reports the result.
func (s *Sources) deliver(ctx context.Context, src *source) error {
	l, told := src.last, ""
	l.By, l.Source = src.name, src.name
	l.Tell = func(problems []string) bool { return problemsDigest(l.Commit, problems) != src.memory.Told }
	src.owner = s.o.Store.OwnerFor(src.name)
	applied, err := s.o.Service.Apply(ctx, l.Delivery)
	if err != nil {
		return err
	}
	problems := service.Serious(applied)
	src.retryCatalog = ""
	if len(problems) > 0 {
		told = problemsDigest(l.Commit, problems)
		src.retryCatalog = s.o.Store.Current().Digest
	}
	changed := 0
	for _, d := range applied.Definitions {
		if d.Change == "created" || d.Change == "changed" || d.Change == "removed" {
			changed++
		}
	}
	if changed > 0 || told != src.memory.Told {
		s.o.Log.Info("read definitions", "source", src.name, "commit", l.Commit, "files", len(l.Files), "changed", changed, "problems", len(problems))
	}
	if applied.Text != "" && told != src.memory.Told {
		s.o.Log.Warn("definitions have problems", "source", src.name, "commit", l.Commit, "problems", applied.Text)
	}
	now := s.o.Service.Now()
	src.set(func(st *events.DefinitionSource) {
		st.Commit, st.Author, st.ReadAt, st.Problems, st.Problem = l.Commit, l.Author, &now, len(problems), ""
		if len(problems) > 0 {
			st.Problem = problems[0]
		}
	})
	m := definitions.Memory{Told: told, Commit: l.Commit, Print: l.fingerprint, At: src.memory.At}
	if m.Print != src.memory.Print {
		m.At = time.Now().UnixMilli()
	}
	s.remember(ctx, src, m)
	return nil
}

// unreachable records that a source cannot be read. It emits one event per outage
// and logs each new error.
func (s *Sources) unreachable(ctx context.Context, src *source, err error) {
	if text := err.Error(); text != src.log {
		src.log = text
		s.o.Log.Error("cannot read definitions", "source", src.name, "error", err)
	}
	now := s.o.Service.Now()
	src.set(func(st *events.DefinitionSource) { st.Error, st.Since = err.Error(), cmp.Or(st.Since, &now) })
	if !src.memory.Unreachable {
		s.o.Service.Emit(events.DefinitionUnreachable, events.Happening{By: src.name, Reason: err.Error(), Commit: src.memory.Commit})
	}
	m := src.memory
	m.Unreachable = true
	s.remember(ctx, src, m)
}

// remember stores what was reported about a source, and emits an event when the
// source recovers.
func (s *Sources) remember(ctx context.Context, src *source, m definitions.Memory) {
	before := src.memory
	if m == before {
		return
	}
	if !m.Unreachable && m.Told == "" && (before.Unreachable || before.Told != "") {
		s.o.Service.Emit(events.DefinitionRecovered, events.Happening{By: src.name, Commit: src.last.Commit, Author: src.last.Author})
	}
	if !m.Unreachable {
		src.log = ""
	}
	src.memory = m
	// Store the state even if ctx is canceled, or it would be reported again after a
	// restart.
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 2*time.Second)
	defer cancel()
	if err := s.o.Store.Remember(ctx, src.name, m); err != nil {
		s.o.Log.Warn("could not store the status of a definitions source", "source", src.name, "error", err)
	}
}

func (src *source) set(change func(*events.DefinitionSource)) {
	src.mu.Lock()
	defer src.mu.Unlock()
	change(&src.status)
}

// problemsDigest hashes the problems of a commit or folder.
func problemsDigest(commit string, problems []string) string {
	return digestOf(append([]string{commit}, problems...))
}

func digestOf(parts []string) string {
	p, _ := json.Marshal(parts) // encoding strings never fails
	sum := sha256.Sum256(p)
	return hex.EncodeToString(sum[:])
}
