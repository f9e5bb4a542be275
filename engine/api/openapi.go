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
			Description: "The penstock_token of a credential, as penstock auth user add makes it."}}},
		Tags: []*huma.Tag{
			{Name: tagRuns, Description: "Start runs, watch them, decide on them, and prove afterwards what happened."},
			{Name: tagEvents, Description: "Events that come in, and events that go out."},
			{Name: tagAudit, Description: "What was changed, by whom, and what held then."},
			{Name: tagFlags, Description: "Feature flags: who gets them, and the switch. Programs ask for them by OFREP."},
			{Name: tagDefinitions, Description: "Workflows, environments, channels and roles."},
			{Name: tagServer, Description: "The server itself: what it is, whether it works, and its numbers."},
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
		panic("the description of the API: " + err.Error()) // unreachable: every value is encodable
	}
	s.openAPIDocument = document
}

const apiDescription = `Penstock takes a change to production: workflows run, gates let it pass or hold it, people approve.

Send the token of a credential as "Authorization: Bearer TOKEN". What a token may do is decided by the roles of its
principal; tokens of publishers may post events, tokens of workers may do nothing here. Every error is a problem of
RFC 9457 whose member code is stable. A request that changes something takes an Idempotency-Key: a repeat with the
same key is the same request, so repeating after a broken connection is safe.`

// serveOpenAPI serves the OpenAPI description.
func (s *server) serveOpenAPI(w http.ResponseWriter, _ *http.Request) {
	w.Header().Set("Content-Type", "application/openapi+json")
	w.Write(s.openAPIDocument) // fails only if the client disconnected
}

// errorStatusDocs describes each error status in the OpenAPI description.
var errorStatusDocs = map[int]string{
	400: "The request makes no sense: not JSON, not a CloudEvent, or no such parameter.",
	401: "There is no token, or one that is not known here. WWW-Authenticate says so too.",
	403: "The principal may not do this, or the request comes from a page of another origin.",
	404: "There is no such run, workflow or state.",
	409: "It conflicts with what is: the run has ended, it was decided before, or it has changed since it was shown.",
	413: "The body is larger than is accepted.",
	415: "The body has a media type that is not understood here.",
	422: "The request is well formed and not valid; errors lists what is wrong.",
	429: "More is asked than the engine answers. Ask again after Retry-After.",
	500: "The engine made a mistake; its log has the reason under the request's id.",
	503: "The engine is busy or not connected; nothing was recorded. Repeat after Retry-After with the same key.",
	507: "The store takes no more; nothing was recorded, and reading goes on. Repeat when there is space.",
}

// tagsByPath maps the first segment of a path to its OpenAPI tag.
var tagsByPath = map[string]string{"runs": tagRuns, "reviews": tagRuns, "events": tagEvents, "webhooks": tagEvents, "audit": tagAudit, "flags": tagFlags,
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
		r.Headers = map[string]*huma.Param{"Retry-After": {Description: "Seconds after which to try again.", Schema: &huma.Schema{Type: "integer"}}}
	case http.StatusUnauthorized:
		r.Headers = map[string]*huma.Param{"WWW-Authenticate": {Description: "The scheme that is asked for.", Schema: &huma.Schema{Type: "string"}}}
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
	ID              string `json:"id" minLength:"1" doc:"Unique for one source; the pair is the event for ever." example:"4711"`
	Source          string `json:"source" minLength:"1" format:"uri-reference" doc:"Who says it. A publisher's is its name, or begins with it and a slash." example:"ci.example.com/shop"`
	Type            string `json:"type" minLength:"1" doc:"What happened." example:"dev.cdevents.change.merged.0.2.0"`
	Subject         string `json:"subject,omitempty" doc:"What it is about; the run, for events of Penstock." example:"shop"`
	Time            string `json:"time,omitempty" format:"date-time" doc:"When it happened." example:"2026-05-04T09:30:00Z"`
	DataContentType string `json:"datacontenttype,omitempty" doc:"Media type of the data; JSON when there is none." example:"application/json"`
	DataSchema      string `json:"dataschema,omitempty" format:"uri" doc:"What the data adheres to."`
	Data            any    `json:"data,omitempty" doc:"The payload; a Happening (docs/events.md) for events of Penstock."`
	DataBase64      string `json:"data_base64,omitempty" doc:"The payload, when it is not JSON."`
}

