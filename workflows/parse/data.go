package parse

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/workflows"
)

// template is the Program of a workflows.Data that contains expressions.
type template struct {
	root any // a constant, *program, stringTemplate, listTemplate or mapTemplate
	refs [][]string
}

// Template nodes that contain expressions. Values of any other type, except
// *program, are constants.
type (
	stringTemplate []any // parts to concatenate
	listTemplate   []any
	mapTemplate    map[string]any
)

func isConstant(v any) bool {
	switch v.(type) {
	case *program, stringTemplate, listTemplate, mapTemplate:
		return false
	}
	return true
}

func (t *template) Refs() [][]string { return t.refs }

// Literals returns the literal parts of a string template.
func (t *template) Literals() (pieces []string) {
	text, _ := t.root.(stringTemplate)
	for _, p := range text {
		if piece, ok := p.(string); ok {
			pieces = append(pieces, piece)
		}
	}
	return pieces
}

// Eval returns the data with its expressions evaluated. Timestamps and durations
// become strings, because data is stored as JSON, and an empty optional becomes nil.
func (t *template) Eval(ctx context.Context, scope map[string]any) (any, error) {
	return evalTemplateNode(ctx, scope, t.root)
}

// maxInterpolatedBytes is the maximum length of an interpolated string.
const maxInterpolatedBytes = 1 << 20

func evalTemplateNode(ctx context.Context, scope map[string]any, part any) (any, error) {
	switch x := part.(type) {
	case *program:
		v, err := x.Eval(ctx, scope)
		return toJSONValue(v), err
	case stringTemplate:
		var b strings.Builder
		for _, p := range x {
			v, err := evalTemplateNode(ctx, scope, p)
			if err == nil {
				err = writeInterpolated(&b, v)
			}
			if err != nil {
				return nil, err
			}
			if b.Len() > maxInterpolatedBytes {
				return nil, fmt.Errorf("the interpolated string is longer than %d bytes", maxInterpolatedBytes)
			}
		}
		return b.String(), nil
	case listTemplate:
		out := make([]any, len(x))
		for i, p := range x {
			var err error
			if out[i], err = evalTemplateNode(ctx, scope, p); err != nil {
				return nil, err
			}
		}
		return out, nil
	case mapTemplate:
		out := make(map[string]any, len(x))
		for _, key := range sortedKeys(x) { // sorted, so that the first error is deterministic
			var err error
			if out[key], err = evalTemplateNode(ctx, scope, x[key]); err != nil {
				return nil, err
			}
		}
		return out, nil
	}
	return part, nil
}

// toJSONValue converts the timestamps and durations in v to strings.
func toJSONValue(v any) any {
	switch x := v.(type) {
	case time.Time:
		return x.UTC().Format(time.RFC3339Nano)
	case time.Duration:
		return x.String()
	case []any:
		for i := range x {
			x[i] = toJSONValue(x[i])
		}
	case map[string]any:
		for k := range x {
			x[k] = toJSONValue(x[k])
		}
	}
	return v
}

// writeInterpolated appends the string form of a value to b.
func writeInterpolated(b *strings.Builder, v any) error {
	switch x := v.(type) {
	case nil:
	case string:
		b.WriteString(x)
	case float64:
		b.WriteString(strconv.FormatFloat(x, 'f', -1, 64))
	case bool, int64:
		fmt.Fprint(b, x)
	default:
		text, err := json.Marshal(x)
		if err != nil {
			return err
		}
		b.Write(text)
	}
	return nil
}

// compileData compiles a Data value. want is its declared type, or "" for any.
func (c *compiler) compileData(d *workflows.Data, sc *scope, path string, want workflows.Type) {
	if d == nil {
		return
	}
	n := c.unit.dec.dataNodes[d]
	if n == nil {
		return // decoding failed, which is already reported
	}
	before := len(c.unit.dec.problems)
	c.current, c.dataRefs = d, nil
	root := c.compileDataNode(n, sc, path, want)
	if len(c.unit.dec.problems) > before && !c.unit.active {
		return
	}
	c.reads = append(c.reads, c.dataRefs...)
	if !isConstant(root) {
		d.Program = &template{root: root, refs: minimalPaths(c.dataRefs)}
	} else if want != "" {
		c.checkConstantType(d.Value, n, path, want)
	}
}

// checkConstantType checks a constant against its declared type.
func (c *compiler) checkConstantType(value any, n *yaml.Node, path string, want workflows.Type) {
	if value == nil {
		return // null is the same as omitting the key
	}
	_, err := want.Conform(value)
	if mismatch, ok := errors.AsType[*workflows.TypeError](err); ok {
		c.unit.dec.errorAt(n, path, "wrong-type", fmt.Sprintf("%s: %s", lastKey(path), mismatch.Detail()), "")
	}
}

