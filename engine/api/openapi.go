package api

import (
	"cmp"
	"encoding/json"
	"maps"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// Tags that group operations in the OpenAPI description.
const (
	tagRuns        = "runs"
	tagEvents      = "events"
	tagDefinitions = "definitions"
	tagServer      = "server"
	tagAudit       = "audit"
	tagFlags       = "flags"
)

// registerOperations registers the routes of the service's operations and builds the
// OpenAPI description.
func (s *server) registerOperations() {
	schemas := huma.NewMapRegistry("#/components/schemas/", huma.DefaultSchemaNamer)
	schemas.RegisterTypeAlias(reflect.TypeFor[events.Event](), reflect.TypeFor[cloudEvent]())
	doc := &huma.OpenAPI{OpenAPI: "3.1.0", Servers: []*huma.Server{{URL: "/"}}, Security: []map[string][]string{{"token": {}}},
		Info: &huma.Info{Title: "Penstock", Version: s.o.Version, Description: apiDescription, License: &huma.License{Name: "Apache-2.0", Identifier: "Apache-2.0"}},
		Components: &huma.Components{Schemas: schemas, SecuritySchemes: map[string]*huma.SecurityScheme{"token": {Type: "http", Scheme: "bearer",
			Description: "The penstock_token of a credential, as created by penstock auth user add."}}},
		Tags: []*huma.Tag{
			{Name: tagRuns, Description: "Start, watch, approve and verify runs."},
			{Name: tagEvents, Description: "Incoming and outgoing events."},
			{Name: tagAudit, Description: "What was changed, by whom, and under which rules."},
			{Name: tagFlags, Description: "List feature flags and turn them on or off. Applications evaluate them with OFREP."},
			{Name: tagDefinitions, Description: "Workflows, environments, channels and roles."},
			{Name: tagServer, Description: "Server information, health and metrics."},
		}}
	for _, of := range service.Operations {
		for _, route := range of.HTTP {
			o := newOperation(schemas, of, route)
			s.mux.HandleFunc(route.Path, s.operationHandler(o))
			doc.AddOperation(o.openAPIOperation())
		}
	}
	for _, op := range handwrittenOperations(schemas) {
		doc.AddOperation(op)
	}
	addSchemaDocs(schemas)
	document, err := json.Marshal(doc)
	if err != nil {
		panic("encode the OpenAPI description: " + err.Error()) // unreachable: every value is encodable
	}
	s.openAPIDocument = document
}

const apiDescription = `Penstock takes a change to production: it runs workflows, checks gates and collects approvals.

Send the token of a credential as "Authorization: Bearer TOKEN". The roles of the token's principal determine what it
may do. Publisher tokens may only post events, and worker tokens cannot use this API. Every error is an RFC 9457
problem with a stable code field. Requests that change something accept an Idempotency-Key: requests with the same key
are carried out once, so it is safe to retry after a broken connection.`

// serveOpenAPI serves the OpenAPI description.
func (s *server) serveOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/openapi+json")
	w.Write(s.openAPIDocument) // fails only if the client disconnected
}

// errorStatusDocs describes each error status in the OpenAPI description.
var errorStatusDocs = map[int]string{
	400: "The request is malformed: invalid JSON, an invalid CloudEvent, or an unknown parameter.",
	401: "The token is missing or unknown. See also WWW-Authenticate.",
	403: "The principal lacks permission, or the request is cross-origin.",
	404: "The run, workflow or state was not found.",
	409: "The request conflicts with the current state: the run has finished, was already decided, or has changed since it was shown.",
	413: "The body is too large.",
	415: "The media type of the body is not supported.",
	422: "The request is well formed but invalid. The errors field lists the problems.",
	429: "Too many requests. Wait as long as the Retry-After header says, then retry.",
	500: "Internal error. The server's log has the cause under the request ID.",
	503: "The engine is busy or disconnected, and nothing was recorded. Wait as long as the Retry-After header says, then retry with the same idempotency key.",
	507: "The store is full, and nothing was recorded. Reads still work. Retry when space is available.",
}