type object = map[string]any

var exampleEvent = object{"specversion": "1.0", "id": "4711", "source": "ci.example.com/shop", "type": "com.example.commit",
	"subject": "shop", "time": "2026-05-04T09:30:00Z", "data": object{"commit": "9b2f1c"}}

// handwrittenOperations describes the routes that are not generated from
// service.Operations.
func handwrittenOperations(schemas huma.Registry) []*huma.Operation {
	event := schemas.Schema(reflect.TypeFor[cloudEvent](), true, "CloudEvent")
	follow := newOpenAPIOperation(schemas, "follow-events", "GET /v1/events", "Follow events",
		"Events as they happen, as server-sent events that do not end. The data of a message is one CloudEvent in structured JSON; its id is the cursor to go on from. Each event has a cursor of its own. An idle stream gets a comment every 15 seconds.", 400, 404)
	query := func(name, description string, s *huma.Schema, example any) *huma.Param {
		return &huma.Param{Name: name, In: "query", Description: description, Schema: s, Example: example}
	}
	zero := 0.0
	follow.Parameters = []*huma.Param{
		query("run", "Only events of this run; its id or the beginning of it.", &huma.Schema{Type: "string"}, "01976b3e9d1c"),
		query("types", "Only events of these types, full or short, separated by commas; a final * matches any rest.", &huma.Schema{Type: "string"}, "run.*,approval.requested"),
		query("form", "cdevents for events of CDEvents, with those that have a meaning there. Types are then theirs.", &huma.Schema{Type: "string", Enum: []any{formCDEvents}}, formCDEvents),
		query("after", "Cursor to go on from; 0 is the oldest event that is stored. Without one the stream begins with what happens from now on.", &huma.Schema{Type: "integer", Minimum: &zero}, 0),
		{Name: "Last-Event-ID", In: "header", Description: "The id of the last message, as clients send it when they come back; it goes before after.", Schema: &huma.Schema{Type: "string"}, Example: "1042"},
	}
	follow.Responses["200"] = &huma.Response{Description: "The stream.", Content: map[string]*huma.MediaType{"text/event-stream": {Schema: &huma.Schema{Type: "string"},
		Example: "retry: 2000\n\nid: 1042\ndata: {\"specversion\":\"1.0\",\"id\":\"…\",\"source\":\"/penstock/runs\",\"type\":\"dev.penstock.run.started.v1\"}\n\n"}}}

	publish := newOpenAPIOperation(schemas, "publish-events", "POST /v1/events", "Publish events",
		"Takes one CloudEvent in structured or binary mode, or a batch. 202 says that all are stored. An event with a source and id that were there before is the same event, so a repeat is harmless.", 507)
	publish.RequestBody = &huma.RequestBody{Required: true, Description: "At most 256 KiB for each event, 1 MiB and 500 events for a batch.", Content: map[string]*huma.MediaType{
		events.ContentType:         {Schema: event, Example: exampleEvent},
		batchMediaType:             {Schema: &huma.Schema{Type: "array", Items: event}, Example: []any{exampleEvent}},
		"application/octet-stream": {Schema: &huma.Schema{Description: "Binary mode: the data of any media type, with the attributes in ce- headers."}, Example: `{"commit":"9b2f1c"}`},
	}}
	publish.Responses["202"] = &huma.Response{Description: "Stored.", Content: map[string]*huma.MediaType{
		"application/json": {Schema: schemas.Schema(reflect.TypeFor[accepted](), true, "Accepted"), Example: accepted{1}}}}
	delete(publish.Responses, "415")
	return slices.Concat([]*huma.Operation{follow, publish, pushOperation(schemas), webhookOperation(schemas), backupOperation(schemas)}, flagOperations(schemas), probeOperations(schemas))
}

