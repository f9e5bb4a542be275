package parse

import (
	"encoding"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/workflows"
)

// Limits on a document. They are far above normal use and far below what could
// exhaust resources.
const (
	maxDepth   = 64
	maxNodes   = 100_000 // counts visits, so each use of an alias counts again
	maxAliases = 64
)

// decoder decodes YAML nodes into a definition. It continues after a problem so that
// one pass finds them all.
type decoder struct {
	src         *source
	problems    []workflows.Problem
	nodesByPath map[string]keyValueNodes
	exprNodes   map[*workflows.Expr]*yaml.Node
	dataNodes   map[*workflows.Data]*yaml.Node

	suggestedKeys map[string]string // by the path of an unknown key: the key that was probably meant
	invalidPaths  []string          // paths whose shorthand could not be expanded, which is already reported

	visited       int
	aliases       int
	depth         int
	limitExceeded bool
	incomplete    bool // part of the document was skipped, and may be unbounded
}

// keyValueNodes are the YAML nodes of a key and its value. key is nil for the
// document root and for list elements.
type keyValueNodes struct{ key, value *yaml.Node }

func newDecoder(src *source) *decoder {
	return &decoder{src: src, suggestedKeys: map[string]string{}, nodesByPath: map[string]keyValueNodes{},
		exprNodes: map[*workflows.Expr]*yaml.Node{}, dataNodes: map[*workflows.Data]*yaml.Node{}}
}

var (
	exprType            = reflect.TypeFor[workflows.Expr]()
	dataType            = reflect.TypeFor[workflows.Data]()
	answersType         = reflect.TypeFor[[]*workflows.TaskAnswer]()
	quietType           = reflect.TypeFor[[]*workflows.Quiet]()
	metricsType         = reflect.TypeFor[[]*workflows.Metric]()
	patternsType        = reflect.TypeFor[workflows.Patterns]()
	textUnmarshalerType = reflect.TypeFor[encoding.TextUnmarshaler]()
	anyType             = reflect.TypeFor[any]()
)

// allowsBareElement reports whether a single element may be written in place of a
// list of this type.
func allowsBareElement(list reflect.Type) bool { return list == answersType || list == quietType }

// errorAt reports an error at a node.
func (d *decoder) errorAt(n *yaml.Node, path, code, message, hint string) {
	d.problems = append(d.problems, d.src.newProblem(n.Line, d.src.byteColumn(n.Line, n.Column), code, path, message, hint))
}

// warnAt reports a warning at a node.
func (d *decoder) warnAt(n *yaml.Node, path, code, message, hint string) {
	d.errorAt(n, path, code, message, hint)
	d.problems[len(d.problems)-1].Warning = true
}

// warnAccidentalComment warns if " #" in an unquoted scalar seems to start a comment
// by accident. With inExpression, an unbalanced quote also counts as evidence.
func (d *decoder) warnAccidentalComment(n *yaml.Node, path string, inExpression bool) {
	if n.Kind != yaml.ScalarNode || n.Style&(yaml.SingleQuotedStyle|yaml.DoubleQuotedStyle|yaml.LiteralStyle|yaml.FoldedStyle) != 0 {
		return
	}
	line := d.src.line(n.Line)
	rest, found := strings.CutPrefix(line[min(d.src.byteColumn(n.Line, n.Column)-1, len(line)):], n.Value)
	if !found || !strings.HasPrefix(strings.TrimLeft(rest, " \t"), "#") {
		return
	}
	rest = strings.TrimLeft(rest, " \t")
	open := strings.Count(n.Value, "${{") > strings.Count(n.Value, "}}") ||
		inExpression && (strings.Count(n.Value, `"`)%2 == 1 || strings.Count(n.Value, "'")%2 == 1)
	if open || accidentalCommentPattern.MatchString(rest) {
		d.warnAt(n, path, "cut-off", fmt.Sprintf("the value is cut off at %s, which YAML treats as a comment", abbreviate(rest, 30)), "quote the whole value")
	}
}

// accidentalCommentPattern matches comments that were probably meant as text: #12,
// #${{ inputs.pr }}.
var accidentalCommentPattern = regexp.MustCompile(`^#([0-9]|\$\{\{)`)