// tagsByPath maps the first segment of a path to its OpenAPI tag.
var tagsByPath = map[string]string{"runs": tagRuns, "reviews": tagRuns, "authors": tagRuns, "events": tagEvents, "webhooks": tagEvents, "audit": tagAudit, "flags": tagFlags,
	"definitions": tagDefinitions, "workflows": tagDefinitions, "access": tagDefinitions, "me": tagDefinitions, "environments": tagDefinitions}

// newOpenAPIOperation returns the description of a route, given as "METHOD /path".
// errs are its error statuses in addition to the common ones.
func newOpenAPIOperation(schemas huma.Registry, id, route, summary, description string, errs ...int) *huma.Operation {
	method, path, _ := strings.Cut(route, " ")
	group, _, _ := strings.Cut(strings.TrimPrefix(strings.TrimPrefix(path, "/v1"), "/"), "/")
	op := &huma.Operation{OperationID: id, Method: method, Path: path, Summary: summary, Description: description, Tags: []string{cmp.Or(tagsByPath[group], tagServer)},
		Responses: map[string]*huma.Response{}}
	all := slices.Concat([]int{401, 403, 422, 500, 503}, errs)
	if method == http.MethodPost || method == http.MethodPut {
		all = append(all, 400, 413, 415)
	}
	for _, status := range all {
		op.Responses[strconv.Itoa(status)] = errorResponse(schemas, status)
	}
	return op
}

func errorResponse(schemas huma.Registry, status int) *huma.Response {
	r := &huma.Response{Description: errorStatusDocs[status], Content: map[string]*huma.MediaType{
		problemMediaType: {Schema: schemas.Schema(reflect.TypeFor[problem](), true, "Problem")}}}
	switch status {
	case http.StatusServiceUnavailable, http.StatusInsufficientStorage, http.StatusTooManyRequests:
		r.Headers = map[string]*huma.Param{"Retry-After": {Description: "Seconds to wait before retrying.", Schema: &huma.Schema{Type: "integer"}}}
	case http.StatusUnauthorized:
		r.Headers = map[string]*huma.Param{"WWW-Authenticate": {Description: "The required authentication scheme.", Schema: &huma.Schema{Type: "string"}}}
	}
	return r
}

// addSchemaDocs adds descriptions to the types and fields that have none. Responses
// may gain fields later; requests may not have unknown fields.
func addSchemaDocs(schemas huma.Registry) {
	for name, schema := range schemas.Map() {
		if !strings.HasSuffix(name, "Body") && name != "SourceFile" {
			schema.AdditionalProperties = nil
		}
		schema.Description = cmp.Or(schema.Description, fieldDoc(name, ""), defaultDocs[name])
		for field, property := range schema.Properties {
			property.Description = cmp.Or(property.Description, fieldDoc(name, field))
		}
	}
}

// cloudEvent is a CloudEvents 1.0 event. Further members are extension attributes.
type cloudEvent struct {
	SpecVersion     string `json:"specversion" enum:"1.0" doc:"Version of CloudEvents."`
	ID              string `json:"id" minLength:"1" doc:"Unique within a source. The source and ID together identify the event permanently." example:"4711"`
	Source          string `json:"source" minLength:"1" format:"uri-reference" doc:"The sender. A publisher must use its own name, optionally followed by a slash and more." example:"ci.example.com/shop"`
	Type            string `json:"type" minLength:"1" doc:"What happened." example:"dev.cdevents.change.merged.0.2.0"`
	Subject         string `json:"subject,omitempty" doc:"The subject of the event. For Penstock's events, the run." example:"shop"`
	Time            string `json:"time,omitempty" format:"date-time" doc:"When it happened." example:"2026-05-04T09:30:00Z"`
	DataContentType string `json:"datacontenttype,omitempty" doc:"Media type of the data. Defaults to JSON." example:"application/json"`
	DataSchema      string `json:"dataschema,omitempty" format:"uri" doc:"Schema of the data."`
	Data            any    `json:"data,omitempty" doc:"The payload. For Penstock's events, a Happening (docs/events.md)."`
	DataBase64      string `json:"data_base64,omitempty" doc:"The payload, when it is not JSON."`
}

type object = map[string]any

