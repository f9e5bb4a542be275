package sample

import (
	"context"
	"encoding/json"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// prometheus runs an instant query against a Prometheus-compatible server.
func (h *handler) prometheus(ctx context.Context, q *sampleRequest) (measurement, error) {
	server, err := h.newPrometheusServer(q)
	if err != nil {
		return measurement{}, err
	}
	return q.perVersion(ctx, escapePromQL, server.number)
}

// escapePromQL escapes a value for a PromQL string literal with any kind of
// quotes.
func escapePromQL(value string) string {
	return strings.NewReplacer(`\`, `\\`, `"`, `\x22`, `'`, `\x27`, "`", `\x60`, "\n", `\n`).Replace(value)
}

// maxQuoted is the maximum number of bytes of a label set or a server's message shown
// in an error.
const maxQuoted = 300

// parseInstantResult parses an instant query result that is a single number.
func parseInstantResult(form string, result json.RawMessage) (float64, error) {
	type point [2]any // time and value
	var one point
	switch form {
	case "scalar":
		if err := json.Unmarshal(result, &one); err != nil {
			return 0, kind.Fail(codeBadAnswer, "cannot read the Prometheus response: %v", err)
		}
	case "vector":
		var series []struct {
			Metric map[string]string `json:"metric"`
			Value  *point            `json:"value"`
		}
		if err := json.Unmarshal(result, &series); err != nil {
			return 0, kind.Fail(codeBadAnswer, "cannot read the Prometheus response: %v", err)
		}
		switch {
		case len(series) == 0:
			return 0, kind.Fail(codeNoData, "no Prometheus series matches the query; check the names and labels, and that the version is being scraped; if the series appears only after the first error, use (… or vector(0))")
		case len(series) > 1:
			return 0, kind.Fail(codeBadAnswer, "the query returned %d series, such as %s and %s; aggregate them into one, for example with sum(…)", len(series), formatLabels(series[0].Metric), formatLabels(series[1].Metric))
		case series[0].Value == nil:
			return 0, kind.Fail(codeBadAnswer, "the query returned a histogram, not a number; use histogram_quantile(…)")
		}
		one = *series[0].Value
	default:
		return 0, kind.Fail(codeBadAnswer, "the query returned a %s, not a number; a range such as [5m] needs a function like rate(…)", form)
	}
	text, _ := one[1].(string)
	v, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return 0, kind.Fail(codeBadAnswer, "Prometheus returned %q, which is not a number", text)
	}
	return v, nil
}

func formatLabels(m map[string]string) string {
	text, _ := json.Marshal(m) // marshaling strings cannot fail
	return render.Truncate(string(text), maxQuoted)
}
