package local

import (
	"net/url"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy"
)

// outputCheckpoint records how many bytes an instance had written at a time.
type outputCheckpoint struct {
	at    time.Time
	total int64
}

// addCheckpoint records the position before a write, at most once per slotDuration. The
// caller holds mu.
func (o *output) addCheckpoint(now time.Time) {
	if n := len(o.checkpoints); n == 0 || now.Sub(o.checkpoints[n-1].at) >= slotDuration {
		o.checkpoints = append(o.checkpoints[max(0, n+1-slots):], outputCheckpoint{now, o.total})
	}
}

// offsetAt returns how many bytes the instance had written at a time.
func (o *output) offsetAt(from time.Time) int64 {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range o.checkpoints {
		if m.at.Add(slotDuration).After(from) {
			return m.total
		}
	}
	return o.total
}

// since returns the retained output after an offset, and the number of bytes written
// after it. An unfinished line that follows complete ones is left for the next sample.
func (o *output) since(offset int64) (text string, printed int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if printed = o.total - offset; printed == 0 {
		return "", 0
	}
	size := sizeOf(o.path)
	text, _ = readFrom(o.path, max(0, size-printed), int(printed))
	if before := printed - size; before > 0 { // the file was rotated in between
		old := o.path + ".1"
		earlier, _ := readFrom(old, max(0, sizeOf(old)-before), int(before))
		text = earlier + text
	}
	if end := strings.LastIndexByte(text, '\n') + 1; end > 0 && o.ended.IsZero() {
		return text[:end], printed - int64(len(text)-end)
	}
	return text, printed
}

// outputSet holds the outputs of running and recently exited instances.
type outputSet struct {
	mu      sync.Mutex
	list    []*output
	cursors cursorStore[map[*output]int64] // offsets
}

func (p *outputSet) add(o *output) {
	p.mu.Lock()
	defer p.mu.Unlock()
	var list []*output
	for _, old := range p.list {
		if !old.endedBefore(time.Now().Add(-slots * slotDuration)) {
			list = append(list, old)
		}
	}
	p.list = append(list, o)
}

// setRelease sets the release of the instance whose log file is path.
func (p *outputSet) setRelease(path string, r deploy.Release) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range p.list {
		if o.path == path {
			o.artifact, o.attempt = r.Artifact, r.Attempt
		}
	}
}

// match counts the matches of a pattern per minute since a cursor, or else in the last
// window. The new version is the release that attempt started, including its workers.
func (p *outputSet) match(artifact, attempt string, pattern *regexp.Regexp, cursor string, window time.Duration) (found deploy.Matches) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	start, from, resumed := p.cursors.resume(cursor)
	if !resumed {
		from = now.Add(-min(max(window, slotDuration), (slots-1)*slotDuration))
	}
	minutes := max(now.Sub(from), time.Millisecond).Minutes()
	end := map[*output]int64{}
	for _, o := range p.list {
		if o.artifact == "" || o.endedBefore(from) {
			continue
		}
		sum := &found.Old
		if o.artifact == artifact && (o.attempt == attempt || strings.HasPrefix(o.attempt, attempt+"/")) {
			sum = &found.New
		}
		if *sum == nil {
			*sum = new(float64)
		}
		offset := start[o]
		if !resumed {
			offset = o.offsetAt(from)
		}
		text, printed := o.since(offset)
		end[o] = offset + printed
		if text != "" {
			share := float64(len(text)) / float64(printed) // the fraction that is retained
			**sum += float64(len(pattern.FindAllStringIndex(text, -1))) / share / minutes
		}
	}
	found.Cursor = p.cursors.save(cursor, now, end)
	return found
}

func (o *output) endedBefore(t time.Time) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return !o.ended.IsZero() && o.ended.Before(t)
}

func (s *supervisor) match(q url.Values) (found deploy.Matches, err error) {
	pattern, err := regexp.Compile(q.Get("pattern"))
	if err != nil {
		return found, err
	}
	window, err := time.ParseDuration(q.Get("window"))
	if err != nil {
		return found, err
	}
	artifact, run := q.Get("artifact"), q.Get("run")
	attempt, ok := s.router.metrics.attemptOf(artifact, run)
	if !ok && run != "" {
		return found, unknownDeploymentError(artifact, run)
	}
	return s.outputs.match(artifact, attempt, pattern, q.Get("cursor"), window), nil
}
