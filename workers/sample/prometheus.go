package sample

import (
	"cmp"
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"os"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// prometheus runs an instant query against a Prometheus-compatible server.
func (h *handler) prometheus(ctx context.Context, q *sampleRequest) (measurement, error) {
	server, err := q.prometheusURL()
	if err != nil {
		return measurement{}, err
	}
	token, err := tokenFor(server)
	if err != nil {
		return measurement{}, err
	}
	return q.perVersion(ctx, escapePromQL, func(ctx context.Context, text string) (float64, error) {
		u := server.JoinPath("api/v1/query")
		u.RawQuery = url.Values{"query": {text}}.Encode()
		status, body, err := h.get(ctx, u, token)
		if err != nil {
			return 0, err
		}
		return q.readPrometheus(u, status, body)
	})
}

// prometheusURL returns the URL of the environment's Prometheus server.
func (q *sampleRequest) prometheusURL() (*url.URL, error) {
	var named any
	if q.job.Environment != nil {
		named = q.job.Environment.Config["prometheus"]
	}
	text, ok := named.(string)
	if named != nil && !ok {
		return nil, kind.Fail(codeInput, "prometheus in the environment's config must be a string with the server's URL, such as https://prometheus.acme.example")
	}
	text = cmp.Or(text, os.Getenv("PROMETHEUS_URL"))
	if text == "" {
		return nil, kind.Fail(codeInput, "no Prometheus server is configured; add prometheus: https://prometheus.acme.example to the environment's config, or set PROMETHEUS_URL for the worker")
	}
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, kind.Fail(codeInput, "the Prometheus server's address must be a valid http:// or https:// URL")
	}
	return u, nil
}

// tokenFor returns the worker's token if server is the one in the worker's own
// PROMETHEUS_URL. Other servers that a definition names never get the token.
func tokenFor(server *url.URL) (string, error) {
	own, err := url.Parse(os.Getenv("PROMETHEUS_URL"))
	if err != nil || own.Scheme != server.Scheme || own.Host != server.Host {
		return "", nil
	}
	if file := os.Getenv("PROMETHEUS_TOKEN_FILE"); file != "" {
		text, err := os.ReadFile(file)
		if err != nil {
			return "", kind.Fail(codeUnavailable, "cannot read the worker's PROMETHEUS_TOKEN_FILE: %v", err)
		}
		return strings.TrimSpace(string(text)), nil
	}
	return os.Getenv("PROMETHEUS_TOKEN"), nil
}

// escapePromQL escapes a value for a PromQL string literal with any kind of
// quotes.
func escapePromQL(value string) string {
	return strings.NewReplacer(`\`, `\\`, `"`, `\x22`, `'`, `\x27`, "`", `\x60`, "\n", `\n`).Replace(value)
}

// maxQuoted is the maximum number of bytes of a label set shown in an error.
const maxQuoted = 300

func (q *sampleRequest) readPrometheus(u *url.URL, status int, body []byte) (float64, error) {
	var a struct {
		Status   string   `json:"status"`
		Error    string   `json:"error"`
		Warnings []string `json:"warnings"`
		Data     struct {
			Type   string          `json:"resultType"`
			Result json.RawMessage `json:"result"`
		} `json:"data"`
	}
	problem := json.Unmarshal(body, &a)
	switch {
	case problem == nil && (status == http.StatusBadRequest || status == http.StatusUnprocessableEntity) && a.Error != "":
		return 0, kind.Fail(codeInput, "Prometheus rejected the query: %s", a.Error)
	case status == http.StatusNotFound:
		return 0, kind.Fail(codeNoAnswer, "%s has no Prometheus API at %s; the URL may be missing a path, such as /prometheus", u.Host, u.Path)
	}
	if err := statusError(u, status, "set PROMETHEUS_URL and PROMETHEUS_TOKEN for the worker; the token is sent to that server only"); err != nil {
		return 0, err
	}
	if problem != nil || a.Status != "success" {
		return 0, kind.Fail(codeBadAnswer, "the response from %s is not from Prometheus; it may be another server or a login page", u.Host)
	}
	for _, w := range a.Warnings {
		q.note("Prometheus warning: %s", w)
	}
	return parseInstantResult(a.Data.Type, a.Data.Result)
}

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