// enterNode resolves an alias and enforces the limits on depth, size and aliases. It
// returns nil if the node must be skipped; otherwise the caller must call leaveNode.
func (d *decoder) enterNode(n *yaml.Node, path string) *yaml.Node {
	d.visited++
	if d.limitExceeded {
		d.incomplete = true
		return nil
	}
	if len(d.problems) > maxProblems {
		d.limitExceeded, d.incomplete = true, true
		d.errorAt(n, path, "too-many-problems", fmt.Sprintf("the document has more than %d problems", maxProblems), "the rest of the document was not checked")
		return nil
	}
	if n.Kind == yaml.AliasNode {
		d.aliases++
	}
	switch {
	case d.visited > maxNodes:
		d.limitExceeded, d.incomplete = true, true
		d.errorAt(n, path, "too-large", fmt.Sprintf("the document has more than %d nodes after expanding aliases", maxNodes), "split the document")
		return nil
	case d.depth >= maxDepth:
		d.incomplete = true
		d.errorAt(n, path, "too-deep", fmt.Sprintf("the document is nested more than %d levels deep", maxDepth), "")
		return nil
	case d.aliases > maxAliases:
		d.limitExceeded, d.incomplete = true, true
		d.errorAt(n, path, "too-many-aliases", fmt.Sprintf("the document has more than %d aliases", maxAliases), "replace aliases with their values")
		return nil
	}
	if n.Kind == yaml.AliasNode {
		if n.Alias == nil {
			return nil
		}
		n = n.Alias
	}
	d.depth++
	return n
}

func (d *decoder) leaveNode() { d.depth-- }

// decodeValue decodes a node into v, which must be addressable.
func (d *decoder) decodeValue(n *yaml.Node, v reflect.Value, path string) {
	at := n
	if n = d.enterNode(n, path); n == nil {
		return
	}
	defer d.leaveNode()
	if v.Kind() == reflect.Pointer {
		if v.IsNil() {
			v.Set(reflect.New(v.Type().Elem()))
		}
		v = v.Elem()
	}
	if d.rejectCustomTag(n, v.Type(), path) {
		return
	}
	switch v.Type() {
	case exprType:
		d.decodeExpr(at, n, v.Addr().Interface().(*workflows.Expr), path)
		return
	case dataType:
		data := v.Addr().Interface().(*workflows.Data)
		data.Pos, data.Value = d.pos(at), d.decodeAny(n, path)
		d.dataNodes[data] = n
		return
	case anyType:
		if x := d.decodeAny(n, path); x != nil {
			v.Set(reflect.ValueOf(x))
		}
		return
	}
	if isNull(n) && !slices.Contains([]reflect.Kind{reflect.Map, reflect.Slice}, v.Kind()) {
		d.errorAt(at, path, "empty-value", lastKey(path)+" has no value", "add a value, or remove the key")
		return
	}
	if v.Addr().Type().Implements(textUnmarshalerType) {
		d.decodeTextUnmarshaler(at, n, v, path)
		return
	}
	d.decodeByKind(at, n, v, path)
}

func (d *decoder) decodeByKind(at, n *yaml.Node, v reflect.Value, path string) {
	switch v.Kind() {
	case reflect.Struct:
		if p, ok := v.Addr().Interface().(*workflows.Promotion); ok && n.Kind == yaml.SequenceNode { // a list is shorthand for environments
			d.decodeSequence(at, n, reflect.ValueOf(&p.Environments).Elem(), path+".environments")
			return
		}
		d.decodeStruct(at, n, v, path)
	case reflect.Map:
		d.decodeMap(at, n, v, path)
	case reflect.Slice:
		d.decodeSequence(at, n, v, path)
	case reflect.String:
		if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!str" && n.ShortTag() != "!!timestamp" {
			hint := ""
			if n.Kind == yaml.ScalarNode {
				hint = "quote it"
			}
			d.reportWrongType(at, n, path, "a string", hint)
			return
		}
		v.SetString(n.Value)
		d.warnAccidentalComment(n, path, false)
	case reflect.Bool:
		if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!bool" {
			d.reportWrongType(at, n, path, "true or false", "")
			return
		}
		v.SetBool(strings.EqualFold(n.Value, "true"))
	case reflect.Int:
		i, ok := d.parseInteger(n)
		if !ok {
			d.reportWrongType(at, n, path, "an integer", "")
			return
		}
		v.SetInt(i)
	case reflect.Float64:
		f, err := strconv.ParseFloat(n.Value, 64)
		if err != nil || n.ShortTag() != "!!int" && n.ShortTag() != "!!float" || leadingZeroPattern.MatchString(n.Value) {
			d.reportWrongType(at, n, path, "a number", "")
			return
		}
		if f == 0 { // reject 0, because it is indistinguishable from an omitted key
			d.errorAt(at, path, "wrong-value", lastKey(path)+" cannot be 0", "omit it to use the default")
			return
		}
		v.SetFloat(f)
	default:
		// Unreachable unless a definition gains a field of an unsupported kind.
		d.errorAt(at, path, "wrong-type", "a field of type "+v.Type().String()+" is not supported in a file", "")
	}
}

