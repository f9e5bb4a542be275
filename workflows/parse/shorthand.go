package parse

import (
	"fmt"
	"reflect"
	"slices"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/workflows"
)

// shorthandExpander rewrites the YAML tree of a workflow so that it has none of the keys
// of workflows.WorkflowShorthand and workflows.TriggerShorthand. Each node that it adds
// has the position of the key that caused it, so problems point at the user's text.
//
// Stored definitions are expanded again whenever they are loaded. A change to an existing
// expansion therefore changes how old runs replay.
type shorthandExpander struct {
	*decoder
	spec        *yaml.Node
	repository  *yaml.Node   // the value of spec.repository, or nil
	buildInputs []*yaml.Node // the with of each build task that inherits the commit and names no branch
	nodesLeft   int          // how many more nodes the expanded tree may have
}

// expandShorthand returns the tree of a workflow without shorthand. It returns root
// itself for other documents, and for a workflow whose templates are not all known.
func (d *decoder) expandShorthand(root *yaml.Node) *yaml.Node {
	spec := valueOf(root, "spec")
	if textOf(valueOf(root, "kind")) != workflows.KindWorkflow || !usesShorthand(spec) {
		return root
	}
	if under := d.src.templates; valueOf(spec, "extends") != nil && (len(under) == 0 || under[len(under)-1].extendsAnother) {
		return root
	}
	x := &shorthandExpander{decoder: d, nodesLeft: maxNodes}
	expanded := inlineAliases(root, 0, &x.nodesLeft)
	if x.nodesLeft >= 0 {
		x.spec = valueOf(expanded, "spec")
		x.takeRepository()
		hasSteps := x.expandSteps()
		x.inheritSecrets(hasSteps)
		x.inheritSource(textOf(valueOf(valueOf(expanded, "metadata"), "name")))
		x.expandTriggers()
	}
	if x.nodesLeft < 0 {
		d.limitExceeded, d.incomplete = true, true
		d.errorAt(root, "", "too-large", fmt.Sprintf("the expanded document has more than %d nodes or %d levels", maxNodes, maxDepth), "split the document")
		return root
	}
	return expanded
}

func usesShorthand(spec *yaml.Node) bool {
	return hasKeyOf[workflows.WorkflowShorthand](spec) || slices.ContainsFunc(itemsOf(valueOf(spec, "triggers")), hasKeyOf[workflows.TriggerShorthand])
}

// hasKeyOf reports whether a mapping has any key of the struct T.
func hasKeyOf[T any](n *yaml.Node) bool {
	return hasAnyKey(n, yamlKeys(reflect.TypeFor[T]())...)
}

func hasAnyKey(n *yaml.Node, keys ...string) bool {
	return slices.ContainsFunc(keys, func(key string) bool { return valueOf(n, key) != nil })
}

// inlineAliases returns a copy of a tree in which no node is shared, so that it can be
// edited. nodesLeft becomes negative if the tree is too large or too deep.
func inlineAliases(n *yaml.Node, depth int, nodesLeft *int) *yaml.Node {
	if *nodesLeft--; *nodesLeft < 0 || depth > maxDepth {
		*nodesLeft = -1
		return n
	}
	c := new(*resolveAlias(n))
	c.Anchor, c.Content = "", slices.Clone(c.Content)
	for i, child := range c.Content {
		c.Content[i] = inlineAliases(child, depth+1, nodesLeft)
	}
	return c
}

// valueOf returns the value of key in a mapping. It returns nil if there is no such key,
// or if n is nil or not a mapping.
func valueOf(n *yaml.Node, key string) *yaml.Node {
	if n == nil {
		return nil
	}
	if slot := valueSlot(resolveAlias(n), key); slot != nil {
		return resolveAlias(*slot)
	}
	return nil
}

// textOf returns the text of a scalar, and "" for any other node.
func textOf(n *yaml.Node) string {
	if n == nil || n.Kind != yaml.ScalarNode || isNull(n) {
		return ""
	}
	return n.Value
}

