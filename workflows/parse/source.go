package parse

import (
	"bytes"
	"strings"
	"unicode/utf8"

	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// source is the text of one document and its position in its file. It is not safe
// for concurrent use.
type source struct {
	file      string
	firstLine int // the file line on which the document starts
	text      []byte
	lines     []string  // the document's lines, followed by those of its templates
	templates []*source // the templates that the document extends, nearest first
	ends      []int     // for the document and each of its templates, the number of its last line in lines

	// merged returns the spec of a template, merged with those that follow it in a
	// document's templates. It is set only for the elements of templates.
	merged func() mergedSpec
	// extendsAnother is set for an element of templates that has extends itself.
	extendsAnother bool

	// The last result of byteColumn, cached because calls go from left to right and a
	// file can be one long line.
	lastLine, lastColumn, lastOffset int
}

func newSource(file string, first int, text []byte) *source {
	return &source{file: file, firstLine: max(first, 1), text: text, lines: strings.Split(string(text), "\n")}
}

// splitDocuments splits a file into documents. A "---" or "..." line always ends a
// document, so a syntax error cannot swallow the next one. Line endings become LF
// and surrounding blank lines are dropped, so that they do not affect the digest.
// Invalid UTF-8 is kept, and is reported for the document that contains it.
func splitDocuments(file string, content []byte) []*source {
	if text, err := events.Text(content); err == nil {
		content = text
	}
	content = bytes.TrimPrefix(content, []byte("\xef\xbb\xbf"))
	end := []byte("\r\n")
	if !bytes.Contains(content, []byte("\n")) {
		end = []byte("\r") // YAML also treats a lone CR as a line ending
	}
	content = bytes.ReplaceAll(content, end, []byte("\n"))
	var docs []*source
	var lines []string
	first := 1
	flush := func() {
		if src := newTrimmedSource(file, first, lines); src != nil {
			docs = append(docs, src)
		}
		lines = nil
	}
	for i, line := range strings.Split(string(content), "\n") {
		marker, rest := cutDocumentMarker(line)
		if !marker {
			if lines == nil {
				first = i + 1
			}
			lines = append(lines, line)
			continue
		}
		flush()
		if rest != "" && rest[0] != '#' {
			first, lines = i+1, []string{line} // content follows the marker, so the parser needs the whole line
		}
	}
	flush()
	return docs
}

func cutDocumentMarker(line string) (marker bool, rest string) {
	if !strings.HasPrefix(line, "---") && !strings.HasPrefix(line, "...") {
		return false, ""
	}
	rest = line[3:]
	if rest != "" && rest[0] != ' ' && rest[0] != '\t' {
		return false, ""
	}
	return true, strings.TrimSpace(rest)
}

// newTrimmedSource returns a source without surrounding blank lines, or nil if it
// has only comments and directives.
func newTrimmedSource(file string, first int, lines []string) *source {
	for len(lines) > 0 && strings.TrimSpace(lines[0]) == "" {
		first, lines = first+1, lines[1:]
	}
	for len(lines) > 0 && strings.TrimSpace(lines[len(lines)-1]) == "" {
		lines = lines[:len(lines)-1]
	}
	for _, line := range lines {
		if t := strings.TrimSpace(line); t != "" && t[0] != '#' && line[0] != '%' {
			return newSource(file, first, []byte(strings.Join(lines, "\n")+"\n"))
		}
	}
	return nil
}

// line returns line n of the document, counting from 1, or "" if n is out of range.
func (s *source) line(n int) string {
	if n < 1 || n > len(s.lines) {
		return ""
	}
	return s.lines[n-1]
}

// byteColumn converts a column in characters to a column in bytes.
func (s *source) byteColumn(line, column int) int {
	text := s.line(line)
	at, from := 0, 1
	if line == s.lastLine && column >= s.lastColumn {
		at, from = s.lastOffset, s.lastColumn
	}
	for range column - from {
		if at >= len(text) {
			break
		}
		_, size := utf8.DecodeRuneInString(text[at:])
		at += size
	}
	s.lastLine, s.lastColumn, s.lastOffset = line, column, at
	return at + 1
}

// newProblem returns a problem at a line and byte column of the document.
func (s *source) newProblem(line, column int, code, path, message, hint string) workflows.Problem {
	line = min(max(line, 1), max(len(s.lines), 1))
	column = min(max(column, 1), len(s.line(line))+1)
	return workflows.Problem{
		Pos:  s.filePos(line, column),
		Path: path, Code: code, Message: message, Hint: hint, Excerpt: s.excerpt(line, column),
	}
}

// maxExcerptBytes is the maximum length of the source line in an excerpt.
const maxExcerptBytes = 160

// excerpt returns a source line followed by a line with a caret under the column.
func (s *source) excerpt(line, column int) string {
	text := strings.ToValidUTF8(s.line(line), "�")
	at := min(column-1, len(text))
	if len(text) > maxExcerptBytes {
		from := 0
		if at > maxExcerptBytes/2 {
			from = at - maxExcerptBytes/2
			for from < at && !utf8.RuneStart(text[from]) {
				from++
			}
		}
		to := min(from+maxExcerptBytes, len(text))
		for to < len(text) && !utf8.RuneStart(text[to]) {
			to++
		}
		text, at = text[from:to], at-from
	}
	var pad strings.Builder
	for _, r := range text[:at] {
		if r == '\t' {
			pad.WriteByte('\t') // keep the caret aligned
		} else {
			pad.WriteByte(' ')
		}
	}
	return text + "\n" + pad.String() + "^"
}

// locateInScalar returns the line and byte column of the byte at offset in a
// scalar's value. If quoting or folding makes that impossible, it returns the start
// of the scalar.
func (s *source) locateInScalar(n *yaml.Node, offset int) (line, column int) {
	if n.Style&(yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
		return s.locateInBlock(n, offset)
	}
	w := scalarCursor{src: s, node: n, line: n.Line, lineOffset: s.byteColumn(n.Line, n.Column) - 1}
	if n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle) != 0 {
		w.lineOffset++
	}
	start := w
	for w.valueOffset < offset {
		if !w.advance() {
			return start.line, start.lineOffset + 1
		}
	}
	return w.line, w.lineOffset + 1
}

