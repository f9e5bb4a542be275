package api

import (
	"bytes"
	"encoding/json"
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/engine/internal/service"
)

// TestOpenAPIComments_MatchCode checks that comments.json is up to date.
func TestOpenAPIComments_MatchCode(t *testing.T) {
	all := map[string]map[string]string{}
	for _, dir := range []string{"../../events", "."} {
		files, err := filepath.Glob(filepath.Join(dir, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range files {
			file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments|parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			for _, decl := range file.Decls {
				if g, ok := decl.(*ast.GenDecl); ok && g.Tok == token.TYPE && !strings.HasSuffix(name, "_test.go") {
					collectTypeComments(g, all)
				}
			}
		}
	}
	for of, embedded := range map[string][]string{"ShownDefinition": {"DefinitionText", "Definition"}, "DefinitionText": {"Definition"}, "WorkerInfo": {"Hello"}, "ReviewView": {"GlassView"}, "Wait": {"Span"}, "OutputChunk": {"Chunk"}} {
		for _, e := range embedded {
			for field, text := range all[e] {
				if all[of][field] == "" && field != "" {
					all[of][field] = text
				}
			}
		}
	}
	used := fetchOpenAPI(t)["components"].(map[string]any)["schemas"].(map[string]any)
	for _, o := range service.Operations {
		used[o.Takes.Name()] = true
	}
	maps.DeleteFunc(all, func(name string, _ map[string]string) bool { return used[name] == nil })
	var want bytes.Buffer
	enc := json.NewEncoder(&want)
	enc.SetEscapeHTML(false)
	enc.SetIndent("", " ")
	if err := enc.Encode(all); err != nil {
		t.Fatal(err)
	}
	if *update {
		if err := os.WriteFile("comments.json", want.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	} else if !bytes.Equal(want.Bytes(), commentsJSON) {
		t.Error("comments.json is not what the comments of the code say: go test ./engine/api -run Comments -update")
	}
}

// collectTypeComments adds the comments of the struct types in a declaration. The
// field "" holds the comment of the type itself.
func collectTypeComments(g *ast.GenDecl, all map[string]map[string]string) {
	for _, spec := range g.Specs {
		typ := spec.(*ast.TypeSpec)
		s, ok := typ.Type.(*ast.StructType)
		if !ok {
			continue
		}
		docs := map[string]string{"": commentToDescription(typ.Name.Name, g.Doc)}
		for _, f := range s.Fields.List {
			if f.Tag == nil || len(f.Names) == 0 {
				continue
			}
			name, _, _ := strings.Cut(reflect.StructTag(strings.Trim(f.Tag.Value, "`")).Get("json"), ",")
			text := commentToDescription("", f.Comment)
			if text == "" {
				text = commentToDescription(f.Names[0].Name, f.Doc)
			}
			if name != "" && text != "" {
				docs[name] = text
			}
		}
		if len(docs) > 1 || docs[""] != "" {
			r, n := utf8.DecodeRuneInString(typ.Name.Name)
			all[string(unicode.ToUpper(r))+typ.Name.Name[n:]] = docs
		}
	}
}

// commentToDescription converts a comment to an OpenAPI description, dropping the
// leading name.
func commentToDescription(name string, c *ast.CommentGroup) string {
	text := strings.Join(strings.Fields(c.Text()), " ")
	if rest, ok := strings.CutPrefix(text, name+" "); ok && name != "" {
		text = strings.TrimPrefix(strings.TrimPrefix(rest, "is "), "are ")
	}
	if text == "" {
		return ""
	}
	if first, _, _ := strings.Cut(text, " "); strings.HasSuffix(first, ":") || !strings.ContainsAny(first, ",:") { // capitalize the first word, unless it starts a list of literal values
		r, n := utf8.DecodeRuneInString(text)
		text = string(unicode.ToUpper(r)) + text[n:]
	}
	if strings.HasSuffix(text, "…") {
		return text
	}
	return strings.TrimSuffix(text, ".") + "."
}
