package console

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
	"unicode"

	"github.com/penstock-cd/penstock/events"
)

// logPageBytes is the maximum amount of output on one page.
const logPageBytes = 64 << 10

// maxLogChunks is the maximum number of output chunks to read per request.
const maxLogChunks = 1000

// logPage is one page of a state's output: either its end, or the part that starts
// at a given line.
type logPage struct {
	Run, State string
	Lines      []logLine
	From       bool // the page starts at a requested line
	Full       bool // more output follows this page
	Done       bool // the output is complete
	Good       bool // the state succeeded, so errors are not highlighted
	Error      int  // number of the first line that looks like an error
	Parts      []string
	Removed    int // retention in days, if the output has been deleted
	position   logPosition
}

type logLine struct {
	N        int
	ID, Text string
	Bad      bool // the line looks like an error
}

// logPosition is a position in a state's output: a read cursor and the number of the
// preceding line.
type logPosition struct {
	cursor uint64
	line   int
	offset int // in bytes
}

func (p logPosition) String() string { return fmt.Sprintf("%d.%d", p.cursor, p.line) }

func parseLogPosition(text string) (p logPosition) {
	cursor, number, _ := strings.Cut(text, ".")
	p.cursor, _ = strconv.ParseUint(cursor, 10, 64) // invalid input selects the start of the log
	if p.cursor > 0 {
		p.line, _ = strconv.Atoi(number)
	}
	p.line = max(0, p.line)
	return p
}

// readLog fills p with the page that starts at line from, or with the last page if
// from is 0.
func readLog(v *userRequest, p *logPage, from int) {
	o := updateLogIndex(v, p.Run, p.State)
	p.From, p.Error, p.position = from > 0, o.firstErrorLine, o.startPosition(from)
	until, more := time.Now().Add(logScanBudget), true
	for more && !p.Full && time.Now().Before(until) {
		more = p.readMore(v, 0)
		p.trimToPage(from)
	}
	if from == 0 && len(p.Lines) == 0 { // the indexed output may have been deleted, so read from the start
		p.position = logPosition{}
		more = p.readMore(v, 0)
	}
	p.Full = p.Full || more
	p.formatLines()
}

// readMore appends the next lines and reports whether more may follow. It waits up
// to waitMillis for new output.
func (p *logPage) readMore(v *userRequest, waitMillis int64) (more bool) {
	out := queryRequired[events.Output](v, events.VerbOutput, events.ReadOutput{Run: p.Run, State: p.State, After: p.position.cursor, Limit: maxLogChunks, Wait: waitMillis})
	if v.pageErr != nil {
		return false
	}
	for _, c := range out.Chunks {
		p.position.offset += len(c.Text)
		for line := range strings.Lines(c.Text) {
			p.position.line++
			p.Lines = append(p.Lines, logLine{N: p.position.line, Text: line})
		}
	}
	p.Removed, p.Done = out.RemovedAfter, out.Done
	more, p.position.cursor = out.Next != p.position.cursor, out.Next
	return more
}

// formatLines prepares raw lines for display: it sets their IDs, strips control
// characters and flags errors.
func (p *logPage) formatLines() {
	for i := range p.Lines {
		l := &p.Lines[i]
		l.ID, l.Text = p.State+"-L"+strconv.Itoa(l.N), sanitizeLine(l.Text)
		l.Bad = !p.Good && looksLikeError(l.Text)
	}
}

// trimToPage keeps one page of lines, starting at line from. If from is 0, it keeps
// the last page.
func (p *logPage) trimToPage(from int) {
	size := 0
	if from > 0 {
		p.Lines = p.Lines[min(len(p.Lines), max(0, from-p.position.line+len(p.Lines)-1)):]
		for i, line := range p.Lines {
			if size += len(line.Text); size > logPageBytes && i > 0 {
				p.Lines, p.Full = p.Lines[:i], true
				return
			}
		}
		return
	}
	for i, line := range slices.Backward(p.Lines) {
		if size += len(line.Text); size > logPageBytes && i < len(p.Lines)-1 {
			p.Lines = p.Lines[i+1:]
			return
		}
	}
}

// Earlier returns the first line of the previous page, or 0 if there is none.
func (p *logPage) Earlier() int {
	if len(p.Lines) == 0 || p.Lines[0].N == 1 {
		return 0
	}
	return max(1, p.Lines[0].N-len(p.Lines))
}

