package sample

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"maps"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// maxPrometheusResponse limits a response body, in bytes. Raw samples can be large.
const maxPrometheusResponse = 64 << 20

// prometheusServer queries a Prometheus-compatible server for one sample.
type prometheusServer struct {
	h      *handler
	q      *sampleRequest
	url    *url.URL
	header http.Header
}

func (h *handler) newPrometheusServer(q *sampleRequest) (*prometheusServer, error) {
	var config map[string]any
	if q.job.Environment != nil {
		config = q.job.Environment.Config
	}
	u, err := prometheusURL(config["prometheus"])
	if err != nil {
		return nil, err
	}
	header, err := configHeaders(config["prometheusHeaders"])
	if err != nil {
		return nil, err
	}
	own, err := workerHeaders(u)
	if err != nil {
		return nil, err
	}
	maps.Copy(header, own) // a definition cannot override the worker's tenant
	return &prometheusServer{h, q, u, header}, nil
}

// prometheusURL returns the server that an environment names, or else the worker's.
func prometheusURL(named any) (*url.URL, error) {
	text, ok := named.(string)
	if named != nil && !ok {
		return nil, kind.Fail(codeInput, "prometheus in the environment's config must be a string with the server's URL, such as https://prometheus.acme.example")
	}
	text = cmp.Or(text, os.Getenv("PROMETHEUS_URL"))
	if text == "" {
		return nil, kind.Fail(codeInput, "no Prometheus server is configured; add prometheus: https://prometheus.acme.example to the environment's config, or set PROMETHEUS_URL for the worker")
	}
	u, err := url.Parse(text)
	if err == nil {
		_, err = url.ParseQuery(u.RawQuery)
	}
	if err != nil || u.Host == "" || u.Scheme != "http" && u.Scheme != "https" {
		return nil, kind.Fail(codeInput, "the Prometheus server's address must be a valid http:// or https:// URL")
	}
	return u, nil
}

func configHeaders(setting any) (http.Header, error) {
	header := http.Header{}
	values, ok := setting.(map[string]any)
	for name, v := range values {
		switch v.(type) {
		case map[string]any, []any, nil:
			ok = false
		}
		ok = ok && setHeader(header, name, formatValue(v))
	}
	if setting != nil && !ok {
		return nil, kind.Fail(codeInput, "prometheusHeaders in the environment's config must map header names to values, such as {X-Scope-OrgID: shop}")
	}
	return header, nil
}

// setHeader sets a header and reports whether it is valid.
func setHeader(header http.Header, name, value string) bool {
	header.Set(name, value)
	return httpguts.ValidHeaderFieldName(name) && httpguts.ValidHeaderFieldValue(value)
}

// workerHeaders returns the worker's headers and credentials if server is the one in its
// own PROMETHEUS_URL. Other servers that a definition names never get them.
func workerHeaders(server *url.URL) (http.Header, error) {
	own, err := url.Parse(os.Getenv("PROMETHEUS_URL"))
	if err != nil || own.Scheme != server.Scheme || own.Host != server.Host {
		return nil, nil
	}
	settings := map[string]string{}
	for _, name := range []string{"HEADERS", "TOKEN", "PASSWORD"} {
		if settings[name], err = variableOrFile("PROMETHEUS_" + name); err != nil {
			return nil, err
		}
	}
	header := http.Header{}
	for line := range strings.Lines(settings["HEADERS"]) {
		name, value, ok := strings.Cut(line, ":")
		if strings.TrimSpace(line) != "" && (!ok || !setHeader(header, strings.TrimSpace(name), strings.TrimSpace(value))) {
			return nil, kind.Fail(codeUnavailable, "the worker's PROMETHEUS_HEADERS must have one header on each line, such as X-Scope-OrgID: shop")
		}
	}
	switch user, token := os.Getenv("PROMETHEUS_USERNAME"), settings["TOKEN"]; {
	case user != "" && token != "":
		return nil, kind.Fail(codeUnavailable, "the worker has both PROMETHEUS_USERNAME and PROMETHEUS_TOKEN; set only one")
	case user != "":
		header.Set("Authorization", "Basic "+base64.StdEncoding.EncodeToString([]byte(user+":"+settings["PASSWORD"])))
	case token != "":
		header.Set("Authorization", "Bearer "+token)
	}
	return header, nil
}

