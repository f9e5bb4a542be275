package parse

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/internal/keys"
)

// EncodeScenario encodes a scenario as a YAML document that round-trips. Empty
// values are omitted.
func EncodeScenario(s *workflows.Scenario) ([]byte, error) {
	root := mappingNode("apiVersion", workflows.APIVersion, "kind", workflows.KindScenario)
	body := encodeValue(reflect.ValueOf(s).Elem())
	for i := 1; i < len(body.Content); i += 2 {
		if body.Content[i-1].Value == "spec" {
			body.Content[i].Style &^= yaml.FlowStyle
		}
	}
	root.Content = append(root.Content, body.Content...)
	text, err := marshalYAML(root)
	if err != nil {
		return nil, fmt.Errorf("scenario %s: %w", s.Metadata.Name, err)
	}
	return text, nil
}

func mappingNode(pairs ...string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.MappingNode}
	for _, text := range pairs {
		n.Content = append(n.Content, scalarNode(text))
	}
	return n
}

// scalarNode returns the YAML node for a scalar value.
func scalarNode(v any) *yaml.Node {
	n := &yaml.Node{}
	if err := n.Encode(v); err != nil {
		return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: fmt.Sprint(v)} // unreachable: strings, numbers and booleans always encode
	}
	return n
}

// encodeValue returns the YAML node for a value, or nil if it is empty. Small
// structures use flow style.
func encodeValue(v reflect.Value) *yaml.Node {
	if v.Kind() == reflect.Pointer || v.Kind() == reflect.Interface {
		if v.IsNil() {
			return nil
		}
		return encodeValue(v.Elem())
	}
	if d, ok := v.Interface().(workflows.Duration); ok {
		if d == 0 {
			return nil
		}
		return scalarNode(workflows.ShortDuration(time.Duration(d)))
	}
	switch v.Kind() {
	case reflect.Struct:
		n := &yaml.Node{Kind: yaml.MappingNode}
		for _, k := range keys.Of(v.Type()) {
			if value := encodeValue(v.FieldByIndex(k.Index)); value != nil {
				n.Content = append(n.Content, scalarNode(k.Name), value)
			}
		}
		if len(n.Content) == 0 {
			return nil
		}
		return useFlowIfShort(n)
	case reflect.Map:
		if v.Len() == 0 {
			return nil
		}
		return encodeMap(v)
	case reflect.Slice:
		if v.IsNil() {
			return nil
		}
		if allowsBareElement(v.Type()) && v.Len() == 1 {
			if one := encodeValue(v.Index(0)); one != nil {
				return one
			}
		}
		n := &yaml.Node{Kind: yaml.SequenceNode}
		for i := range v.Len() {
			switch value := encodeValue(v.Index(i)); {
			case value != nil:
				n.Content = append(n.Content, value)
			case v.Index(i).Kind() == reflect.Pointer: // encode an empty struct, such as a TaskAnswer, as {}
				n.Content = append(n.Content, &yaml.Node{Kind: yaml.MappingNode, Style: yaml.FlowStyle})
			default:
				n.Content = append(n.Content, scalarNode(v.Index(i).Interface()))
			}
		}
		return useFlowIfShort(n)
	}
	if v.IsZero() && v.Kind() != reflect.Int64 && v.Kind() != reflect.Float64 {
		return nil
	}
	return scalarNode(v.Interface())
}

// encodeMap encodes a map. It keeps 0 and false, because they were set explicitly.
func encodeMap(v reflect.Value) *yaml.Node {
	n := &yaml.Node{Kind: yaml.MappingNode}
	for _, k := range keys.Sorted(v) {
		x := v.MapIndex(k)
		value := encodeValue(x)
		if value == nil {
			value = scalarNode(x.Interface())
		}
		n.Content = append(n.Content, scalarNode(k.String()), value)
	}
	return useFlowIfShort(n)
}

// maxFlowWidth is the length at which a node becomes too long for flow style and
// uses block style.
const maxFlowWidth = 100

// useFlowIfShort switches a node to flow style if it fits on one line.
func useFlowIfShort(n *yaml.Node) *yaml.Node {
	if flowWidth(n) < maxFlowWidth && !slices.ContainsFunc(n.Content, func(c *yaml.Node) bool { return c.Kind != yaml.ScalarNode && c.Style&yaml.FlowStyle == 0 }) {
		n.Style |= yaml.FlowStyle
	}
	return n
}

func flowWidth(n *yaml.Node) int {
	sum := len(n.Value) + 2
	for _, c := range n.Content {
		sum += flowWidth(c)
	}
	return sum
}

// marshalYAML encodes a tree without escaping printable characters. The library
// escapes those above U+FFFF, such as emoji, so they are swapped for private-use
// characters during encoding.
func marshalYAML(root *yaml.Node) ([]byte, error) {
	var text strings.Builder
	mapStrings(root, func(s string) string { text.WriteString(s); return s })
	all := text.String()
	var to, back []string
	standIn := '\uE000'
	seen := map[rune]bool{}
	for _, r := range all {
		if r <= '\uFFFF' || seen[r] {
			continue
		}
		seen[r] = true
		for strings.ContainsRune(all, standIn) {
			standIn++
		}
		if standIn > '\uF8FF' { // out of private-use characters
			break
		}
		to, back = append(to, string(r), string(standIn)), append(back, string(standIn), string(r))
		standIn++
	}
	if len(to) > 0 {
		mapStrings(root, strings.NewReplacer(to...).Replace)
	}
	var b bytes.Buffer
	d, err := yaml.NewDumper(&b, yaml.WithIndent(2), yaml.WithLineWidth(-1))
	if err == nil {
		err = errors.Join(d.Dump(root), d.Close())
	}
	return []byte(strings.NewReplacer(back...).Replace(b.String())), err
}

