// Command generate writes penstock.schema.json.
package main

import (
	"bytes"
	"cmp"
	"encoding"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"reflect"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/workflows"
)

type object = map[string]any

// generateSchema derives the JSON Schema from the structs of package workflows, so
// that it always has the same keys as the parser.
func generateSchema(m docComments) []byte {
	g := generator{docs: m, defs: object{}}
	var conditions []any
	for _, kind := range workflows.Kinds() {
		s := g.structSchema(reflect.TypeOf(workflows.New(kind)).Elem())
		properties := s["properties"].(object)
		properties["apiVersion"] = object{"const": workflows.APIVersion}
		properties["kind"] = object{"const": kind}
		g.defs[kind] = s
		conditions = append(conditions, object{
			"if":   object{"properties": object{"kind": object{"const": kind}}, "required": []string{"kind"}},
			"then": object{"$ref": "#/definitions/" + kind},
		})
	}
	var out bytes.Buffer
	enc := json.NewEncoder(&out)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", "  ")
	_ = enc.Encode(object{ // maps, strings and numbers always encode
		"$schema": "http://json-schema.org/draft-07/schema#", "title": "Penstock definitions " + workflows.APIVersion,
		"type": "object", "required": []string{"apiVersion", "kind", "metadata"},
		"properties": object{"apiVersion": object{"const": workflows.APIVersion, "description": "The version of the language."},
			"kind": object{"enum": workflows.Kinds(), "description": "What the document defines."}},
		"allOf":       conditions,
		"definitions": g.defs,
	})
	return out.Bytes()
}

type generator struct {
	docs    docComments
	defs    object
	partial bool // generating an overlay: nothing is required, and null removes a key
}

var (
	textType = reflect.TypeFor[encoding.TextUnmarshaler]()
	exprType = reflect.TypeFor[workflows.Expr]()
	dataType = reflect.TypeFor[workflows.Data]()
)

// typeSchema returns the schema for t. Each struct becomes a separate definition.
func (g *generator) typeSchema(t reflect.Type) object {
	if t.Kind() == reflect.Pointer {
		t = t.Elem()
	}
	switch t {
	case exprType:
		return object{"type": []string{"string", "boolean", "number"}}
	case dataType, reflect.TypeFor[any]():
		return object{}
	case reflect.TypeFor[workflows.Duration]():
		return object{"type": []string{"string", "number"}, "pattern": `^(0|([0-9]+d)?([0-9]*\.?[0-9]+(ns|us|µs|ms|s|m|h))*)$`}
	case reflect.TypeFor[[]*workflows.TaskAnswer](), reflect.TypeFor[[]*workflows.Quiet](), reflect.TypeFor[workflows.Patterns]():
		one := g.typeSchema(t.Elem())
		return object{"anyOf": []any{one, object{"type": "array", "items": one}}}
	case reflect.TypeFor[[]*workflows.Metric]():
		return object{"anyOf": []any{object{"const": "auto"}, object{"type": "array", "items": g.typeSchema(t.Elem())}}}
	}
	if reflect.PointerTo(t).Implements(textType) {
		return object{"type": []string{"string", "number"}}
	}
	switch t.Kind() {
	case reflect.Struct:
		name := t.Name()
		if g.partial {
			name += "Part"
		}
		if _, known := g.defs[name]; !known {
			g.defs[name] = true // placeholder that stops recursion
			g.defs[name] = g.structSchema(t)
		}
		return object{"$ref": "#/definitions/" + name}
	case reflect.Map:
		return object{"type": []string{"object", "null"}, "additionalProperties": g.orNull(g.typeSchema(t.Elem()))}
	case reflect.Slice:
		return object{"type": "array", "items": g.typeSchema(t.Elem())}
	case reflect.Bool:
		return object{"type": "boolean"}
	case reflect.Int, reflect.Int64:
		return object{"type": "integer"}
	case reflect.Float64:
		return object{"type": "number"}
	}
	return object{"type": "string"}
}

func (g *generator) structSchema(t reflect.Type) object {
	properties := object{}
	var required []string
	g.addFields(t, properties, &required)
	s := object{"type": "object", "properties": properties, "additionalProperties": false}
	if text := g.docs[t.Name()]; text != "" {
		s["description"] = text
	}
	if len(required) > 0 && !g.partial {
		s["required"] = required
	}
	if t == reflect.TypeFor[workflows.WorkflowSpec]() && !g.partial { // steps imply both required keys
		s["if"], s["else"] = object{"required": []string{"steps"}}, object{"required": required}
		delete(s, "required")
	}
	if t == reflect.TypeFor[workflows.EnvironmentSpec]() {
		addTargetSchema(s)
	}
	if t == reflect.TypeFor[workflows.Metric]() && !g.partial {
		s["if"], s["else"] = object{"required": []string{"compare"}}, object{"required": []string{"query", "every", "pass"}}
	}
	return s
}

// orNull makes s also accept null when generating an overlay.
func (g *generator) orNull(s object) object {
	if !g.partial {
		return s
	}
	if of, ok := s["type"].(string); ok && s["enum"] == nil {
		s["type"] = []string{of, "null"}
		return s
	}
	return object{"anyOf": []any{s, object{"type": "null"}}}
}

// workflowSpecSchema returns the schema for the spec of owner: an overlay for a
// template or a workflow that extends one, and a full spec otherwise.
func (g *generator) workflowSpecSchema(owner reflect.Type) object {
	whole := g.typeSchema(reflect.TypeFor[workflows.WorkflowSpec]())
	g.partial = true
	defer func() { g.partial = false }()
	part := g.typeSchema(reflect.TypeFor[workflows.WorkflowSpec]())
	if owner == reflect.TypeFor[workflows.WorkflowTemplate]() {
		return part
	}
	return object{"if": object{"required": []string{"extends"}}, "then": part, "else": whole}
}