// reportWrongType reports a value of the wrong type.
func (d *decoder) reportWrongType(at, n *yaml.Node, path, want, hint string) {
	d.errorAt(at, path, "wrong-type", fmt.Sprintf("%[1]s must be %[3]s, but is %[2]s", lastKey(path), describeNode(n), want), hint)
}

func (d *decoder) parseInteger(n *yaml.Node) (int64, bool) {
	if n.Kind != yaml.ScalarNode || n.ShortTag() != "!!int" {
		return 0, false
	}
	digits := strings.TrimLeft(n.Value, "+-")
	if len(digits) > 1 && digits[0] == '0' && digits[1] >= '0' && digits[1] <= '9' {
		return 0, false // 010 is 10 or 8, depending on the YAML version
	}
	i, err := strconv.ParseInt(n.Value, 0, 64)
	return i, err == nil
}

// rejectCustomTag reports a nonstandard YAML tag and returns whether the node has
// one.
func (d *decoder) rejectCustomTag(n *yaml.Node, t reflect.Type, path string) bool {
	tag := n.ShortTag()
	if tag == "" || strings.HasPrefix(tag, "!!") && slices.Contains(knownTags, tag) {
		return false
	}
	hint := "YAML tags are not supported"
	if t == exprType || n.Kind == yaml.ScalarNode && isExprKey(lastKey(path)) {
		hint = quoteHint
	}
	d.errorAt(n, path, "custom-tag", fmt.Sprintf("YAML reads %s as a tag", tag), hint)
	return true
}

var knownTags = []string{"!!str", "!!int", "!!float", "!!bool", "!!null", "!!map", "!!seq", "!!timestamp"}

// decodeExpr stores the source of an expression. Scalars such as true and 3 are
// taken as written.
func (d *decoder) decodeExpr(at, n *yaml.Node, e *workflows.Expr, path string) {
	e.Pos = d.pos(at)
	if n.Kind != yaml.ScalarNode || isNull(n) {
		hint := ""
		if n.Kind != yaml.ScalarNode {
			hint = quoteHint
		}
		d.errorAt(at, path, "wrong-type", fmt.Sprintf("%s must be an expression, but is %s", lastKey(path), describeNode(n)), hint)
		return
	}
	e.Source = n.Value
	d.warnAccidentalComment(n, path, true)
	d.exprNodes[e] = n
}

func (d *decoder) decodeTextUnmarshaler(at, n *yaml.Node, v reflect.Value, path string) {
	if n.Kind != yaml.ScalarNode {
		d.reportWrongType(at, n, path, "a string", "")
		return
	}
	if err := v.Addr().Interface().(encoding.TextUnmarshaler).UnmarshalText([]byte(n.Value)); err != nil {
		d.errorAt(at, path, "wrong-value", fmt.Sprintf("%s: %s", lastKey(path), err), "")
	}
}

func (d *decoder) pos(n *yaml.Node) workflows.Pos {
	return d.src.filePos(n.Line, d.src.byteColumn(n.Line, n.Column))
}

