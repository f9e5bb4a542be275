package parse

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"
)

// Replace changes the values at path in an arbitrary YAML file. path is a list of
// keys separated by dots. Brackets hold a list index (args[0]), a key that contains
// dots (["acme.example/version"]), or a filter on list elements
// (images[name=shop].digest) or documents ([kind=Deployment].spec). Two dots match
// at any depth (..image).
//
// change is called with each current value and returns the new one. The rest of the
// file is preserved byte for byte; if that cannot be guaranteed, Replace returns an
// error. A value that cannot be edited, such as an alias, is an error only if change
// changes it. A path that ends with a key at any depth skips mappings and lists.
func Replace(file []byte, path string, change func(value string) (string, error)) ([]byte, error) {
	way, err := parsePath(path)
	if err != nil {
		return nil, err
	}
	docs, err := parseDocuments(file)
	if err != nil {
		return nil, err
	}
	text, edits := newLineIndex(file), []scalarEdit{}
	for _, n := range selectPath(docs, way) {
		current := cmp.Or(n.Alias, n)
		if current.Kind != yaml.ScalarNode {
			if way[len(way)-1].recursive {
				continue
			}
			return nil, fmt.Errorf("line %d: the value is a mapping or a list, not a scalar", n.Line)
		}
		value, err := change(current.Value)
		if err == nil && value != current.Value {
			var e scalarEdit
			e, err = text.planEdit(n, value)
			edits = append(edits, e)
		}
		if err != nil {
			return nil, fmt.Errorf("line %d: %w", n.Line, err)
		}
	}
	slices.SortFunc(edits, func(a, b scalarEdit) int { return a.start - b.start })
	var out []byte
	at := 0
	for _, e := range slices.CompactFunc(edits, func(a, b scalarEdit) bool { return a.node == b.node }) { // a path can match the same value twice
		out = append(append(out, file[at:e.start]...), e.token...)
		at, e.node.Value, e.node.Tag = e.end, e.value, ""
	}
	out = append(out, file[at:]...)
	if !parsesTo(out, docs) {
		return nil, fmt.Errorf("cannot set %s without changing the rest of the file; put its value in quotes on its own line", path)
	}
	return out, nil
}

// parseDocuments returns the root node of each document in a file.
func parseDocuments(file []byte) ([]*yaml.Node, error) {
	loader, err := yaml.NewLoader(bytes.NewReader(file))
	var list []*yaml.Node
	for err == nil {
		var doc yaml.Node
		if err = loader.Load(&doc); err == nil {
			list = append(list, doc.Content...)
		}
	}
	if errors.Is(err, io.EOF) {
		return list, nil
	}
	return nil, fmt.Errorf("invalid YAML: %w", err)
}

// parsesTo reports whether a file has the given documents.
func parsesTo(file []byte, docs []*yaml.Node) bool {
	after, err := parseDocuments(file)
	return err == nil && slices.EqualFunc(docs, after, equalTrees)
}

// equalTrees reports whether two YAML trees are equivalent. A node of a without a
// tag was edited, so its tag is not compared. Comments are ignored, because an edit
// can attach an unchanged comment to another node.
func equalTrees(a, b *yaml.Node) bool {
	return a.Kind == b.Kind && a.Value == b.Value && a.Anchor == b.Anchor && (a.Tag == b.Tag || a.Tag == "") && slices.EqualFunc(a.Content, b.Content, equalTrees)
}

// scalarEdit is the replacement of one scalar.
type scalarEdit struct {
	node       *yaml.Node
	start, end int // byte range of the old token
	token      string
	value      string
}

// lineIndex is a file and the offset of each of its lines.
type lineIndex struct {
	file       []byte
	lineStarts []int

	// The last result of offset, cached because a file can be one long line.
	lastLine, lastColumn, lastOffset int
}

func newLineIndex(file []byte) *lineIndex {
	l := &lineIndex{file: file, lineStarts: []int{0}}
	if bytes.HasPrefix(file, []byte(bom)) {
		l.lineStarts[0] = len(bom)
	}
	for i, c := range file {
		if c == '\n' || c == '\r' && (i+1 == len(file) || file[i+1] != '\n') {
			l.lineStarts = append(l.lineStarts, i+1)
		}
	}
	return l
}

const bom = "\xef\xbb\xbf"