// pushOperation describes the push webhook of Git servers.
func pushOperation(schemas huma.Registry) *huma.Operation {
	push := newOpenAPIOperation(schemas, "git-pushed", gitRoute, "Fetch definitions at once (webhook)",
		"The webhook of a Git server: makes repositories of definitions be looked at at once. It takes no token but the signature of GitHub, Gitea, Forgejo or Bitbucket (HMAC-SHA256 of the body), or the token of GitLab, with the secret of --webhook-secret. What the body says does not matter.", 404)
	push.Tags = []string{tagDefinitions}
	push.Security = []map[string][]string{{}}
	push.Parameters = []*huma.Param{
		{Name: "X-Hub-Signature-256", In: "header", Description: "sha256= and the HMAC-SHA256 of the body in hexadecimal digits.", Schema: &huma.Schema{Type: "string"}, Example: "sha256=2c26b46b68ffc68ff99b453c1d30413413422d706483bfa0f98a5e886266e7ae"},
		{Name: "X-Gitlab-Token", In: "header", Description: "The secret itself, as GitLab sends it.", Schema: &huma.Schema{Type: "string"}, Example: "a secret of 16 characters or more"},
	}
	push.RequestBody = &huma.RequestBody{Required: true, Description: "At most 4 MiB.", Content: map[string]*huma.MediaType{
		"application/json": {Schema: &huma.Schema{Description: "Anything."}, Example: map[string]any{"ref": "refs/heads/main"}}}}
	push.Responses["202"] = &huma.Response{Description: "The repositories are being looked at.", Content: map[string]*huma.MediaType{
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
		"A tar file with a copy of all streams and buckets, made while everything goes on. Its last entry, manifest.json, says what it holds; a file without one is not whole. For administrators. penstock admin restore reads it.", 404)
	op.Responses["200"] = &huma.Response{Description: "The copy.", Content: map[string]*huma.MediaType{
		backupType: {Schema: &huma.Schema{Type: "string", Format: "binary"}, Example: "manifest.json …"}}}
	return op
}

func probeOperations(schemas huma.Registry) []*huma.Operation {
	plain := func(id, path, mediaType, summary, description string, example any, errs ...int) *huma.Operation {
		op := &huma.Operation{OperationID: id, Method: http.MethodGet, Path: path, Summary: summary, Description: description, Tags: []string{tagServer},
			Security: []map[string][]string{{}}, Responses: map[string]*huma.Response{"200": {Description: "It is.",
				Content: map[string]*huma.MediaType{mediaType: {Schema: &huma.Schema{Type: "string"}, Example: example}}}}}
		for _, status := range errs {
			op.Responses[strconv.Itoa(status)] = errorResponse(schemas, status)
		}
		return op
	}
	live := plain("live", "/livez", "text/plain", "Liveness probe", "Says that the process answers, and nothing more.", "ok\n")
	ready := plain("ready", "/readyz", "text/plain", "Readiness probe", "Says whether the engine does its work.", "ready\n")
	ready.Parameters = []*huma.Param{{Name: "verbose", In: "query", Description: "Also say why not, and some numbers; for programs on the same host and for those with a token.",
		Schema: &huma.Schema{Type: "string"}, AllowEmptyValue: true, Example: "1"}}
	ready.Responses["503"] = &huma.Response{Description: "It is not.", Headers: errorResponse(schemas, 503).Headers, Content: maps.Clone(ready.Responses["200"].Content)}
	document := plain("describe", "/openapi.json", "application/openapi+json", "OpenAPI description", "The OpenAPI 3.1 description of this API.", nil)
	document.Responses["200"].Content["application/openapi+json"] = &huma.MediaType{Schema: &huma.Schema{Type: "object"}, Example: map[string]any{"openapi": "3.1.0"}}
	metrics := plain("metrics", "/metrics", "text/plain", "Metrics for Prometheus", "Numbers for Prometheus. Programs on the same host, over the loopback interface and without a proxy, need no token.",
		"penstock_runs_waiting 2\n", 401, 403)
	metrics.Security = []map[string][]string{{"token": {}}, {}}
	return []*huma.Operation{live, ready, document, metrics}
}