// Later returns the first line of the next page.
func (p *logPage) Later() int {
	if len(p.Lines) == 0 {
		return p.position.line + 1
	}
	return p.Lines[len(p.Lines)-1].N + 1
}

// contextLines is the number of lines shown above a linked line.
const contextLines = 20

// ToError returns the URL of the first line that looks like an error.
func (p *logPage) ToError() string {
	to := "#" + p.State + "-L" + strconv.Itoa(p.Error)
	if slices.ContainsFunc(p.Lines, func(l logLine) bool { return l.N == p.Error }) {
		return to
	}
	return p.To(max(1, p.Error-contextLines)) + to
}

// To returns the URL of the page of output that starts at line.
func (p *logPage) To(line int) string {
	return "/runs/" + url.PathEscape(p.Run) + "?" + url.Values{"state": {p.State}, "from": {strconv.Itoa(line)}}.Encode()
}

// Next returns the encoded position that follows this page.
func (p *logPage) Next() string { return p.position.String() }

// Feed returns the URL that the browser polls for new lines. The browser appends a
// position to it.
func (p *logPage) Feed() string {
	return "/runs/" + url.PathEscape(p.Run) + "/lines?" + url.Values{"state": {p.State}}.Encode() + "&from="
}

// Whole returns the URL that downloads the complete output.
func (p *logPage) Whole() string {
	return "/runs/" + url.PathEscape(p.Run) + "/output?" + url.Values{"state": {p.State}}.Encode()
}

// sanitizeLine removes escape sequences and control characters from a line of
// output, along with text that a carriage return overwrote.
func sanitizeLine(line string) string {
	line = strings.TrimRight(line, "\r\n")
	line = line[strings.LastIndexByte(line, '\r')+1:]
	return strings.Map(func(r rune) rune {
		if r != '\t' && (unicode.IsControl(r) || unicode.Is(unicode.Bidi_Control, r)) {
			return -1
		}
		return r
	}, events.Plain(line))
}

// serveLogLines is the long-polling endpoint that returns the lines after a
// position. The Penstock-Next header holds the next position, and is omitted once
// the output is complete.
func serveLogLines(w http.ResponseWriter, v *userRequest) {
	p := &logPage{Run: v.PathValue("run"), State: v.FormValue("state"), position: parseLogPosition(v.FormValue("from"))}
	if p.readMore(v, liveIdleTimeout.Milliseconds()); v.pageErr != nil {
		http.Error(w, v.pageErr.Error(), httpStatusOf(v.pageErr))
		return
	}
	p.formatLines()
	var b bytes.Buffer
	if err := templates()["run"].ExecuteTemplate(&b, "lines", p); err != nil {
		http.Error(w, "cannot render the log lines", http.StatusInternalServerError)
		return
	}
	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	if !p.Done {
		w.Header().Set("Penstock-Next", p.Next())
	}
	_, _ = w.Write(v.console.finishHTML(b.Bytes())) // the browser retries on failure
}

// serveLogDownload sends a state's raw output so far as a file.
func serveLogDownload(w http.ResponseWriter, v *userRequest) {
	run, state := v.PathValue("run"), v.FormValue("state")
	for after, begun := uint64(0), false; ; {
		out, err := queryService[events.Output](v, events.VerbOutput, events.ReadOutput{Run: run, State: state, After: after, Limit: maxLogChunks})
		if err != nil && !begun {
			http.Error(w, err.Error(), httpStatusOf(err))
			return
		} else if err != nil {
			panic(http.ErrAbortHandler) // otherwise the truncated file would look complete
		}
		if !begun {
			begun = true
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			w.Header().Set("Content-Disposition", fmt.Sprintf("attachment; filename=%q", sanitizeFileName(run+"-"+state)+".log"))
		}
		for _, c := range out.Chunks {
			if _, err := io.WriteString(w, c.Text); err != nil {
				return
			}
		}
		if out.Next == after || out.Done {
			return
		}
		after = out.Next
	}
}

// sanitizeFileName replaces characters that are unsafe in a file name with
// underscores.
func sanitizeFileName(s string) string {
	return strings.Map(func(r rune) rune {
		if r < 128 && (unicode.IsLetter(r) || unicode.IsDigit(r) || r == '-' || r == '.') {
			return r
		}
		return '_'
	}, s)
}

