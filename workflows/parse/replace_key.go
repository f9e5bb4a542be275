package parse

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"
)

// AddKey adds the last key of path, with a string value, to a mapping in an arbitrary
// YAML file. The rest of path, in the syntax of Replace, must select exactly one
// mapping, which must not have the key. No existing byte of the file changes.
func AddKey(file []byte, path, value string) ([]byte, error) {
	docs, parent, key, err := findParent(file, path)
	if err != nil {
		return nil, err
	}
	if len(valuesOfKey(parent, key)) > 0 {
		return nil, fmt.Errorf("cannot add %s: the key already exists", path)
	}
	style := &yaml.Node{}
	if len(parent.Content) > 0 {
		style.Style = parent.Content[0].Style & yaml.DoubleQuotedStyle // so that JSON stays JSON
	}
	at, text, index := newLineIndex(file).planInsert(parent, quoteLike(style, key)+": "+quoteLike(style, value))
	parent.Content = slices.Insert(parent.Content, index,
		&yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: key}, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: value})
	out := slices.Concat(file[:at], []byte(text), file[at:])
	if !parsesTo(out, docs) {
		return nil, fmt.Errorf("cannot add %s without changing the rest of the file; add the key manually", path)
	}
	return out, nil
}

// RemoveKey reverses AddKey. The value of the key must be a scalar on one line.
func RemoveKey(file []byte, path string) ([]byte, error) {
	docs, parent, key, err := findParent(file, path)
	if err != nil {
		return nil, err
	}
	values := valuesOfKey(parent, key)
	if len(values) == 1 && values[0].Kind == yaml.ScalarNode {
		index := slices.Index(parent.Content, values[0]) - 1
		start, end, err := newLineIndex(file).entryRange(parent, index)
		parent.Content = slices.Delete(parent.Content, index, index+2)
		if out := slices.Concat(file[:start], file[end:]); err == nil && parsesTo(out, docs) {
			return out, nil
		}
	}
	return nil, fmt.Errorf("cannot remove %s without changing the rest of the file; remove the key manually", path)
}

// findParent returns the documents of a file, the last key of path, and the mapping
// that the key belongs in.
func findParent(file []byte, path string) (docs []*yaml.Node, parent *yaml.Node, key string, err error) {
	segments, err := parsePath(path)
	if err != nil {
		return nil, nil, "", err
	}
	last := segments[len(segments)-1]
	if last.key == "" || last.recursive {
		return nil, nil, "", fmt.Errorf("cannot add or remove %s: the path must end with a key, such as image.tag", path)
	}
	if docs, err = parseDocuments(file); err != nil {
		return nil, nil, "", err
	}
	parents := slices.DeleteFunc(slices.Clone(selectPath(docs, segments[:len(segments)-1])), func(n *yaml.Node) bool { return n.Kind != yaml.MappingNode })
	if len(parents) != 1 {
		return nil, nil, "", fmt.Errorf("cannot add or remove %s: the path before the key %s must match one mapping, but matches %d", path, last.key, len(parents))
	}
	return docs, parents[0], last.key, nil
}

// planInsert returns the offset and text that add an entry to a mapping, and the
// entry's index in the mapping's content. In a block mapping, the entry follows the
// last one that fits on a line. Otherwise it comes first.
func (l *lineIndex) planInsert(mapping *yaml.Node, entry string) (at int, text string, index int) {
	if len(mapping.Content) == 0 {
		at = l.offset(mapping)
		return at + bytes.IndexByte(l.file[at:], '{') + 1, entry, 0
	}
	first := mapping.Content[0]
	if mapping.Style&yaml.FlowStyle != 0 {
		return l.offset(first), entry + ", ", 0
	}
	newline := "\n"
	if bytes.Contains(l.file, []byte("\r\n")) {
		newline = "\r\n"
	}
	newline += strings.Repeat(" ", first.Column-1)
	for i := len(mapping.Content) - 1; i > 0; i -= 2 {
		if value := mapping.Content[i]; value.Kind == yaml.ScalarNode && value.Line == mapping.Content[i-1].Line {
			if end, err := l.scalarEnd(value, l.offset(value)); err == nil {
				return l.lineEnd(end), newline + entry, i + 1
			}
		}
	}
	return l.offset(first), entry + newline, 0
}

// entryRange returns the byte range of the mapping entry whose key has the given index,
// including its separator.
func (l *lineIndex) entryRange(mapping *yaml.Node, index int) (start, end int, err error) {
	key, value := mapping.Content[index], mapping.Content[index+1]
	start = l.offset(key)
	if end, err = l.scalarEnd(value, l.offset(value)); err != nil {
		return 0, 0, err
	}
	flow := mapping.Style&yaml.FlowStyle != 0
	switch rest := l.file[end:]; {
	case flow:
		return start, len(l.file) - len(bytes.TrimLeft(rest, ", ")), nil
	case index == 0:
		return start, len(l.file) - len(bytes.TrimLeft(rest, " \r\n")), nil
	}
	before := bytes.TrimRight(l.file[:start], " ")
	return len(bytes.TrimSuffix(bytes.TrimSuffix(before, []byte("\n")), []byte("\r"))), l.lineEnd(end), nil
}

// lineEnd returns the offset of the first line break at or after an offset.
func (l *lineIndex) lineEnd(at int) int {
	if i := bytes.IndexAny(l.file[at:], "\r\n"); i >= 0 {
		return at + i
	}
	return len(l.file)
}
