package index

import (
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// maxSearchableRuns is the number of runs up to which their text is indexed. That takes
// about 500 bytes per run.
const maxSearchableRuns = 50_000

// textIndex finds runs by a substring of their text. It is created by the first search,
// and filled in by the searches that read the records of runs.
type textIndex struct {
	texts    map[uint32]string    // by row
	postings map[[3]byte][]uint32 // rows whose text has, or once had, a trigram
	pending  map[uint32]bool      // rows whose current text is unknown
}

func newTextIndex(rows uint32) *textIndex {
	t := &textIndex{texts: map[uint32]string{}, postings: map[[3]byte][]uint32{}, pending: make(map[uint32]bool, rows)}
	for i := range rows {
		t.pending[i] = true
	}
	return t
}

func trigramAt(text string, i int) [3]byte { return [3]byte{text[i], text[i+1], text[i+2]} }

func (t *textIndex) set(row uint32, text string) {
	old := t.texts[row]
	for i := range len(text) - 2 {
		if gram := text[i : i+3]; !strings.Contains(old, gram) && strings.Index(text, gram) == i {
			t.postings[trigramAt(text, i)] = append(t.postings[trigramAt(text, i)], row)
		}
	}
	t.texts[row] = text
	if delete(t.pending, row); len(t.pending) == 0 {
		t.pending = map[uint32]bool{} // iterating over a map takes as long as at its largest size
	}
}

// candidates returns the rows whose text contains needle or is unknown, in no particular
// order and possibly more than once. needle has at least three bytes.
func (t *textIndex) candidates(needle string) []uint32 {
	rarest := t.postings[trigramAt(needle, 0)]
	for i := range len(needle) - 2 {
		if rows := t.postings[trigramAt(needle, i)]; len(rows) < len(rarest) {
			rarest = rows
		}
	}
	found := slices.Collect(maps.Keys(t.pending))
	for _, row := range rarest {
		if strings.Contains(t.texts[row], needle) {
			found = append(found, row)
		}
	}
	return found
}

// Search is like List, but leaves out runs whose text, as given to SetText, is known
// not to contain needle. The caller must still check the runs that it returns.
func (x *Index) Search(q events.ListRuns, may func(workflow string) bool, needle string) Page {
	if len(needle) < 3 {
		return x.List(q, may)
	}
	x.mu.Lock()
	if x.runs.text == nil && x.runs.n <= maxSearchableRuns {
		x.runs.text = newTextIndex(x.runs.n)
	}
	x.mu.Unlock()
	x.rlockSorted()
	defer x.mu.RUnlock()
	rows := x.runs.order
	if x.runs.text != nil {
		rows = x.runs.text.candidates(needle)
		slices.SortFunc(rows, x.runs.compare)
		rows = slices.Compact(rows)
	}
	return x.runs.list(rows, q, may, phaseFilter(q))
}

// SetText stores the searchable text of a run as of line. It does nothing if the run
// has changed since, or if there has been no search.
func (x *Index) SetText(line Line, text string) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if i, ok := x.runs.find(line.ID); ok && x.runs.text != nil && x.runs.text.pending[i] && int64(x.runs.row(i).records) == line.Records {
		x.runs.text.set(i, text)
	}
}

// markChanged makes the next search read a run again.
func (x *runs) markChanged(row uint32) {
	if x.n > maxSearchableRuns {
		x.text = nil
	}
	if x.text != nil {
		x.text.pending[row] = true
	}
}
