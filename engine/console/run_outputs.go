package console

import (
	"slices"
	"strings"
	"time"
	"unicode"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events/render"
)

// outputRow is one output of a state.
type outputRow struct{ Label, Value string }

// Limits on the outputs that a run's page shows.
const (
	maxOutputRows  = 60
	maxOutputRunes = 300
)

// outputTable is the outputs of the selected state.
type outputTable struct {
	Rows    []outputRow
	Omitted int
}

// Outputs returns the outputs of the selected state or branch.
func (b runBody) Outputs() (t outputTable) {
	outputs := b.Shown.Outputs
	if _, branch, ok := strings.Cut(b.State, "."); ok {
		outputs, _ = outputs[branch].(map[string]any)
	}
	t.add("", outputs)
	return t
}

// listedOutputs have panels of their own.
var listedOutputs = []string{"findings", "failures"}

func (t *outputTable) add(prefix string, outputs map[string]any) {
	for _, name := range sortedKeys(outputs) {
		label, text := outputLabel(name), ""
		switch v := outputs[name].(type) {
		case map[string]any:
			t.add(prefix+name+" › ", v)
		case []any:
			if !slices.Contains(listedOutputs, name) || outputs["critical"] == nil && outputs["passed"] == nil {
				text = describeOutputList(v)
			}
		case bool:
			text = map[bool]string{true: "yes", false: "no"}[v]
		case float64:
			if text = record.Text(v); name == "durationMs" {
				label, text = "Duration", render.Duration(time.Duration(v)*time.Millisecond)
			}
		case string:
			text = v
		}
		switch {
		case text == "":
		case len(t.Rows) == maxOutputRows:
			t.Omitted++
		default:
			t.Rows = append(t.Rows, outputRow{render.Truncate(prefix+label, maxOutputRunes), render.Truncate(text, maxOutputRunes)})
		}
	}
}

func describeOutputList(list []any) string {
	var items []string
	for _, item := range list {
		if _, nested := item.(map[string]any); nested {
			return render.Count(len(list), "item")
		}
		items = append(items, record.Text(item))
	}
	return strings.Join(render.Limit(items, 10), ", ")
}

var outputAcronyms = strings.NewReplacer("Url", "URL", "Sbom", "SBOM")

// outputLabel turns a name such as "exitCode" into "Exit code".
func outputLabel(name string) string {
	var b strings.Builder
	for i, r := range name {
		if i > 0 && unicode.IsUpper(r) && unicode.IsLower(rune(name[i-1])) {
			b.WriteByte(' ')
			r = unicode.ToLower(r)
		}
		b.WriteRune(r)
	}
	return outputAcronyms.Replace(render.Capitalize(b.String()))
}
