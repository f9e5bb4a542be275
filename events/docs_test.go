package events

import (
	"bytes"
	"encoding/json"
	"flag"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/integration/pages"
)

var update = flag.Bool("update", false, "write the generated parts of the documentation")

const eventsDocPath = "docs/events.md"

// eventTypeDoc is the parsed comment of an event type.
type eventTypeDoc struct {
	fields      []string // JSON field names
	description string
}

// parseTypeComments reads types.go and returns the comment of each event type, by
// short name, and of each field of Happening, by Go name.
func parseTypeComments(t *testing.T) (types map[string]eventTypeDoc, fields map[string]string) {
	t.Helper()
	file, err := parser.ParseFile(token.NewFileSet(), "types.go", nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	types, fields = map[string]eventTypeDoc{}, map[string]string{}
	ast.Inspect(file, func(n ast.Node) bool {
		switch n := n.(type) {
		case *ast.ValueSpec:
			if len(n.Values) == 0 {
				return true
			}
			value, _ := n.Values[0].(*ast.BasicLit)
			if value == nil {
				return true
			}
			if typ := strings.Trim(value.Value, `"`); slices.Contains(Types(), typ) {
				names, means, _ := strings.Cut(strings.TrimSpace(n.Comment.Text()), ": ")
				k := eventTypeDoc{description: means}
				for name := range strings.SplitSeq(names, ", ") {
					k.fields = append(k.fields, jsonName(t, name))
				}
				types[ShortType(typ)] = k
			}
		case *ast.TypeSpec:
			if n.Name.Name == "Happening" {
				for _, f := range n.Type.(*ast.StructType).Fields.List {
					fields[f.Names[0].Name] = strings.TrimSpace(f.Comment.Text())
				}
			}
		}
		return true
	})
	return types, fields
}

func jsonName(t *testing.T, name string) string {
	t.Helper()
	f, ok := reflect.TypeFor[Happening]().FieldByName(name)
	if !ok {
		t.Fatalf("a comment of types.go names the field %q, which a Happening has not", name)
	}
	name, _, _ = strings.Cut(f.Tag.Get("json"), ",")
	return name
}

func TestEventsPage_ListsTypesAndFields(t *testing.T) {
	types, about := parseTypeComments(t)
	var rows, fields [][]string
	for _, typ := range Types() {
		k := types[ShortType(typ)]
		if k.description == "" {
			t.Errorf("the comment of %s does not say what has happened", typ)
		}
		rows = append(rows, []string{"`" + ShortType(typ) + "`", k.description, "`" + strings.Join(k.fields, "`, `") + "`"})
	}
	for f := range reflect.TypeFor[Happening]().Fields() {
		if about[f.Name] == "" {
			t.Errorf("no comment says what Happening.%s is", f.Name)
		}
		fields = append(fields, []string{"`" + jsonName(t, f.Name) + "`", about[f.Name]})
	}
	pages.Holds(t, eventsDocPath, "types", pages.Table([]string{"Type", "Emitted when", "Fields"}, rows...), *update)
	pages.Holds(t, eventsDocPath, "fields", pages.Table([]string{"Field", "Meaning"}, fields...), *update)
}

// jsonExamples returns the JSON blocks of the page. Each has the word after "json",
// the event type of the preceding heading, and the text.
func jsonExamples(t *testing.T) (found [][3]string) {
	t.Helper()
	text, err := os.ReadFile("../" + eventsDocPath)
	if err != nil {
		t.Fatal(err)
	}
	typ := ""
	for _, m := range regexp.MustCompile("(?ms)^### `dev\\.penstock\\.([^`]*)\\.v1`$|^```json ?([^\n]*)\n(.*?)^```$").FindAllStringSubmatch(string(text), -1) {
		if m[1] != "" {
			typ = m[1]
			continue
		}
		found = append(found, [3]string{m[2], typ, m[3]})
	}
	return found
}

func TestExamples_CoverEveryEventType(t *testing.T) {
	types, _ := parseTypeComments(t)
	shown := map[string]int{}
	for _, e := range jsonExamples(t) {
		if e[0] != "data" {
			continue
		}
		typ := e[1]
		shown[typ]++
		d := json.NewDecoder(strings.NewReader(e[2]))
		d.DisallowUnknownFields()
		if err := d.Decode(new(Happening)); err != nil {
			t.Errorf("%s: %v", typ, err)
		}
		var fields map[string]any
		if err := json.Unmarshal([]byte(e[2]), &fields); err != nil {
			t.Fatal(err)
		}
		for name := range fields {
			if !slices.Contains(append(types[typ].fields, "run", "workflow", "title", "record"), name) {
				t.Errorf("%s: its example has %s, its comment does not", typ, name)
			}
		}
	}
	for typ := range types {
		if shown[typ] != 1 {
			t.Errorf("%s has %d examples, want 1", typ, shown[typ])
		}
	}
}

func TestExamples_RoundTripAsCloudEvents(t *testing.T) {
	whole := 0
	for _, example := range jsonExamples(t) {
		if example[0] != "" && example[0] != "event" {
			continue
		}
		whole++
		e, err := Parse(map[string][]string{"Content-Type": {ContentType}}, []byte(example[2]))
		if err != nil {
			t.Errorf("%v in %s", err, example[2])
			continue
		}
		if len(e.Extensions) > 0 {
			t.Errorf("unknown attributes %v", e.Extensions)
		}
		out, err := json.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		var got, want bytes.Buffer
		if err := json.Compact(&want, []byte(example[2])); err != nil {
			t.Fatal(err)
		}
		if err := json.Compact(&got, out); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want.String(), got.String()); diff != "" {
			t.Errorf("page -, written again +:\n%s", diff)
		}
	}
	if whole != 2 {
		t.Errorf("%d examples of whole events, want 2", whole)
	}
}
