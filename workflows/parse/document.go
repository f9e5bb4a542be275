package parse

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/events/render"

	"go.yaml.in/yaml/v4"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/internal/keys"
)

// documentUnit is the state of one document while it is decoded, checked and
// compiled.
type documentUnit struct {
	doc      Document
	dec      *decoder
	src      *source
	value    any // *workflows.Workflow, …; nil if its kind could not be determined
	rejected bool
	file     File

	active   bool        // the document is active and unchanged, so errors do not reject it
	compiled bool        // all of the document's expressions have programs
	cached   *cacheEntry // if set, value is already compiled

	dependencyDigest  string // digest of the documents that this one depends on; see Checker.Beside
	duplicate         bool   // an earlier document has the same kind and name
	dependsOnRejected bool   // the document is active and depends on a rejected document

	reading workflows.Reading // analysis of the document's expressions; cleared after the checks

	templates   []*source // the templates that the document extends, nearest first
	templateKey string    // cache key for those templates; see templateKeyOf
}

// decodeDocument decodes a document merged with the templates that it extends.
// Problems are in the unit's decoder.
func decodeDocument(src *source, from File, templates ...*source) *documentUnit {
	src = src.withTemplates(templates)
	u := &documentUnit{src: src, dec: newDecoder(src), file: from, templates: templates, templateKey: templateKeyOf(src, templates)}
	u.doc = Document{Source: src.text, Digest: digestOf(src.text)}
	u.doc.Origin = workflows.Origin{Digest: u.doc.Digest, Source: from.Source, Commit: from.Commit, Author: from.Author,
		Pos: workflows.Pos{File: src.file, Line: src.firstLine, Column: 1}}
	defer func() {
		if r := recover(); r != nil { // a bug here or in a library must not stop the other documents
			u.value = nil
			u.dec.problems = append(u.dec.problems, src.newProblem(1, 1, "internal", "", fmt.Sprintf("cannot read the document: %v", r), "this is a bug in Penstock; please report it"))
		}
	}()
	root, problem := parseYAML(src)
	if problem == nil && len(templates) > 0 {
		root, problem = src.mergeTemplates(root)
	}
	if problem != nil {
		u.dec.problems = append(u.dec.problems, *problem)
		return u
	}
	u.decode(u.dec.expandShorthand(root))
	return u
}

// parseYAML parses a document into a node tree.
func parseYAML(src *source) (*yaml.Node, *workflows.Problem) {
	if line, column, what := findInvalidBytes(src); what != "" {
		p := src.newProblem(line, column, "yaml-syntax", "", what, "save the file as UTF-8 text")
		return nil, &p
	}
	var node yaml.Node
	err := yaml.Load(src.text, &node)
	if err == nil && len(node.Content) == 1 {
		return node.Content[0], nil
	}
	if line, column := findNoBreakSpace(src); err != nil && line > 0 {
		p := src.newProblem(line, column, "yaml-syntax", "", "YAML does not treat a no-break space as whitespace", "replace it with a regular space; no-break spaces often come from web pages")
		return nil, &p
	}
	p := src.newProblem(1, 1, "yaml-syntax", "", "invalid YAML", "")
	if e, ok := errors.AsType[*yaml.LoadError](err); ok {
		line, column := e.Mark.Line, src.byteColumn(e.Mark.Line, e.Mark.Column)
		hint := syntaxHint(src.line(line))
		if hint == "" && line > 1 && e.ContextMark.Line > 0 {
			for l := line - 1; l >= max(e.ContextMark.Line, line-2) && hint == ""; l-- {
				hint = syntaxHint(src.line(l))
			}
		}
		if line > len(src.lines)-1 && e.ContextMark.Line > 0 { // the start of the unclosed construct is more useful than the end of the document
			line, column = e.ContextMark.Line, src.byteColumn(e.ContextMark.Line, e.ContextMark.Column)
		}
		for line > 1 && strings.TrimSpace(src.line(line)) == "" { // point at the end of the last nonblank line
			line, column = line-1, len(src.line(line-1))+1
		}
		message := strings.TrimPrefix(e.Message, "yaml: ")
		if e.ContextMsg != "" {
			message = e.ContextMsg + ": " + message
		}
		p = src.newProblem(line, column, "yaml-syntax", "", "invalid YAML: "+message, hint)
	} else if err != nil {
		p.Message = "invalid YAML: " + err.Error()
	}
	return nil, &p
}