// mapStrings applies change to every value and comment in a tree.
func mapStrings(n *yaml.Node, change func(string) string) {
	for _, s := range []*string{&n.Value, &n.HeadComment, &n.LineComment, &n.FootComment} {
		*s = change(*s)
	}
	for _, child := range n.Content {
		mapStrings(child, change)
	}
}

// Added is the prefix of the comments that Annotate adds.
const Added = "+ "

// Annotate returns a document with the edits applied, as valid YAML. It keeps the
// author's content and comments, and marks each addition with a comment that starts
// with Added.
func Annotate(doc Document, edits []workflows.Edit) ([]byte, error) {
	return annotate(doc, nil, edits)
}

// Annotate is like the function Annotate, but also includes what the document
// inherits from its templates.
func (s *Set) Annotate(doc Document, edits []workflows.Edit) ([]byte, error) {
	texts := map[string]*source{}
	for _, d := range s.Documents {
		if d.Kind == workflows.KindWorkflowTemplate {
			texts[d.Name] = storedSource(d).src
		}
	}
	var under []*source
	if w := s.catalog.Workflows[doc.Name]; w != nil && doc.Kind == workflows.KindWorkflow {
		under = newTemplateChains(s.catalog, texts).sourcesOf(w)
	}
	return annotate(doc, under, edits)
}

func annotate(doc Document, under []*source, edits []workflows.Edit) ([]byte, error) {
	u := decodeDocument(newSource(doc.Origin.Pos.File, doc.Origin.Pos.Line, doc.Source), File{Name: doc.Origin.Pos.File}, under...)
	root := u.dec.nodesByPath[""].value
	if root == nil {
		return nil, fmt.Errorf("cannot read %s %s", doc.Kind, doc.Name)
	}
	for _, e := range edits {
		u.applyEdit(e)
	}
	useBlockStyleAroundComments(root)
	text, err := marshalYAML(root)
	if err != nil {
		return nil, fmt.Errorf("%s %s: %w", doc.Kind, doc.Name, err)
	}
	return text, nil
}

// applyEdit edits a mapping in the tree. It skips a mapping that is, or is inside,
// an alias, because that is shared.
func (u *documentUnit) applyEdit(e workflows.Edit) {
	spot, ok := u.dec.nodesByPath[e.Path]
	if !ok || spot.value == nil {
		return
	}
	for path := e.Path; ; path = workflows.Parent(path) {
		above, ok := u.dec.nodesByPath[path]
		if ok && above.value != nil && above.value.Kind == yaml.AliasNode {
			return
		}
		if ok && above.value != nil {
			above.value.Style &^= yaml.FlowStyle // comments need block style
		}
		if path == "" {
			break
		}
	}
	n := spot.value
	if n.Kind != yaml.MappingNode {
		return
	}
	for i := 0; i+1 < len(n.Content); {
		if slices.Contains(e.Drop, n.Content[i].Value) {
			n.Content = slices.Delete(n.Content, i, i+2)
			continue
		}
		i += 2
	}
	for _, p := range e.Set {
		value := editValueNode(p.Value)
		setLineComment(value, p.Why)
		if i := slices.IndexFunc(n.Content, func(k *yaml.Node) bool { return k.Value == p.Key && k.Kind == yaml.ScalarNode }); i >= 0 && i%2 == 0 {
			n.Content[i+1] = value
			continue
		}
		n.Content = append(n.Content, scalarNode(p.Key), value)
	}
	above := spot.key
	if above == nil && len(n.Content) > 0 {
		above = n.Content[0] // a list element has no key, so put the comment above its first child
	}
	if above != nil {
		above.HeadComment = appendCommentLines(above.HeadComment, e.Above)
	}
}

// appendCommentLines appends lines to a comment, each prefixed with Added.
func appendCommentLines(comment string, lines []string) string {
	for _, line := range lines {
		if comment != "" {
			comment += "\n"
		}
		comment += "# " + Added + strings.Join(strings.Fields(line), " ")
	}
	return comment
}

func setLineComment(n *yaml.Node, why string) {
	if why != "" {
		n.LineComment = "# " + Added + why
	}
}

// editValueNode returns the YAML node for a value in an Edit.
func editValueNode(v any) *yaml.Node {
	switch x := v.(type) {
	case workflows.Aside:
		n := editValueNode(x.Value)
		setLineComment(n, x.Why)
		return n
	case []workflows.Pair:
		n := &yaml.Node{Kind: yaml.MappingNode, Style: yaml.FlowStyle}
		for _, p := range x {
			n.Content = append(n.Content, scalarNode(p.Key), editValueNode(p.Value))
		}
		return n
	case []any:
		n := &yaml.Node{Kind: yaml.SequenceNode}
		plain := true
		for _, item := range x {
			c := editValueNode(item)
			plain = plain && c.Kind == yaml.ScalarNode
			n.Content = append(n.Content, c)
		}
		if plain {
			n.Style = yaml.FlowStyle
		}
		return n
	}
	return scalarNode(v)
}
