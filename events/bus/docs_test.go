package bus_test

import (
	"encoding/json"
	"os"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// The bot example in docs/bots-reference.md must match the code that this package compiles and
// runs, from the doc comment of the function show to the end of the function click.
func TestBotsPage_MatchesCompiledCode(t *testing.T) {
	code, err := os.ReadFile("example_bot_test.go")
	if err != nil {
		t.Fatal(err)
	}
	text := string(code)
	begin, end := strings.Index(text, "// show posts"), strings.Index(text, "\n// A chat bot:")
	if begin < 0 || end < begin {
		t.Fatal("example_bot_test.go does not have the two functions that the page shows")
	}
	page, err := os.ReadFile("../../docs/bots-reference.md")
	if err != nil {
		t.Fatal(err)
	}
	if !strings.Contains(string(page), text[begin:end]+"```\n") {
		t.Errorf("docs/bots-reference.md does not show this code:\n%s", text[begin:end])
	}
}

func TestBotsPage_CoversAllDecisionFields(t *testing.T) {
	page, err := os.ReadFile("../../docs/bots-reference.md")
	if err != nil {
		t.Fatal(err)
	}
	var decision events.Decide // accumulates the fields of all examples
	for _, example := range strings.Split(string(page), "```json decide\n")[1:] {
		example, _, _ = strings.Cut(example, "```")
		d := json.NewDecoder(strings.NewReader(example))
		d.DisallowUnknownFields()
		if err := d.Decode(&decision); err != nil {
			t.Fatal(err)
		}
	}
	v := reflect.ValueOf(decision)
	for f := range v.Type().Fields() {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		if v.FieldByIndex(f.Index).IsZero() || !regexp.MustCompile("(?m)^\\| [^|]*`"+name+"`").Match(page) {
			t.Errorf("docs/bots-reference.md does not show the field %s of a decision, or does not explain it", name)
		}
	}
}
