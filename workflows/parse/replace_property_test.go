package parse

import (
	"fmt"
	"reflect"
	"strconv"
	"strings"
	"testing"

	"go.yaml.in/yaml/v2"
	"pgregory.net/rapid"
)

// yamlLayout generates a YAML file in a random style, and records the path of each of
// its scalars and mappings as a list of keys and indexes.
type yamlLayout struct {
	t                 *rapid.T
	scalars, mappings [][]any
}

func (g *yamlLayout) pick(choices ...string) string {
	return rapid.SampledFrom(choices).Draw(g.t, "choice")
}

func (g *yamlLayout) scalar(path []any) string {
	g.scalars = append(g.scalars, path)
	return g.pick("shop", "shop:1", "é ü", "1.9", "999999", "true", "~", "''", "'it''s'", `"a\"b # c"`, `"1.0"`, "sha256:0")
}

func childPath(path []any, step any) []any { return append(path[:len(path):len(path)], step) }

func (g *yamlLayout) flowMapping(path []any) string {
	g.mappings = append(g.mappings, path)
	var entries []string
	for _, key := range []string{"a", "é", "c"}[:rapid.IntRange(0, 3).Draw(g.t, "keys")] {
		entries = append(entries, fmt.Sprintf(g.pick("%s: ", `"%s": `), key)+g.scalar(childPath(path, key)))
	}
	return "{" + strings.Join(entries, g.pick(", ", ",  ")) + "}"
}

// blockMapping returns a mapping whose first line is not indented.
func (g *yamlLayout) blockMapping(path []any, indent string) string {
	g.mappings = append(g.mappings, path)
	var entries []string
	for _, key := range []string{"a", "é", "c"}[:rapid.IntRange(1, 3).Draw(g.t, "keys")] {
		child, inner, kind := childPath(path, key), indent+g.pick("  ", "    "), "scalar"
		if len(path) < 3 {
			kind = g.pick("scalar", "scalar", "flow", "block", "list", "text", "empty")
		}
		text := ""
		switch kind {
		case "scalar":
			text = g.pick(" ", "   ") + g.scalar(child) + g.pick("", " # a: note")
		case "flow":
			text = " " + g.flowMapping(child)
		case "block":
			text = "\n" + inner + g.blockMapping(child, inner)
		case "list":
			inner = g.pick(indent, inner)
			for i := range 2 {
				text += "\n" + inner + "- " + g.blockMapping(childPath(child, i), inner+"  ")
			}
		case "text":
			text = g.pick(" |-", " >-") + "\n" + inner + "a: 1\n" + inner + "c: 2"
		case "empty":
			g.scalars = append(g.scalars, child)
		}
		entries = append(entries, key+":"+text)
	}
	return strings.Join(entries, g.pick("\n", "\n\n", "\n"+indent+"# note\n")+indent)
}

func drawYAMLFile(t *rapid.T) (*yamlLayout, []byte) {
	g := &yamlLayout{t: t}
	text := g.pick("", bom, "# head\n", "---\n") + g.blockMapping(nil, "") + g.pick("", "\n", "\n# foot\n")
	return g, []byte(strings.ReplaceAll(text, "\n", g.pick("\n", "\r\n")))
}

var editValues = rapid.OneOf(
	rapid.SampledFrom([]string{"1.10", "2.0", "1000000", "4", "on", "No", "y", "false", "null", "~", "", "0x1f", "0o17", "010", "1_000", "1e3", "12e4567", "1:30", "2026-01-02", ".inf", "<<", "---", "- a", "a: b", "a:", "a #b", "*a", "&a", "!a", "1.2.3"}),
	rapid.StringMatching(`[-+0-9._exob:]{1,6}`), rapid.StringMatching(`[ -~é]{0,5}`))

func pathText(path []any) (text string) {
	for _, step := range path {
		if i, ok := step.(int); ok {
			text += "[" + strconv.Itoa(i) + "]"
		} else {
			text += "." + step.(string)
		}
	}
	return text[1:]
}