// findNoBreakSpace finds a no-break space where YAML needs a regular one: before a
// key or after its colon.
func findNoBreakSpace(src *source) (line, column int) {
	for i, text := range src.lines {
		if !strings.ContainsAny(text, noBreakSpaces) { // fast path
			continue
		}
		if at := misplacedNoBreakSpacePattern.FindStringSubmatchIndex(text); at != nil {
			return i + 1, at[2] + 1
		}
	}
	return 0, 0
}

const noBreakSpaces = "\u00a0\u202f\u2007\u3000"

var misplacedNoBreakSpacePattern = regexp.MustCompile("^[ -]*(?:[\\w./-]+:)?([" + noBreakSpaces + "])")

// findInvalidBytes finds the first invalid UTF-8 sequence or control character.
func findInvalidBytes(src *source) (line, column int, what string) {
	for i, text := range src.lines {
		if !utf8.ValidString(text) {
			at := strings.IndexFunc(strings.ToValidUTF8(text, "\uFFFD"), func(r rune) bool { return r == utf8.RuneError })
			return i + 1, at + 1, "the file is not valid UTF-8"
		}
		if at := strings.IndexFunc(text, func(r rune) bool { return r < ' ' && r != '\t' || r == 0x7f }); at >= 0 {
			return i + 1, at + 1, "the file contains a control character"
		}
	}
	return 0, 0, ""
}

// decode decodes apiVersion and kind, and then the rest of the document.
func (u *documentUnit) decode(root *yaml.Node) {
	d := u.dec
	d.nodesByPath[""] = keyValueNodes{value: root}
	if root.Kind != yaml.MappingNode {
		d.errorAt(root, "", "wrong-type", "a document must be a mapping with apiVersion, kind, metadata and spec, but this is "+describeNode(root), "")
		return
	}
	if next := findSecondAPIVersion(root); next != nil {
		d.errorAt(next, "apiVersion", "two-documents", "a second document starts here without a separator", "add a --- line before it")
		return
	}
	version, kind, body := splitEnvelope(root)
	switch {
	case version == nil:
		d.errorAt(root, "apiVersion", "missing", "apiVersion is required", "add apiVersion: "+workflows.APIVersion)
	case version.Value != workflows.APIVersion:
		d.errorAt(version, "apiVersion", "unknown-version", fmt.Sprintf("unknown apiVersion %s", describeNode(version)), "this version of Penstock supports "+workflows.APIVersion)
	}
	if kind == nil {
		d.errorAt(root, "kind", "missing", "kind is required", "use one of "+strings.Join(slices.Sorted(slices.Values(workflows.Kinds())), ", "))
		return
	}
	if u.value = workflows.New(kind.Value); u.value == nil {
		u.reportUnknownKind(kind)
		return
	}
	d.decodeValue(body, reflect.ValueOf(u.value).Elem(), "")
	if e, ok := u.value.(*workflows.Environment); ok {
		d.expandSecretEnv(&e.Spec)
	}
	_, m, origin := workflows.Head(u.value)
	u.doc.Kind, u.doc.Name, u.doc.Formerly = kind.Value, m.Name, m.Formerly
	if at, ok := d.nodesByPath["metadata.formerly"]; ok && u.doc.Kind != workflows.KindEnvironment {
		u.doc.Formerly = nil
		d.errorAt(at.key, "metadata.formerly", "misplaced-key", "formerly is valid only for an Environment", "remove it")
	}
	*origin = u.doc.Origin
	origin.Places = d.keyPositions()
	if w, ok := u.value.(*workflows.Workflow); ok {
		w.ResolveEnvironmentInputs()
	}
}

// keyPositions returns the position of each key and list element.
func (d *decoder) keyPositions() map[string]workflows.Pos {
	type spot struct {
		path string
		node *yaml.Node
	}
	spots := make([]spot, 0, len(d.nodesByPath))
	for path, p := range d.nodesByPath {
		if n := cmp.Or(p.key, p.value); n != nil {
			spots = append(spots, spot{path, n})
		}
	}
	slices.SortFunc(spots, func(a, b spot) int { // byteColumn is fastest from left to right
		return cmp.Or(cmp.Compare(a.node.Line, b.node.Line), cmp.Compare(a.node.Column, b.node.Column))
	})
	out := make(map[string]workflows.Pos, len(spots))
	for _, s := range spots {
		out[s.path] = d.pos(s.node)
	}
	return out
}

func (u *documentUnit) reportUnknownKind(kind *yaml.Node) {
	names := slices.Sorted(slices.Values(workflows.Kinds()))
	u.dec.errorAt(kind, "kind", "unknown-kind", "unknown kind "+describeNode(kind), suggestOr(kind.Value, names, "use one of "+strings.Join(names, ", ")))
}

