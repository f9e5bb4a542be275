package service

import (
	"cmp"
	"context"
	"encoding/json"
	"net/url"
	"regexp"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
)

// fullCommitPattern matches an unabbreviated commit hash.
var fullCommitPattern = regexp.MustCompile(`^([0-9a-f]{40}|[0-9a-f]{64})$`)

// maxStarterDepth is the maximum number of steps from a run to the run that started
// it when searching for a source commit.
const maxStarterDepth = 5

// findRunSource returns the commit that a run is for, or nil. It tries what the run
// built, its inputs, the event that started it, the run that started it, and the
// artifact that it promotes.
func (s *Service) findRunSource(ctx context.Context, d run.Definitions, st *run.State) (*events.RunSource, error) {
	var found events.RunSource
	first := st
	for range maxStarterDepth {
		mergeSource(&found, toRunSource(st.Source))
		mergeSource(&found, sourceFromFields(st.Inputs))
		starter := ""
		switch {
		case st.Parent != nil:
			starter = st.Parent.Run
		case startingRun(st) != "":
			starter = startingRun(st)
		case st.Cause != nil:
			e, err := s.triggerEventSource(ctx, st)
			if err != nil {
				return nil, err
			}
			mergeSource(&found, e)
		}
		if starter == "" || found.Commit != "" && found.Repository != "" {
			break
		}
		var err error
		if st, err = s.loadRunState(ctx, starter); err != nil {
			return nil, err
		}
		if st == nil {
			break
		}
	}
	if found.Commit == "" {
		mergeSource(&found, s.promotedSource(d, first))
	}
	if found.Commit == "" {
		return nil, nil
	}
	return &found, nil
}

// startingRun returns the ID of the run whose event started st, or "".
func startingRun(st *run.State) string {
	if st.Cause == nil || !strings.HasPrefix(st.Cause.Source, "/penstock/workflow/") {
		return ""
	}
	return st.Cause.Source[strings.LastIndexByte(st.Cause.Source, '/')+1:]
}

// promotedSource returns the source of the artifact that a run promotes between
// environments.
func (s *Service) promotedSource(d run.Definitions, st *run.State) events.RunSource {
	for _, environment := range run.Enters(d.Workflow, d.Now) {
		if b, _ := s.incomingSource(d, st, environment); b.Commit != "" {
			return toRunSource(b)
		}
	}
	return events.RunSource{}
}

func toRunSource(s record.Source) events.RunSource {
	return events.RunSource{Repository: s.Repository, Commit: s.Commit, Branch: s.Branch, Tag: s.Tag}
}

// mergeSource fills in the missing fields of s. A branch or tag is used only with
// its own commit. The last repository URL wins, because a build may use a mirror.
func mergeSource(s *events.RunSource, more events.RunSource) {
	if !fullCommitPattern.MatchString(more.Commit) {
		more.Commit = ""
	}
	if s.Commit == "" {
		s.Commit = more.Commit
	}
	if s.Commit != "" && s.Commit == more.Commit && s.Branch == "" && s.Tag == "" {
		s.Branch, s.Tag = more.Branch, more.Tag
	}
	if s.Repository == "" || s.Commit == more.Commit && strings.Contains(more.Repository, ":") {
		s.Repository = stripUserInfo(more.Repository)
	}
}

// stripUserInfo removes any user name and password from a repository URL.
func stripUserInfo(repository string) string {
	if u, err := url.Parse(repository); err == nil && u.Host != "" && u.User != nil {
		u.User = nil
		return u.String()
	}
	return repository
}

// sourceFromFields reads a source from inputs or an event's customData, using the
// field names of the library and of Git provider events.
func sourceFromFields(values map[string]any) (s events.RunSource) {
	text := func(names ...string) string {
		for _, name := range names {
			if v, ok := values[name].(string); ok && v != "" {
				return v
			}
		}
		return ""
	}
	s = events.RunSource{Repository: text("repository"), Commit: text("commit", "sha"), Branch: text("branch"), Tag: text("tag")}
	if address := text("url"); strings.HasSuffix(address, ".git") { // a URL without .git may belong to an application rather than a repository
		s.Repository = address
	}
	return s
}

// maxCachedEventSources is how many events' sources are cached.
const maxCachedEventSources = 1000

// triggerEventSource returns the source named by the event that started a run, as
// long as that event is stored.
func (s *Service) triggerEventSource(ctx context.Context, st *run.State) (found events.RunSource, err error) {
	publisher, isEvent := strings.CutPrefix(st.RequestedBy, "event:")
	if !isEvent {
		publisher = "user:" + st.RequestedBy // the event router stores events from users under this prefix
	}
	id := record.Derive("event", cmp.Or(st.Cause.Connection, publisher), st.Cause.Source, st.Cause.ID)
	if found, known := s.eventSourceCache.get(id); known {
		return found, nil
	}
	list, err := s.o.Journal.History(ctx, events.LogSubject(record.Event, id))
	if err != nil {
		return found, err
	}
	if len(list) > 0 {
		found = decodeEventSource(list[0].Data)
	}
	s.eventSourceCache.put(id, found, 1, maxCachedEventSources)
	return found, nil
}

func decodeEventSource(data []byte) events.RunSource {
	r, err := record.Decode(data)
	if err != nil {
		return events.RunSource{} // the event's record is unreadable, so its partition is stopped, which is reported elsewhere
	}
	var e events.Event
	var d struct {
		Custom map[string]any `json:"customData"`
	}
	if json.Unmarshal(r.In.Event, &e) != nil || json.Unmarshal(e.Data, &d) != nil {
		return events.RunSource{}
	}
	source := sourceFromFields(d.Custom)
	if address, ok := d.Custom["url"].(string); ok && address != "" { // prefer the URL, because an event's repository field holds only the repository's name
		source.Repository = address
	}
	return source
}