func (g *generator) addFields(t reflect.Type, properties object, required *[]string) {
	for f := range t.Fields() {
		name, option, _ := strings.Cut(f.Tag.Get("yaml"), ",")
		switch {
		case option == "inline":
			g.addFields(f.Type, properties, required)
			continue
		case name == "" || name == "-":
			continue
		}
		s := g.typeSchema(f.Type)
		if f.Type == reflect.TypeFor[workflows.WorkflowSpec]() {
			s = g.workflowSpecSchema(t)
		}
		text := g.docs[t.Name()+"."+f.Name]
		if option == "whole" { // the key accepts a short form (the preceding field) or a long form (this field)
			short := properties[name].(object)
			properties[name] = object{"description": short["description"],
				"anyOf": []any{object{"type": short["type"]}, object{"type": "array", "items": object{"type": "string"}, "minItems": 1}, s}}
			continue
		}
		at, of := s, f.Type
		for rule := range strings.SplitSeq(f.Tag.Get("validate"), ",") {
			key, value, _ := strings.Cut(rule, "=")
			if key == "dive" { // the remaining rules apply to the elements
				if at, _ = cmp.Or(at["items"], at["additionalProperties"]).(object); at == nil {
					break
				}
				of = of.Elem()
				continue
			}
			if key == "required" && of == f.Type {
				*required = append(*required, name)
			}
			applyValidateRule(at, key, value, of.Kind())
		}
		addFieldConstraints(s, f, text)
		properties[name] = withDescription(g.orNull(s), g.hoverText(f.Type, text))
	}
}

// addFieldConstraints adds the constraints that only a field's name or comment
// implies.
func addFieldConstraints(s object, f reflect.StructField, text string) {
	const types = `(string|int|double|bool|duration|timestamp|any|(list|map)\(.+\))`
	switch {
	case f.Name == "Waves":
		s["items"] = object{"anyOf": []any{object{"type": "integer", "minimum": 1}, object{"const": "rest"}}}
	case strings.HasPrefix(text, "a Type"):
		s["pattern"] = "^" + types + "$"
	case strings.HasPrefix(text, "name → Type"):
		s["additionalProperties"] = object{"type": "string", "pattern": "^" + types + `\??$`}
	}
}

// hoverText returns the description that an editor shows for a key, including
// whether it contains CEL.
func (g *generator) hoverText(t reflect.Type, text string) string {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Map || t.Kind() == reflect.Slice {
		t = t.Elem()
	}
	switch {
	case t == exprType && !strings.HasPrefix(text, "CEL"):
		return strings.TrimSuffix("CEL: "+text, ": ")
	case t == dataType:
		return strings.TrimSpace(text + " (${{ … }} in it holds CEL)")
	case text == "" && t.Kind() == reflect.Struct:
		return g.docs[t.Name()]
	}
	return text
}

// withDescription adds a description to a schema. Draft 7 ignores siblings of $ref,
// so a reference is wrapped in allOf.
func withDescription(s object, text string) object {
	if text == "" {
		return s
	}
	if s["$ref"] != nil {
		return object{"allOf": []any{s}, "description": text}
	}
	s["description"] = text
	return s
}

// applyValidateRule adds the constraint of one validate tag rule to a schema.
func applyValidateRule(s object, key, value string, kind reflect.Kind) {
	if s["$ref"] != nil {
		return
	}
	n, err := strconv.Atoi(value)
	switch {
	case key == "oneof" && kind == reflect.String:
		s["enum"] = strings.Fields(value)
	case key == "min" && err == nil && (kind == reflect.Int || kind == reflect.Float64):
		s["minimum"] = n
	case key == "max" && err == nil && (kind == reflect.Int || kind == reflect.Float64):
		s["maximum"] = n
	case key == "max" && err == nil && kind == reflect.String:
		s["maxLength"] = n
	case key == "min" && err == nil && kind == reflect.Slice:
		s["minItems"] = n
	}
}

// docComments maps "Type" and "Type.Field" to the comments of structs and their
// fields.
type docComments map[string]string

// readDocComments reads the struct and field comments of the package in dir.
func readDocComments(dir string) (docComments, error) {
	files, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	out := docComments{}
	for _, name := range files {
		if strings.HasSuffix(name, "_test.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, decl := range file.Decls {
			if g, ok := decl.(*ast.GenDecl); ok && g.Tok == token.TYPE {
				out.addTypes(g)
			}
		}
	}
	return out, nil
}

func (m docComments) addTypes(g *ast.GenDecl) {
	for _, spec := range g.Specs {
		t := spec.(*ast.TypeSpec)
		s, ok := t.Type.(*ast.StructType)
		if !ok {
			continue
		}
		m[t.Name.Name] = flattenComment(g.Doc)
		for _, f := range s.Fields.List {
			for _, name := range f.Names {
				m[t.Name.Name+"."+name.Name] = strings.TrimSpace(flattenComment(f.Doc) + " " + flattenComment(f.Comment))
			}
		}
	}
}

// flattenComment returns a comment as a single line.
func flattenComment(c *ast.CommentGroup) string {
	if c == nil {
		return ""
	}
	return strings.Join(strings.Fields(c.Text()), " ")
}

func main() {
	docs, err := readDocComments("../../../../workflows")
	if err == nil {
		err = os.WriteFile("penstock.schema.json", generateSchema(docs), 0o644)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