// locateInBlock is locateInScalar for block scalars. It finds each source line in
// the value, in order.
func (s *source) locateInBlock(n *yaml.Node, offset int) (line, column int) {
	cursor := 0
	line, column = n.Line, s.byteColumn(n.Line, n.Column)
	for i := n.Line + 1; i <= len(s.lines); i++ {
		text := strings.TrimSpace(s.line(i))
		if text == "" {
			continue
		}
		at := strings.Index(n.Value[min(cursor, len(n.Value)):], text)
		if at < 0 {
			break
		}
		begin := cursor + at
		if offset < begin && cursor > 0 {
			break
		}
		line, column = i, strings.Index(s.line(i), text)+1
		if offset <= begin+len(text) {
			return line, column + max(offset-begin, 0)
		}
		cursor = begin + len(text)
	}
	return line, column
}

// scalarCursor advances through the source text and the value of a flow scalar in
// parallel.
type scalarCursor struct {
	src         *source
	node        *yaml.Node
	line        int // line in the document, from 1
	lineOffset  int // byte offset in the line
	valueOffset int // byte offset in the value
}

// advance moves past one character of the value. It returns false if the source and
// the value diverge.
func (w *scalarCursor) advance() bool {
	value := w.node.Value
	if w.valueOffset >= len(value) {
		return false
	}
	raw := w.src.line(w.line)
	if w.lineOffset >= len(raw) || strings.TrimSpace(raw[w.lineOffset:]) == "" && value[w.valueOffset] != raw[w.lineOffset] {
		return w.skipFoldedBreak()
	}
	if w.node.Style&yaml.DoubleQuotedStyle != 0 && raw[w.lineOffset:] == "\\" {
		return w.nextLine() // an escaped line break is not part of the value
	}
	r, size := utf8.DecodeRuneInString(raw[w.lineOffset:])
	v, vsize := utf8.DecodeRuneInString(value[w.valueOffset:])
	switch {
	case w.node.Style&yaml.DoubleQuotedStyle != 0 && r == '\\':
		length := escapeLength(raw[w.lineOffset:])
		w.lineOffset, w.valueOffset = w.lineOffset+length, w.valueOffset+vsize
	case w.node.Style&yaml.SingleQuotedStyle != 0 && strings.HasPrefix(raw[w.lineOffset:], "''") && v == '\'':
		w.lineOffset, w.valueOffset = w.lineOffset+2, w.valueOffset+1
	case r == v:
		w.lineOffset, w.valueOffset = w.lineOffset+size, w.valueOffset+vsize
	default:
		return false
	}
	return true
}

// skipFoldedBreak moves past a line break, which appears in the value as a space or
// as newlines.
func (w *scalarCursor) skipFoldedBreak() bool {
	value := w.node.Value
	if c := value[w.valueOffset]; c != ' ' && c != '\n' {
		return false
	}
	if value[w.valueOffset] == ' ' {
		w.valueOffset++
	}
	for w.valueOffset < len(value) && value[w.valueOffset] == '\n' {
		w.valueOffset++
	}
	return w.nextLine()
}

// nextLine moves to the start of the next nonblank line.
func (w *scalarCursor) nextLine() bool {
	for w.line++; w.line <= len(w.src.lines); w.line++ {
		if text := w.src.line(w.line); strings.TrimSpace(text) != "" {
			w.lineOffset = len(text) - len(strings.TrimLeft(text, " \t"))
			return true
		}
	}
	return false
}

func escapeLength(raw string) int {
	length := 2
	if len(raw) > 1 {
		switch raw[1] {
		case 'x':
			length = 4
		case 'u':
			length = 6
		case 'U':
			length = 10
		}
	}
	return min(length, len(raw))
}
