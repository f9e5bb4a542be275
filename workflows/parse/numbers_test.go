package parse

import (
	"strings"
	"testing"
)

func TestMathFunctions(t *testing.T) {
	c := loadValidSet(t).Catalog()
	values := map[string]any{"event": map[string]any{"none": []any{}, "mixed": []any{int64(1), 2.5, int64(4)}, "texts": []any{"a"}}}
	for source, want := range map[string]any{
		`math.sum([1, 2])`:                       int64(3),
		`math.sum([1.5, 2.5])`:                   4.0,
		`math.sum([1, 2.5])`:                     3.5,
		`math.sum(event.mixed)`:                  7.5,
		`math.sum(event.none)`:                   int64(0),
		`math.sum(event.none.map(x, double(x)))`: 0.0,
		`math.average(event.mixed)`:              2.5,
		`math.average([1, 2])`:                   1.5,
		`math.greatest(event.mixed)`:             int64(4),
		`math.least(event.mixed)`:                int64(1),
		`math.greatest(1, 2.5, 2)`:               2.5,
		`math.average(event.none) < 1`:           "empty list",
		`!(math.average(event.none) < 1)`:        "empty list",
		`math.greatest(event.none) < 1`:          "must not be empty",
		`!(math.least(event.none) < 1)`:          "must not be empty",
		`math.sum(event.texts)`:                  "no such overload",
		`math.average(event.texts)`:              "no such overload",
		`math.sum([9223372036854775807, 1])`:     "overflow",
	} {
		p, problems := Expression(c, c.Workflows["checkout-release"], source)
		if p == nil {
			t.Errorf("%s: %s", source, Text(problems))
			continue
		}
		got, err := p.Eval(t.Context(), values)
		if fails, _ := want.(string); fails != "" {
			if err == nil || !strings.Contains(err.Error(), fails) {
				t.Errorf("%s gives %v, %v; want the error %q", source, got, err, fails)
			}
		} else if got != want {
			t.Errorf("%s gives %v (%T), %v; want %v", source, got, got, err, want)
		}
	}
	for source, hint := range map[string]string{
		`[1, 2].sum() > 1`:      "did you mean math.sum()?",
		`math.max([1, 2]) > 1`:  "did you mean math.greatest()?",
		`math.mean([1, 2]) > 1`: "did you mean math.average()?",
		`min(1, 2) > 1`:         "did you mean math.least()?",
	} {
		if _, problems := Expression(c, c.Workflows["checkout-release"], source); len(problems) != 1 || problems[0].Code != "unknown-function" || problems[0].Hint != hint {
			t.Errorf("%s: %s", source, Text(problems))
		}
	}
}