// findSecondAPIVersion returns the second apiVersion key of a document, or nil.
func findSecondAPIVersion(root *yaml.Node) *yaml.Node {
	found := 0
	for i := 0; i+1 < len(root.Content); i += 2 {
		if root.Content[i].Value != "apiVersion" {
			continue
		}
		if found++; found == 2 {
			return root.Content[i]
		}
	}
	return nil
}

// splitEnvelope separates apiVersion and kind from the rest of a document.
func splitEnvelope(root *yaml.Node) (version, kind, body *yaml.Node) {
	rest := *root
	rest.Content = nil
	for i := 0; i+1 < len(root.Content); i += 2 {
		key, value := root.Content[i], root.Content[i+1]
		switch {
		case key.Value == "apiVersion" && version == nil:
			version = value
		case key.Value == "kind" && kind == nil:
			kind = value
		default:
			rest.Content = append(rest.Content, key, value)
		}
	}
	return version, kind, &rest
}

// locateProblems sets the position of each problem from its path, using the nearest
// ancestor if the key is not in the file. It drops problems that repeat or follow
// from a decoding error.
func (u *documentUnit) locateProblems(problems []workflows.Problem) []workflows.Problem {
	known := map[string]bool{}
	for _, path := range u.dec.invalidPaths {
		known[path] = true
	}
	for _, p := range u.dec.problems {
		if !p.Warning {
			known[p.Path] = true
		}
	}
	var out []workflows.Problem
	for _, p := range problems {
		if known[p.Path] || hasInvalidAncestor(p.Path, known) || u.isFollowOnError(p, problems) {
			continue
		}
		if line := u.src.lineAt(p.Pos); line > 0 && p.At {
			q := u.src.newProblem(line, p.Pos.Column, p.Code, p.Path, p.Message, p.Hint)
			q.Warning = p.Warning
			out = append(out, q)
			continue
		}
		path := p.Path
		spot, ok := u.dec.nodesByPath[path]
		for ; !ok && path != ""; spot, ok = u.dec.nodesByPath[path] {
			path = workflows.Parent(path)
		}
		n := spot.key
		if p.AtValue && spot.value != nil && path == p.Path || n == nil {
			n = spot.value
		}
		if n == nil {
			out = append(out, p)
			continue
		}
		line, column := n.Line, u.src.byteColumn(n.Line, n.Column)
		q := u.src.newProblem(line, column, p.Code, p.Path, p.Message, p.Hint)
		q.Warning = p.Warning
		out = append(out, q)
	}
	return out
}

// transitionKeys are the keys that define a state's transitions.
var transitionKeys = []string{"next", "transitions", "events", "onFail", "onReject", "onExpire", "onTimeout", "onInconclusive"}

// isFollowOnError reports whether a problem is probably caused by another one, such
// as a state whose body or transitions failed to decode.
func (u *documentUnit) isFollowOnError(p workflows.Problem, problems []workflows.Problem) bool {
	unread := func(path string, codes ...string) bool {
		return slices.ContainsFunc(u.dec.problems, func(q workflows.Problem) bool {
			return strings.HasPrefix(q.Path, path) && (len(codes) == 0 || slices.Contains(codes, q.Code))
		})
	}
	switch p.Code {
	case "no-body", "dead-end", "asks-nobody", "ends-early":
		return unread(p.Path + ".")
	case "never-expires":
		return unread(p.Path + ".expires")
	case "missing": // the key may be present but invalid or misspelled
		key, at := p.MissingKey, p.Path
		if key != "" && lastKey(at) != key {
			at = workflows.Join(at, key)
		}
		return slices.ContainsFunc(u.dec.problems, func(q workflows.Problem) bool {
			return strings.HasPrefix(q.Path+".", at+".") ||
				key != "" && u.dec.suggestedKeys[q.Path] == key && slices.Contains([]string{p.Path, workflows.Parent(p.Path)}, workflows.Parent(q.Path))
		})
	case "uncovered-outcome":
		return unread("spec.states")
	case "unreachable", "endless", "never-taken", "unbounded-loop", "not-assigned", "never-ran", "nothing-unfinished", "invariant-broken", "lock-order":
		return unread("spec.states") || slices.ContainsFunc(problems, func(q workflows.Problem) bool {
			return slices.Contains([]string{"unknown-state", "no-body", "many-bodies", "dead-end"}, q.Code) ||
				q.Code == "misplaced-key" && slices.Contains(transitionKeys, lastKey(q.Path))
		})
	}
	return false
}