func (d *decoder) decodeSequence(at, n *yaml.Node, v reflect.Value, path string) {
	items := n.Content
	switch {
	case n.Kind == yaml.SequenceNode:
	case isNull(n):
		return
	case n.Kind == yaml.MappingNode && allowsBareElement(v.Type()), n.Kind == yaml.ScalarNode && v.Type() == patternsType:
		items = []*yaml.Node{n}
	case v.Type() == metricsType && n.Kind == yaml.ScalarNode && n.Value == "auto":
		items = autoMetrics(at)
	case v.Type() == metricsType:
		d.reportWrongType(at, n, path, "a list", "list the metrics, or use auto")
		return
	default:
		d.reportWrongType(at, n, path, "a list", "use [a, b], or one item per line after a dash")
		return
	}
	out := reflect.MakeSlice(v.Type(), 0, len(items))
	for i, item := range items {
		elem := reflect.New(v.Type().Elem()).Elem()
		at := path + "[" + strconv.Itoa(i) + "]"
		d.nodesByPath[at] = keyValueNodes{value: item}
		d.decodeValue(item, elem, at)
		if elem.Kind() == reflect.Pointer && elem.IsNil() {
			elem.Set(reflect.New(elem.Type().Elem())) // allocate the element so that later code needs no nil checks
		}
		out = reflect.Append(out, elem)
	}
	v.Set(out)
}

// autoMetrics returns the metrics that "analysis: auto" stands for, at its position.
func autoMetrics(at *yaml.Node) (metrics []*yaml.Node) {
	for _, name := range []string{workflows.CompareErrors, workflows.CompareLatency} {
		metric := &yaml.Node{Kind: yaml.MappingNode, Tag: "!!map", Line: at.Line, Column: at.Column}
		for _, text := range []string{"name", name, "compare", name} {
			metric.Content = append(metric.Content, &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Style: yaml.SingleQuotedStyle, Value: text, Line: at.Line, Column: at.Column})
		}
		metrics = append(metrics, metric)
	}
	return metrics
}

func (d *decoder) decodeMap(at, n *yaml.Node, v reflect.Value, path string) {
	if isNull(n) {
		return
	}
	if n.Kind != yaml.MappingNode {
		d.reportWrongType(at, n, path, "a mapping", "")
		return
	}
	v.Set(reflect.MakeMap(v.Type()))
	index := 0
	for key, value := range d.validPairs(n, path) {
		at := workflows.Join(path, key.Value)
		d.nodesByPath[at] = keyValueNodes{key: key, value: value}
		elem := reflect.New(v.Type().Elem()).Elem()
		pointer := elem.Kind() == reflect.Pointer
		if pointer {
			elem.Set(reflect.New(elem.Type().Elem()))
		}
		if !pointer || !isNull(value) || elem.Elem().Type() == dataType {
			d.decodeValue(value, elem, at)
		}
		if pointer && elem.Elem().Kind() == reflect.Struct {
			setNameAndIndex(elem.Elem(), key.Value, index)
		}
		v.SetMapIndex(reflect.ValueOf(key.Value), elem)
		index++
	}
}

// setNameAndIndex stores the key and order of a map entry in its Name and Index
// fields, if it has them.
func setNameAndIndex(v reflect.Value, name string, index int) {
	if f, ok := v.Type().FieldByName("Index"); !ok || f.Tag.Get("yaml") != "-" {
		return
	}
	v.FieldByName("Name").SetString(name)
	v.FieldByName("Index").SetInt(int64(index))
}

// validPairs yields the entries of a mapping. It reports and skips non-scalar, merge
// and duplicate keys.
func (d *decoder) validPairs(n *yaml.Node, path string) func(func(key, value *yaml.Node) bool) {
	return func(yield func(key, value *yaml.Node) bool) {
		seen := map[string]*yaml.Node{}
		for i := 0; i+1 < len(n.Content); i += 2 {
			key, value := n.Content[i], n.Content[i+1]
			switch {
			case key.Kind != yaml.ScalarNode:
				hint := "use a plain string as the key"
				if strings.Contains(d.src.line(key.Line), "${{") {
					hint = "quote strings that contain ${{ … }}"
				}
				d.errorAt(key, path, "bad-key", "a key must be a string, but this is "+describeNode(key), hint)
				continue
			case key.ShortTag() == "!!merge":
				d.errorAt(key, path, "merge-key", "merge keys (<<) are not supported", "repeat the keys instead")
				continue
			case seen[key.Value] != nil:
				d.errorAt(key, workflows.Join(path, key.Value), "duplicate-key",
					fmt.Sprintf("key %q is already defined on line %d", key.Value, d.src.firstLine+seen[key.Value].Line-1), "keep one of them")
				continue
			}
			seen[key.Value] = key
			if !yield(key, value) {
				return
			}
		}
	}
}