// offset returns the byte offset at which a node starts.
func (l *lineIndex) offset(n *yaml.Node) int {
	if n.Line < 1 || n.Line > len(l.lineStarts) {
		return len(l.file)
	}
	at, from := l.lineStarts[n.Line-1], 1
	if n.Line == l.lastLine && n.Column >= l.lastColumn {
		at, from = l.lastOffset, l.lastColumn
	}
	for range n.Column - from {
		for at++; at < len(l.file) && l.file[at]&0xC0 == 0x80; at++ { // skip UTF-8 continuation bytes
		}
	}
	at = min(at, len(l.file))
	l.lastLine, l.lastColumn, l.lastOffset = n.Line, n.Column, at
	return at
}

func (l *lineIndex) planEdit(n *yaml.Node, value string) (scalarEdit, error) {
	switch {
	case n.Kind == yaml.AliasNode:
		return scalarEdit{}, fmt.Errorf("*%s is an alias of a shared value; replace it with a literal value", n.Value)
	case n.Anchor != "":
		return scalarEdit{}, fmt.Errorf("the value has the anchor &%s and may be shared; use a literal value where it should change", n.Anchor)
	}
	e := scalarEdit{node: n, start: l.offset(n), value: value, token: quoteLike(n, value)}
	var err error
	if e.end, err = l.scalarEnd(n, e.start); err != nil {
		return e, err
	}
	if e.start == e.end && e.start > 0 && l.file[e.start-1] != ' ' { // "digest:", without a value
		e.token = " " + e.token
	}
	return e, nil
}

// scalarEnd returns the end offset of the scalar that starts at start.
func (l *lineIndex) scalarEnd(n *yaml.Node, start int) (int, error) {
	text, quote := l.file[start:], quoteChar(n)
	if quote == 0 && n.Style&(yaml.LiteralStyle|yaml.FoldedStyle|yaml.TaggedStyle) == 0 && bytes.HasPrefix(text, []byte(n.Value)) {
		return start + len(n.Value), nil
	}
	if quote == 0 || len(text) == 0 || text[0] != quote {
		return 0, errors.New("the value spans multiple lines or has a tag; use a plain string on one line")
	}
	for i := 1; i < len(text) && text[i] != '\r' && text[i] != '\n'; i++ {
		switch {
		case quote == '"' && text[i] == '\\', quote == '\'' && text[i] == quote && i+1 < len(text) && text[i+1] == quote:
			i++
		case text[i] == quote:
			return start + i + 1, nil
		}
	}
	return 0, errors.New("the value spans multiple lines; put it on one line")
}

func quoteChar(n *yaml.Node) byte {
	switch {
	case n.Style&yaml.SingleQuotedStyle != 0:
		return '\''
	case n.Style&yaml.DoubleQuotedStyle != 0:
		return '"'
	}
	return 0
}

// quoteLike quotes value in the style of n. If n is unquoted, it adds quotes only if
// a reader could otherwise misread the value.
func quoteLike(n *yaml.Node, value string) string {
	quote := quoteChar(n)
	if quote == 0 && (isPlainString(value) || keepsPlainType(n.Value, value)) {
		return value
	}
	if quote == '\'' {
		return "'" + strings.ReplaceAll(value, "'", "''") + "'"
	}
	return `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(value) + `"`
}

var (
	// boolPattern and numberPattern match what YAML 1.1 or 1.2 may read as a boolean or
	// a number. Helm and Kubernetes use YAML 1.1.
	boolPattern   = regexp.MustCompile(`^(?i:y|n|yes|no|on|off|true|false)$`)
	numberPattern = regexp.MustCompile(`^[-+]?(0[xX][0-9a-fA-F_]+|0[oObB][0-9_]+|(\d[\d_]*(:[0-5]?\d)*(\.[\d_]*)?|\.\d[\d_]*)([eE][-+]?[\d_]+)?)$`)
)

// isPlainString reports whether value, without quotes, is read as the same string in
// any position and any version of YAML.
func isPlainString(value string) bool {
	if strings.ContainsAny(value, ",[]{}?") || strings.HasPrefix(value, ":") || value == "-" || value == "=" || boolPattern.MatchString(value) || numberPattern.MatchString(value) {
		return false
	}
	var alone yaml.Node
	if yaml.Load([]byte(value), &alone) != nil || len(alone.Content) != 1 {
		return false
	}
	s := alone.Content[0]
	return s.Kind == yaml.ScalarNode && s.Style == 0 && s.Value == value && s.Tag == "!!str"
}