// hasInvalidAncestor reports whether a path is inside a value that failed to decode.
func hasInvalidAncestor(path string, invalid map[string]bool) bool {
	for path = workflows.Parent(path); path != "" && path != "spec" && path != "metadata"; path = workflows.Parent(path) {
		if invalid[path] {
			return true
		}
	}
	return false
}

// yamlKeys returns the sorted YAML keys of a struct type.
func yamlKeys(t reflect.Type) (names []string) {
	for _, k := range keys.Of(t) {
		names = append(names, k.Name)
	}
	slices.Sort(names)
	return names
}

func (d *decoder) decodeStruct(at, n *yaml.Node, v reflect.Value, path string) {
	if n.Kind != yaml.MappingNode {
		d.reportWrongType(at, n, path, "a mapping with "+render.And(yamlKeys(v.Type())), "")
		return
	}
	known := keys.Of(v.Type())
	for key, value := range d.validPairs(n, path) {
		at := workflows.Join(path, key.Value)
		i := slices.IndexFunc(known, func(k keys.Key) bool { return k.Name == key.Value })
		if i < 0 {
			d.reportUnknownKey(n, key, v.Type(), at)
			continue
		}
		d.nodesByPath[at] = keyValueNodes{key: key, value: value}
		field := v.FieldByIndex(known[i].Index)
		if spec, ok := v.Addr().Interface().(*workflows.EnvironmentSpec); ok && key.Value == "promotesFrom" && resolveAlias(value).Kind != yaml.ScalarNode {
			d.decodePromotion(value, spec, at)
			continue
		}
		if isNull(value) && field.Kind() == reflect.Pointer {
			d.errorAt(value, at, "empty-value", key.Value+" has no value", "add a value, or remove the key")
			continue
		}
		d.decodeValue(value, field, at)
	}
}

// decodePromotion decodes the long form of promotesFrom. If it is equivalent to a
// single name, only the name is stored.
func (d *decoder) decodePromotion(n *yaml.Node, spec *workflows.EnvironmentSpec, path string) {
	p := &workflows.Promotion{}
	d.decodeValue(n, reflect.ValueOf(p), path)
	if len(p.Environments) > 0 {
		spec.PromotesFrom = p.Environments[0]
	}
	if len(p.Environments) != 1 || p.Join != "" || p.Soak != 0 {
		spec.Promotion = p
	}
}

func (d *decoder) reportUnknownKey(parent, key *yaml.Node, t reflect.Type, path string) {
	known := yamlKeys(t)
	hint := suggestOr(key.Value, known, "valid keys: "+strings.Join(known, ", "))
	if parent.Style&yaml.FlowStyle != 0 && slices.ContainsFunc(parent.Content, func(n *yaml.Node) bool { return isExprKey(n.Value) }) &&
		strings.ContainsAny(key.Value, "()[]\"'&|=<> ") {
		hint = "inside { … }, a comma ends the value; " + quoteHint
	} else {
		d.suggestedKeys[path] = workflows.Nearest(key.Value, known)
	}
	d.errorAt(key, path, "unknown-key", fmt.Sprintf("unknown key %q", key.Value), hint)
}

// exprKeys are the keys that hold CEL.
var exprKeys = []string{"when", "require", "warn", "rule", "expression", "reject", "auto", "pass", "fail", "until", "never", "in"}

func isExprKey(key string) bool { return slices.Contains(exprKeys, key) }

const quoteHint = "quote the expression, or put it on the next line after >-"

var unquotedExprPattern = regexp.MustCompile(`(?:^|[\s{,-])(?:when|require|warn|rule|expression|reject|auto|pass|fail|until|never|in)\s*:\s*[^\s>|'{]`)

// syntaxHint returns a hint for a line with a YAML syntax error.
func syntaxHint(line string) string {
	switch {
	case unquotedExprPattern.MatchString(line):
		return quoteHint
	case strings.Contains(line, "${{"):
		return "quote strings that contain ${{ … }}"
	case strings.HasPrefix(strings.TrimLeft(line, " "), "\t"):
		return "indent with spaces, not tabs"
	case strings.HasPrefix(strings.TrimLeft(line, " "), "```"):
		return "remove this Markdown code fence"
	}
	return ""
}

// suggestOr returns a "did you mean" hint if word is close to a known name, and
// otherwise the fallback.
func suggestOr(word string, known []string, fallback string) string {
	if near := workflows.Nearest(word, known); near != "" && near != word {
		return "did you mean " + near + "?"
	}
	return fallback
}
