package local

import (
	"net/url"
	"regexp"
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

// since returns the retained output since a time, and the number of bytes written since
// then.
func (o *output) since(from time.Time) (text string, printed int64) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range o.checkpoints {
		if m.at.Add(slotDuration).After(from) {
			printed = o.total - m.total
			break
		}
	}
	if printed == 0 {
		return "", 0
	}
	size := sizeOf(o.path)
	text, _ = readFrom(o.path, max(0, size-printed), int(printed))
	if before := printed - size; before > 0 { // the file was rotated in between
		old := o.path + ".1"
		earlier, _ := readFrom(old, max(0, sizeOf(old)-before), int(before))
		text = earlier + text
	}
	return text, printed
}

// outputSet holds the outputs of running and recently exited instances.
type outputSet struct {
	mu   sync.Mutex
	list []*output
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

// setArtifact sets the artifact of the instance whose log file is path.
func (p *outputSet) setArtifact(path, artifact string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range p.list {
		if o.path == path {
			o.artifact = artifact
		}
	}
}

// match counts the matches of a pattern per minute in recent output.
func (p *outputSet) match(artifact string, pattern *regexp.Regexp, window time.Duration) (found deploy.Matches) {
	window = min(max(window, slotDuration), (slots-1)*slotDuration)
	from := time.Now().Add(-window)
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range p.list {
		if o.artifact == "" || o.endedBefore(from) {
			continue
		}
		sum := &found.Old
		if o.artifact == artifact {
			sum = &found.New
		}
		if *sum == nil {
			*sum = new(float64)
		}
		if text, printed := o.since(from); text != "" {
			share := float64(len(text)) / float64(printed) // the fraction that is retained
			**sum += float64(len(pattern.FindAllStringIndex(text, -1))) / share / window.Minutes()
		}
	}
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
	return s.outputs.match(q.Get("artifact"), pattern, window), nil
}