// readLikeHelm decodes a file with the YAML 1.1 parser of Helm and Kubernetes. It returns
// the document and the mapping that holds the last key of path.
func readLikeHelm(t *rapid.T, file []byte, path []any) (doc any, parent map[any]any) {
	if err := yaml.Unmarshal(file, &doc); err != nil {
		t.Fatalf("%v\n%s", err, file)
	}
	at := doc
	for _, step := range path[:len(path)-1] {
		if i, ok := step.(int); ok {
			at = at.([]any)[i]
		} else {
			at = at.(map[any]any)[step.(string)]
		}
	}
	return doc, at.(map[any]any)
}

// intAsFloat converts integers as Helm does, which passes values through JSON.
func intAsFloat(value any) any {
	if i, ok := value.(int); ok {
		return float64(i)
	}
	return value
}

func TestReplace_ChangesExactlyOneValue(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g, file := drawYAMLFile(t)
		if len(g.scalars) == 0 {
			return
		}
		path, value := rapid.SampledFrom(g.scalars).Draw(t, "path"), editValues.Draw(t, "value")
		key, old := path[len(path)-1].(string), ""
		edited, err := Replace(file, pathText(path), func(v string) (string, error) { old = v; return value, nil })
		if err != nil {
			t.Fatalf("%v\n%s", err, file)
		}
		want, before := readLikeHelm(t, file, path)
		got, after := readLikeHelm(t, edited, path)
		if now := intAsFloat(after[key]); old != value && now != value && (fmt.Sprint(now) != value || reflect.TypeOf(now) != reflect.TypeOf(intAsFloat(before[key]))) {
			t.Fatalf("%q replaced %#v and is read as %#v", value, before[key], now)
		}
		if before[key] = after[key]; !reflect.DeepEqual(got, want) || strings.Count(string(edited), "note") != strings.Count(string(file), "note") {
			t.Fatalf("before:\n%s\nafter:\n%s", file, edited)
		}
	})
}

func TestAddKey_AddsExactlyOneKey(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		g, file := drawYAMLFile(t)
		path, value := childPath(rapid.SampledFrom(g.mappings).Draw(t, "path"), "added"), editValues.Draw(t, "value")
		edited, err := AddKey(file, pathText(path), value)
		if err != nil {
			t.Fatalf("%v\n%s", err, file)
		}
		want, parent := readLikeHelm(t, file, path)
		parent["added"] = value
		if got, _ := readLikeHelm(t, edited, path); !reflect.DeepEqual(got, want) {
			t.Fatalf("before:\n%s\nafter:\n%s", file, edited)
		}
		if restored, err := RemoveKey(edited, pathText(path)); err != nil || string(restored) != string(file) {
			t.Fatalf("%v\n%q\n%q", err, file, restored)
		}
	})
}

func TestReplace_KeepsType(t *testing.T) {
	for _, c := range [][3]string{{"3", "4", "4"}, {"1", "0.5", "0.5"}, {"true", "false", "false"}, {"yes", "no", "no"},
		{"1.9", "1.10", `"1.10"`}, {"999999", "1000000", `"1000000"`}, {"v1", "on", `"on"`}, {"v1", "2", `"2"`}, {"1.9", "1.9.1", "1.9.1"}} {
		got, err := Replace([]byte("a: "+c[0]), "a", func(string) (string, error) { return c[1], nil })
		if err != nil || string(got) != "a: "+c[2] {
			t.Errorf("%v: %s %v", c, got, err)
		}
	}
}

func TestAddKey_Errors(t *testing.T) {
	for _, c := range [][3]string{{"a: 1", "a", "already exists"}, {"a: 1", "b.c", "matches 0"}, {"a: 1\n---\na: 2", "b", "matches 2"},
		{"a: []", "a[0]", "must end with a key"}, {"a: 1", "..b", "must end with a key"}} {
		if got, err := AddKey([]byte(c[0]), c[1], "x"); err == nil || !strings.Contains(err.Error(), c[2]) {
			t.Errorf("%v: %q %v", c, got, err)
		}
	}
}