func (c *compiler) compileDataNode(n *yaml.Node, sc *scope, path string, want workflows.Type) any {
	n = resolveAlias(n)
	name, elem := want.Split()
	if name != "list" && name != "map" {
		elem = ""
	}
	switch n.Kind {
	case yaml.SequenceNode:
		return c.compileDataList(n, sc, path, name, elem)
	case yaml.MappingNode:
		return c.compileDataMap(n, sc, path, name, elem)
	}
	if n.ShortTag() != "!!str" || !strings.Contains(n.Value, "${{") {
		return newDecoder(c.unit.src).decodeAny(n, "") // its problems were reported during decoding
	}
	return c.compileInterpolation(n, sc, path, want)
}

func (c *compiler) compileDataList(n *yaml.Node, sc *scope, path, name string, elem workflows.Type) any {
	out, fixed := make([]any, len(n.Content)), true
	for i, x := range n.Content {
		out[i] = c.compileDataNode(x, sc, indexPath(path, i), elem)
		fixed = fixed && isConstant(out[i])
	}
	if fixed {
		return out
	}
	c.checkContainerType(n, path, name, "list")
	return listTemplate(out)
}

func (c *compiler) compileDataMap(n *yaml.Node, sc *scope, path, name string, elem workflows.Type) any {
	out, fixed := map[string]any{}, true
	for i := 0; i+1 < len(n.Content); i += 2 {
		key := n.Content[i].Value
		out[key] = c.compileDataNode(n.Content[i+1], sc, workflows.Join(path, key), elem)
		fixed = fixed && isConstant(out[key])
	}
	if fixed {
		return out
	}
	c.checkContainerType(n, path, name, "map")
	return mapTemplate(out)
}

// checkContainerType checks the outer type of a list or map that contains
// expressions. Its constants are checked at run time, when the result is converted
// to the declared type.
func (c *compiler) checkContainerType(n *yaml.Node, path, declared, is string) {
	if declared != "" && declared != "any" && declared != is {
		c.unit.dec.errorAt(n, path, "wrong-type", fmt.Sprintf("%[1]s must be %[3]s, got a %[2]s", lastKey(path), is, declared), "")
	}
}

// compileInterpolation compiles a string that contains ${{ … }}.
func (c *compiler) compileInterpolation(n *yaml.Node, sc *scope, path string, want workflows.Type) any {
	var out stringTemplate
	rest, at := n.Value, 0
	alone := false
	for {
		begin := strings.Index(rest, "${{")
		if begin < 0 {
			break
		}
		length := findClosingBraces(rest[begin+3:])
		if length < 0 {
			line, column := c.unit.src.locateInScalar(n, at+begin)
			c.unit.dec.problems = append(c.unit.dec.problems, c.unit.src.newProblem(line, column, "open-expression", path,
				"unclosed ${{", "close it with }}"))
			return n.Value
		}
		if begin > 0 {
			out = append(out, rest[:begin])
		}
		source := rest[begin+3 : begin+3+length]
		end := begin + 3 + length + 2
		alone = len(out) == 0 && strings.TrimSpace(rest[end:]) == ""
		wanted := workflows.Type("")
		if alone {
			wanted = want
		}
		if p := c.compileSource(n, at+begin+3, source, sc, path, wanted); p != nil {
			out, c.dataRefs = append(out, p), append(c.dataRefs, p.refs...)
		} else {
			out = append(out, "")
		}
		rest, at = rest[end:], at+end
		if alone {
			return out[0]
		}
	}
	if rest != "" {
		out = append(out, rest)
	}
	if name, _ := want.Split(); want != "" && !slices.Contains([]string{"any", "string", "duration", "timestamp"}, name) {
		c.unit.dec.errorAt(n, path, "wrong-type", fmt.Sprintf("%s must be %s, got an interpolated string", lastKey(path), want),
			"to keep the type of the value, use a single ${{ … }} with no surrounding text")
	}
	return out
}

// findClosingBraces returns the index of the }} that ends an expression, skipping
// nested braces and string literals. It returns -1 if there is none.
func findClosingBraces(text string) int {
	depth := 0
	var quote byte
	for i := 0; i < len(text); i++ {
		c := text[i]
		switch {
		case quote != 0 && c == '\\':
			i++
		case quote != 0:
			if c == quote {
				quote = 0
			}
		case c == '"' || c == '\'':
			quote = c
		case c == '{':
			depth++
		case c == '}' && depth > 0:
			depth--
		case c == '}' && i+1 < len(text) && text[i+1] == '}':
			return i
		}
	}
	return -1
}