var exampleEvent = object{"specversion": "1.0", "id": "4711", "source": "ci.example.com/shop", "type": "com.example.commit",
	"subject": "shop", "time": "2026-05-04T09:30:00Z", "data": object{"commit": "9b2f1c"}}

// handwrittenOperations describes the routes that are not generated from
// service.Operations.
func handwrittenOperations(schemas huma.Registry) []*huma.Operation {
	event := schemas.Schema(reflect.TypeFor[cloudEvent](), true, "CloudEvent")
	follow := newOpenAPIOperation(schemas, "follow-events", "GET /v1/events", "Stream events",
		"Streams events as server-sent events, indefinitely. The data of each message is one CloudEvent in structured JSON, and its id is the cursor to resume from. Each event has its own cursor. An idle stream gets a comment every 15 seconds.", 400, 404)
	query := func(name, description string, s *huma.Schema, example any) *huma.Param {
		return &huma.Param{Name: name, In: "query", Description: description, Schema: s, Example: example}
	}
	zero := 0.0
	follow.Parameters = []*huma.Param{
		query("run", "Return only events of this run, given by its ID or a prefix of it.", &huma.Schema{Type: "string"}, "01976b3e9d1c"),
		query("types", "Return only events of these comma-separated types, in full or short form. A trailing * matches any suffix.", &huma.Schema{Type: "string"}, "run.*,approval.requested"),
		query("form", "Use cdevents to get CDEvents for the events that have an equivalent. The types parameter then refers to CDEvents types.", &huma.Schema{Type: "string", Enum: []any{formCDEvents}}, formCDEvents),
		query("after", "Cursor to resume from; 0 is the oldest stored event. If it is omitted, only new events are streamed.", &huma.Schema{Type: "integer", Minimum: &zero}, 0),
		{Name: "Last-Event-ID", In: "header", Description: "The id of the last message, which clients send when they reconnect. It takes precedence over after.", Schema: &huma.Schema{Type: "string"}, Example: "1042"},
	}
	follow.Responses["200"] = &huma.Response{Description: "The stream.", Content: map[string]*huma.MediaType{"text/event-stream": {Schema: &huma.Schema{Type: "string"},
		Example: "retry: 2000\n\nid: 1042\ndata: {\"specversion\":\"1.0\",\"id\":\"…\",\"source\":\"/penstock/runs\",\"type\":\"dev.penstock.run.started.v1\"}\n\n"}}}

	publish := newOpenAPIOperation(schemas, "publish-events", "POST /v1/events", "Publish events",
		"Accepts one CloudEvent in structured or binary mode, or a batch. 202 means that all events are stored. Events are deduplicated by source and id, so retries are safe.", 507)
	publish.RequestBody = &huma.RequestBody{Required: true, Description: "At most 256 KiB for each event, 1 MiB and 500 events for a batch.", Content: map[string]*huma.MediaType{
		events.ContentType:         {Schema: event, Example: exampleEvent},
		batchMediaType:             {Schema: &huma.Schema{Type: "array", Items: event}, Example: []any{exampleEvent}},
		"application/octet-stream": {Schema: &huma.Schema{Description: "Binary mode: the data of any media type, with the attributes in ce- headers."}, Example: `{"commit":"9b2f1c"}`},
	}}
	publish.Responses["202"] = &huma.Response{Description: "Stored.", Content: map[string]*huma.MediaType{
		"application/json": {Schema: schemas.Schema(reflect.TypeFor[accepted](), true, "Accepted"), Example: accepted{1}}}}
	delete(publish.Responses, "415")
	return slices.Concat([]*huma.Operation{follow, publish, pushOperation(schemas), webhookOperation(schemas), backupOperation(schemas), ciLoginOperation(schemas)}, flagOperations(schemas), probeOperations(schemas))
}