// keepsPlainType reports whether two unquoted values are both booleans or both numbers.
// The new number must print as it is written: Helm prints 1.10 as 1.1, and 1000000 as
// 1e+06.
func keepsPlainType(old, value string) bool {
	if boolPattern.MatchString(old) {
		return value == "true" || value == "false" || !strings.EqualFold(old, "true") && !strings.EqualFold(old, "false") && boolPattern.MatchString(value)
	}
	number, err := strconv.ParseFloat(value, 64)
	return err == nil && numberPattern.MatchString(old) && numberPattern.MatchString(value) &&
		!strings.Contains(value, "e") && value != "-0" && fmt.Sprint(number) == value
}

// pathSegment is one step of a Replace path.
type pathSegment struct {
	key         string // mapping key
	recursive   bool   // match key at any depth
	index       int    // list index, used if neither key nor filterPath is set
	filterPath  []string
	filterValue string // the value required at filterPath
}

var pathSegmentPattern = regexp.MustCompile(`^(?:(\.\.?)?([^.\[\]]+)|\["([^"]+)"\]|\[(\d+)\]|\[([^="\[\]]+)=([^\[\]]*)\])`)

func parsePath(path string) (segments []pathSegment, err error) {
	for rest := path; rest != ""; {
		m := pathSegmentPattern.FindStringSubmatch(rest)
		if m == nil || m[1] == "." && len(segments) == 0 || m[1] == "" && m[2] != "" && len(segments) > 0 {
			return nil, fmt.Errorf("invalid path %q at %q; use a path such as images[name=shop].digest", path, rest)
		}
		h := pathSegment{key: m[2] + m[3], recursive: m[1] == "..", filterValue: m[6]}
		if m[4] != "" {
			if h.index, err = strconv.Atoi(m[4]); err != nil {
				return nil, fmt.Errorf("invalid path %q: index %s is too large", path, m[4])
			}
		}
		if m[5] != "" {
			h.filterPath = strings.Split(m[5], ".")
		}
		segments, rest = append(segments, h), rest[len(m[0]):]
	}
	if len(segments) == 0 {
		return nil, fmt.Errorf("the path is empty; use a path such as images[name=shop].digest")
	}
	return segments, nil
}

// selectPath returns the nodes that a path selects from the given nodes.
func selectPath(nodes []*yaml.Node, path []pathSegment) []*yaml.Node {
	for _, h := range path {
		nodes = h.selectFrom(nodes)
	}
	return nodes
}

// valuesOfKey returns the values of a key in a mapping. It returns all values of a
// duplicate key, because readers disagree about which one counts.
func valuesOfKey(n *yaml.Node, key string) (values []*yaml.Node) {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); i += 2 {
		if k := n.Content[i]; k.Kind == yaml.ScalarNode && k.Value == key {
			values = append(values, n.Content[i+1])
		}
	}
	return values
}

// selectFrom returns the nodes that the segment selects from the given nodes.
func (h pathSegment) selectFrom(nodes []*yaml.Node) (to []*yaml.Node) {
	for _, n := range nodes {
		switch {
		case h.recursive:
			to = append(to, h.findRecursive(n)...)
		case h.key != "":
			to = append(to, valuesOfKey(n, h.key)...)
		case h.filterPath == nil:
			if n.Kind == yaml.SequenceNode && h.index < len(n.Content) {
				to = append(to, n.Content[h.index])
			}
		case n.Kind == yaml.SequenceNode:
			to = append(to, h.selectFrom(n.Content)...)
		case h.matchesFilter(n):
			to = append(to, n)
		}
	}
	return to
}

// findRecursive returns the values of the segment's key at any depth.
func (h pathSegment) findRecursive(n *yaml.Node) (found []*yaml.Node) {
	found = valuesOfKey(n, h.key)
	for _, c := range n.Content {
		found = append(found, h.findRecursive(c)...)
	}
	return found
}

func (h pathSegment) matchesFilter(n *yaml.Node) bool {
	for _, key := range h.filterPath {
		v := valueSlot(n, key)
		if v == nil {
			return false
		}
		n = *v
	}
	return n.Kind == yaml.ScalarNode && n.Value == h.filterValue
}