// variableOrFile returns the content of the file in $name_FILE, or else $name.
func variableOrFile(name string) (string, error) {
	file := os.Getenv(name + "_FILE")
	if file == "" {
		return os.Getenv(name), nil
	}
	text, err := os.ReadFile(file)
	if err != nil {
		return "", kind.Fail(codeUnavailable, "cannot read the worker's %s_FILE: %v", name, err)
	}
	return strings.TrimSpace(strings.TrimPrefix(string(text), "\ufeff")), nil
}

// queryResult is the data of a successful query.
type queryResult struct {
	Type   string          `json:"resultType"`
	Result json.RawMessage `json:"result"`
}

// query logs and runs an instant query at a time, or now if that is zero. A partial
// response is an error.
func (s *prometheusServer) query(ctx context.Context, text string, at time.Time) (queryResult, error) {
	s.q.note("query to %s: %s", s.url.Host, text)
	u := s.url.JoinPath("api/v1/query")
	params := u.Query()
	params.Set("query", text)
	params.Set("partial_response", "false")  // Thanos
	params.Set("deny_partial_response", "1") // VictoriaMetrics
	if !at.IsZero() {
		params.Set("time", at.UTC().Format(time.RFC3339Nano))
	}
	u.RawQuery = params.Encode()
	status, body, err := s.h.get(ctx, u, s.header, maxPrometheusResponse)
	if err != nil {
		return queryResult{}, err
	}
	var a struct {
		Status    string      `json:"status"`
		Error     string      `json:"error"`
		Warnings  []string    `json:"warnings"`
		IsPartial bool        `json:"isPartial"`
		Data      queryResult `json:"data"`
	}
	problem := json.Unmarshal(body, &a)
	switch {
	case problem == nil && (status == http.StatusBadRequest || status == http.StatusUnprocessableEntity) && a.Error != "":
		return a.Data, kind.Fail(codeInput, "Prometheus rejected the query: %s", a.Error)
	case problem == nil && status >= 500 && a.Error != "": // as when it refuses to return a partial result
		return a.Data, &events.TaskError{Code: codePartial, Retryable: true, Message: u.Host + " could not run the query: " + render.Truncate(a.Error, maxQuoted)}
	case status == http.StatusNotFound:
		return a.Data, kind.Fail(codeNoAnswer, "%s has no Prometheus API at %s; the URL may be missing a path, such as /prometheus", u.Host, u.Path)
	}
	if err := statusError(u, status, "set PROMETHEUS_URL and PROMETHEUS_TOKEN, or PROMETHEUS_USERNAME and PROMETHEUS_PASSWORD, for the worker; "+
		"for a tenant header such as X-Scope-OrgID, set prometheusHeaders in the environment's config"); err != nil {
		return a.Data, err
	}
	if problem != nil || a.Status != "success" {
		return a.Data, kind.Fail(codeBadAnswer, "the response from %s is not from Prometheus; it may be another server or a login page", u.Host)
	}
	if a.IsPartial {
		return a.Data, kind.Fail(codePartial, "%s returned a partial response; check that all of its storage nodes are up", u.Host)
	}
	for _, w := range a.Warnings {
		// The query engine's remarks have these prefixes. Storage errors have no fixed form.
		if !strings.HasPrefix(w, "PromQL info:") && !strings.HasPrefix(w, "PromQL warning:") {
			return a.Data, kind.Fail(codePartial, "the response from %s may be partial: %s", u.Host, render.Truncate(w, maxQuoted))
		}
		s.q.note("%s", w)
	}
	return a.Data, nil
}

// number runs a query whose result is a single number.
func (s *prometheusServer) number(ctx context.Context, text string) (float64, error) {
	data, err := s.query(ctx, text, time.Time{})
	if err != nil {
		return 0, err
	}
	return parseInstantResult(data.Type, data.Result)
}