// pushOperation describes the push webhook of Git servers.
func pushOperation(schemas huma.Registry) *huma.Operation {
	push := newOpenAPIOperation(schemas, "git-pushed", gitRoute, "Fetch definitions now (webhook)",
		"Receives a Git server's webhook and polls the repositories of definitions immediately. Instead of a bearer token, it requires the signature of GitHub, Gitea, Forgejo or Bitbucket (HMAC-SHA256 of the body) or the token of GitLab, using the secret from --webhook-secret. The content of the body is ignored.", 404)
	push.Tags = []string{tagDefinitions}
	push.Security = []map[string][]string{{}}
	push.Parameters = []*huma.Param{
		{Name: "X-Hub-Signature-256", In: "header", Description: "sha256= followed by the hex-encoded HMAC-SHA256 of the body.", Schema: &huma.Schema{Type: "string"}, Example: "sha256=2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae"},
		{Name: "X-Gitlab-Token", In: "header", Description: "The secret itself, as GitLab sends it.", Schema: &huma.Schema{Type: "string"}, Example: "a secret of 16 characters or more"},
	}
	push.RequestBody = &huma.RequestBody{Required: true, Description: "At most 4 MiB.", Content: map[string]*huma.MediaType{
		"application/json": {Schema: &huma.Schema{Description: "Anything."}, Example: map[string]any{"ref": "refs/heads/main"}}}}
	push.Responses["202"] = &huma.Response{Description: "The repositories are being polled.", Content: map[string]*huma.MediaType{
		"application/json": {Schema: schemas.Schema(reflect.TypeFor[looked](), true, "Looked"), Example: looked{1}}}}
	for _, status := range []string{"403", "415", "422", "503"} {
		delete(push.Responses, status)
	}
	push.Responses["403"] = errorResponse(schemas, 403) // cross-origin request
	return push
}

// backupOperation describes the backup route.
func backupOperation(schemas huma.Registry) *huma.Operation {
	op := newOpenAPIOperation(schemas, "get-backup", backupRoute, "Back up the installation",
		"Returns a tar file with all streams and buckets, taken while the server keeps running. Its last entry, manifest.json, lists the contents; a file without it is incomplete. Restore it with penstock admin restore. Administrators only.", 404)
	op.Responses["200"] = &huma.Response{Description: "The backup.", Content: map[string]*huma.MediaType{
		backupType: {Schema: &huma.Schema{Type: "string", Format: "binary"}, Example: "manifest.json …"}}}
	return op
}

func probeOperations(schemas huma.Registry) []*huma.Operation {
	plain := func(id, path, mediaType, summary, description string, example any, errs ...int) *huma.Operation {
		op := &huma.Operation{OperationID: id, Method: http.MethodGet, Path: path, Summary: summary, Description: description, Tags: []string{tagServer},
			Security: []map[string][]string{{}}, Responses: map[string]*huma.Response{"200": {Description: "Success.",
				Content: map[string]*huma.MediaType{mediaType: {Schema: &huma.Schema{Type: "string"}, Example: example}}}}}
		for _, status := range errs {
			op.Responses[strconv.Itoa(status)] = errorResponse(schemas, status)
		}
		return op
	}
	live := plain("live", "/livez", "text/plain", "Liveness probe", "Reports only that the process is responding.", "ok\n")
	ready := plain("ready", "/readyz", "text/plain", "Readiness probe", "Reports whether the engine can accept work.", "ready\n")
	ready.Parameters = []*huma.Param{{Name: "verbose", In: "query", Description: "Include the reason and some statistics. Requires a token unless the request comes from the same host.",
		Schema: &huma.Schema{Type: "string"}, AllowEmptyValue: true, Example: "1"}}
	ready.Responses["503"] = &huma.Response{Description: "The engine is not ready.", Headers: errorResponse(schemas, 503).Headers, Content: maps.Clone(ready.Responses["200"].Content)}
	document := plain("describe", "/openapi.json", "application/openapi+json", "OpenAPI description", "The OpenAPI 3.1 description of this API.", nil)
	document.Responses["200"].Content["application/openapi+json"] = &huma.MediaType{Schema: &huma.Schema{Type: "object"}, Example: map[string]any{"openapi": "3.1.0"}}
	metrics := plain("metrics", "/metrics", "text/plain", "Prometheus metrics", "Returns metrics in the Prometheus format. Requests from the same host, over the loopback interface and without a proxy, need no token.",
		"penstock_runs_waiting 2\n", 401, 403)
	metrics.Security = []map[string][]string{{"token": {}}, {}}
	return []*huma.Operation{live, ready, document, metrics}
}