// branchPaths returns the paths of a state's branches, each of which has its own
// output.
func branchPaths(r *events.RunView, state string) (parts []string) {
	state, _, _ = strings.Cut(state, ".")
	for _, s := range r.Path {
		if s.State == state && (s.Kind == "parallel" || s.Kind == "forEach") {
			parts = sortedKeys(s.Outputs)
		}
	}
	for _, t := range r.Tasks {
		if part, ok := strings.CutPrefix(t.State, state+"."); ok && !slices.Contains(parts, part) {
			parts = append(parts, part)
		}
	}
	slices.Sort(parts)
	for i := range parts {
		parts[i] = state + "." + parts[i]
	}
	return parts
}

// logIndex records positions in a log, so that a page can be read without scanning
// from the start.
type logIndex struct {
	positions      []logPosition // ascending, and at most one request apart
	firstErrorLine int           // 0 if no line looks like an error
}

// startPosition returns the position to read from for the page that starts at line,
// or for the last page if line is 0.
func (o logIndex) startPosition(line int) logPosition {
	last := o.positions[len(o.positions)-1]
	for _, p := range slices.Backward(o.positions) {
		if line > 0 && p.line < line || line == 0 && last.offset-p.offset >= logPageBytes {
			return p
		}
	}
	return logPosition{}
}

// maxLogIndexes is the maximum number of entries in a logIndexCache.
const maxLogIndexes = 1000

type logIndexCache struct {
	sync.Mutex
	entries map[string]logIndex
}

// logScanBudget limits the time that one request spends scanning a long log. The
// next request continues where it stopped.
const logScanBudget = time.Second

// updateLogIndex extends the cached index of a log with any new output and returns
// it.
func updateLogIndex(v *userRequest, run, state string) logIndex {
	cache, key := &v.console.logIndexes, run+" "+state
	cache.Lock()
	o, ok := cache.entries[key]
	cache.Unlock()
	if !ok {
		o.positions = []logPosition{{}}
	}
	for until := time.Now().Add(logScanBudget); time.Now().Before(until); {
		p := logPage{Run: run, State: state, position: o.positions[len(o.positions)-1]}
		more := p.readMore(v, 0)
		for i := 0; i < len(p.Lines) && o.firstErrorLine == 0; i++ {
			if l := p.Lines[i]; hasErrorSubstring(l.Text) && looksLikeError(sanitizeLine(l.Text)) {
				o.firstErrorLine = l.N
			}
		}
		if !more {
			break
		}
		if last := len(o.positions) - 1; last > 0 && p.position.offset-o.positions[last-1].offset < logPageBytes {
			o.positions = o.positions[:last]
		}
		o.positions = append(slices.Clip(o.positions), p.position) // copy, because other requests share the slice
	}
	if v.pageErr != nil {
		return o
	}
	cache.Lock()
	defer cache.Unlock()
	if cache.entries == nil || len(cache.entries) >= maxLogIndexes {
		cache.entries = map[string]logIndex{}
	}
	cache.entries[key] = o
	return o
}

var (
	errorPattern      = regexp.MustCompile(`(?i)(?:^|[\s\[(:])(?:error|err!|fatal|panic|fail|failed|failure|exception|traceback)(?:[\s:!,\])\[]|$)|[a-z](?:Error|Exception)\b`)
	zeroErrorsPattern = regexp.MustCompile(`(?i)\b(?:0|no|without) (?:error|fail)\w*|\b(?:error|fail)\w*\s*[:=]\s*0\b`)
)

// looksLikeError reports whether a line of output contains a common error keyword,
// ignoring phrases such as "0 errors".
func looksLikeError(line string) bool {
	return errorPattern.MatchString(line) && errorPattern.MatchString(strings.Join(zeroErrorsPattern.Split(line, -1), ""))
}

// hasErrorSubstring is a cheap prefilter for looksLikeError.
func hasErrorSubstring(line string) bool {
	line = strings.ToLower(line)
	return slices.ContainsFunc([]string{"err", "fail", "fatal", "panic", "exception", "traceback"}, func(word string) bool { return strings.Contains(line, word) })
}