// decodeAny decodes a node into a plain Go value.
func (d *decoder) decodeAny(n *yaml.Node, path string) any {
	if n = d.enterNode(n, path); n == nil {
		return nil
	}
	defer d.leaveNode()
	if d.rejectCustomTag(n, anyType, path) {
		return nil
	}
	switch n.Kind {
	case yaml.MappingNode:
		m := make(map[string]any, len(n.Content)/2)
		for key, value := range d.validPairs(n, path) {
			at := workflows.Join(path, key.Value)
			d.nodesByPath[at] = keyValueNodes{key: key, value: value}
			m[key.Value] = d.decodeAny(value, at)
		}
		return m
	case yaml.SequenceNode:
		list := make([]any, len(n.Content))
		for i, item := range n.Content {
			at := path + "[" + strconv.Itoa(i) + "]"
			d.nodesByPath[at] = keyValueNodes{value: item}
			list[i] = d.decodeAny(item, at)
		}
		return list
	}
	return d.decodeScalar(n, path)
}

func (d *decoder) decodeScalar(n *yaml.Node, path string) any {
	switch n.ShortTag() {
	case "!!null":
		return nil
	case "!!bool":
		return strings.EqualFold(n.Value, "true")
	case "!!int":
		i, ok := d.parseInteger(n)
		if !ok {
			d.errorAt(n, path, "wrong-value", n.Value+" is ambiguous: it could be octal or decimal", "remove the leading zeros, or quote it")
		}
		return i
	case "!!float":
		if leadingZeroPattern.MatchString(n.Value) {
			d.errorAt(n, path, "wrong-value", n.Value+" is ambiguous: it could be octal or decimal", "remove the leading zeros, or quote it")
		}
		f, err := strconv.ParseFloat(strings.ReplaceAll(n.Value, "_", ""), 64)
		if err != nil {
			d.errorAt(n, path, "wrong-value", n.Value+" is not a finite number", "quote it if it is a string")
		} else if stringLikeNumberPattern.MatchString(n.Value) {
			d.warnAt(n, path, "text-or-number", fmt.Sprintf("YAML reads %s as the number %s", n.Value, strconv.FormatFloat(f, 'f', -1, 64)), "quote it if it is a version or another string")
		}
		return f
	}
	d.warnAccidentalComment(n, path, false)
	return n.Value
}

// Numbers that were probably meant as strings: 01099 loses its first digit, 1.10
// loses its last, and 12345e7 is a commit prefix.
var (
	leadingZeroPattern      = regexp.MustCompile(`^[+-]?0[0-9]`)
	stringLikeNumberPattern = regexp.MustCompile(`^[0-9]+(\.[0-9]+0|[eE][0-9]+)$`)
)

func isNull(n *yaml.Node) bool { return n.Kind == yaml.ScalarNode && n.ShortTag() == "!!null" }

func describeNode(n *yaml.Node) string {
	switch n.Kind {
	case yaml.MappingNode:
		return "a mapping"
	case yaml.SequenceNode:
		return "a list"
	case yaml.AliasNode:
		return "an alias"
	}
	switch n.ShortTag() {
	case "!!null":
		return "empty"
	case "!!bool":
		return "the boolean " + n.Value
	case "!!int", "!!float":
		return "the number " + n.Value
	}
	if len(n.Value) > 40 {
		return "a string"
	}
	return strconv.Quote(n.Value)
}

// lastKey returns the last key of a path.
func lastKey(path string) string {
	if i := strings.LastIndexAny(path, ".]"); i >= 0 && path[i] == '.' {
		return path[i+1:]
	}
	if path == "" {
		return "the document"
	}
	return path
}