// itemsOf returns the elements of a list, and nil for any other node.
func itemsOf(n *yaml.Node) []*yaml.Node {
	if n == nil || n.Kind != yaml.SequenceNode {
		return nil
	}
	return n.Content
}

// valuesOf returns the values of a mapping, and nil for any other node.
func valuesOf(n *yaml.Node) (values []*yaml.Node) {
	for i := 1; n != nil && n.Kind == yaml.MappingNode && i < len(n.Content); i += 2 {
		values = append(values, n.Content[i])
	}
	return values
}

// takeKey removes a key from a mapping and returns its nodes and its index in Content.
// The nodes are nil if there is no such key. A duplicate is reported and removed too.
func (x *shorthandExpander) takeKey(n *yaml.Node, path, name string) (taken keyValueNodes, index int) {
	for i := 0; n.Kind == yaml.MappingNode && i+1 < len(n.Content); {
		key := n.Content[i]
		if key.Value != name {
			i += 2
			continue
		}
		if taken.key == nil {
			taken, index = keyValueNodes{key, n.Content[i+1]}, i
		} else {
			x.errorAt(key, workflows.Join(path, name), "duplicate-key", fmt.Sprintf("key %q is already defined on line %d", name, x.pos(taken.key).Line), "keep one of them")
		}
		n.Content = slices.Delete(n.Content, i, i+2)
	}
	return taken, index
}

// textAt returns a string node with the position of at.
func textAt(at *yaml.Node, text string) *yaml.Node {
	return &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: text, Line: at.Line, Column: at.Column}
}

// mappingAt returns a mapping of strings with the position of at.
func mappingAt(at *yaml.Node, pairs ...string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Style: yaml.FlowStyle, Line: at.Line, Column: at.Column}
	for _, text := range pairs {
		n.Content = append(n.Content, textAt(at, text))
	}
	return n
}

// listAt returns a list with the position of at.
func listAt(at *yaml.Node, items ...*yaml.Node) *yaml.Node {
	return &yaml.Node{Kind: yaml.SequenceNode, Tag: "!!seq", Style: yaml.FlowStyle, Line: at.Line, Column: at.Column, Content: items}
}

// setDefault adds a key to a mapping unless it has the key. why is the comment that
// Annotate shows. The decoder reports an n that is not a mapping.
func setDefault(n *yaml.Node, key string, value *yaml.Node, why string) {
	if n.Kind == yaml.MappingNode && valueOf(n, key) == nil {
		setLineComment(value, why)
		n.Content = append(n.Content, textAt(value, key), value)
	}
}

// ensureMapping returns the value of a key, which becomes an empty mapping at the position
// of at if it is missing or null. A new key comes before states.
func ensureMapping(n *yaml.Node, key string, at *yaml.Node) *yaml.Node {
	value := valueOf(n, key)
	if value == nil {
		value = mappingAt(at)
		insertBeforeStates(n, textAt(at, key), value)
	} else if isNull(value) {
		*value = *mappingAt(value)
	}
	return value
}

// insertBeforeStates adds a key to a mapping, before states if it has that key.
func insertBeforeStates(n, key, value *yaml.Node) {
	i := 0
	for i < len(n.Content) && n.Content[i].Value != "states" {
		i += 2
	}
	n.Content = slices.Insert(n.Content, min(i, len(n.Content)), key, value)
}

// useBlockStyleAroundComments switches each collection that contains a comment to block
// style. It reports whether n has or contains a comment.
func useBlockStyleAroundComments(n *yaml.Node) bool {
	contains := false
	for _, child := range n.Content {
		contains = useBlockStyleAroundComments(child) || contains
	}
	if contains {
		n.Style &^= yaml.FlowStyle
	}
	if n.Kind != yaml.ScalarNode && n.Style&yaml.FlowStyle == 0 && n.LineComment != "" && len(n.Content) > 0 { // a block has no line of its own
		first := n.Content[0]
		first.HeadComment, n.LineComment = strings.TrimSpace(n.LineComment+"\n"+first.HeadComment), ""
	}
	return contains || n.LineComment != ""
}
