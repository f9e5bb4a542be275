package api

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"net/http"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// commentsJSON holds the doc comments of the API's request and response types and
// their fields, by name. A test generates it from the code:
//
//	go test ./engine/api -run Comments -update
//
//go:embed comments.json
var commentsJSON []byte

var typeDocs = func() (all map[string]map[string]string) {
	if err := json.Unmarshal(commentsJSON, &all); err != nil {
		panic("comments.json: " + err.Error())
	}
	return all
}()

// defaultDocs describes the fields whose comment would only repeat their name, and
// the bodies that several routes share.
var defaultDocs = map[string]string{
	"ErrorDetail": "One validation error in a request.", "DecisionBody": "A decision on an approval.", "PauseBody": "A request to pause or resume a run.",
	"SwitchFlagBody": "The environment in which to turn a flag on or off.", "WordBody": "An action on an open approval.", "commit": "The commit hash.", "field": "Name of the field.", "id": "The ID.", "instance": "Name of the engine.",
	"retryable": "Another attempt may succeed.", "source": "The source.", "text": "The text.", "type": "The type.",
	"after": "The value of next from the previous response.", "at": "The time.", "by": "The user who did it.", "comment": "An optional comment.", "connection": "The connection.", "cursor": "The value of next from the previous page.",
	"definitions": "The documents.", "environment": "Name of the environment.", "flag": "Name of the flag.", "kind": "The kind.", "labels": "The labels.", "name": "The name.",
	"outcome": "The outcome.", "partition": "Number of the partition.", "pool": "The worker pool.", "reason": "The reason.", "records": "The records.", "repository": "The repository.", "role": "The role.",
	"run": "ID of the run.", "since": "The start time.", "startedAt": "When it started.", "endedAt": "When it ended.", "state": "Path of the state.", "time": "The time.", "title": "A one-line title.",
	"until": "The end time.", "url": "The URL.", "user": "Name of the user.", "value": "The value.", "what": "The request.", "worker": "The worker.", "workers": "The live workers.", "workflow": "Name of the workflow.",
}

// periodParamDocs describes the parameters that specify a period.
var periodParamDocs = map[string]string{
	"from": "Start of the period: a date in UTC, or a time with a time zone.", "to": "End of the period: a date (inclusive) or a time (exclusive).",
	"since": "Start of the period, as a date or as a length such as 90d.", "until": "Last day of the period. Defaults to today.",
}

// exampleValues holds examples of parameters and body fields, by name.
var exampleValues = map[string]any{
	"at": "2026-10-01T12:00:00Z", "by": "ana", "content": "sha256:5f8c", "environment": "production", "expression": "inputs.commit", "flag": "new-checkout", "from": "2026-10-01",
	"repository": "acme/checkout", "run": "01976b3e9d1c", "status": "waiting", "text": "round totals", "to": "2026-12-31", "until": "2026-12-31", "workflow": "release", "zone": "Europe/Stockholm",
}

// fieldDoc returns the description of a field of a type.
func fieldDoc(typeName, field string) string {
	return cmp.Or(typeDocs[typeName][field], defaultDocs[field])
}

// newOperation derives the HTTP parameters and body of a route from its request
// type.
func newOperation(schemas huma.Registry, of service.Operation, route service.Route) *operation {
	o := &operation{Operation: of, Route: route, schemas: schemas}
	defaults, required := map[string]string{}, map[string]bool{} // both by field name
	order := map[string]int{}
	for field := range strings.FieldsSeq(strings.TrimPrefix(route.Fields, "-")) {
		name, initial, _ := strings.Cut(field, "=")
		name, must := strings.CutSuffix(name, "!")
		defaults[name], required[name], order[name] = initial, must, 1+len(order)
		if _, known := of.Takes.FieldByNameFunc(func(s string) bool { return strings.EqualFold(s, name) }); !known { // an HTTP-only parameter, which translateRequest converts
			o.addParam(name, "query", false, &huma.Schema{Type: huma.TypeString, Description: periodParamDocs[name]}, initial)
		}
	}
	body := &huma.Schema{Type: huma.TypeObject, Description: cmp.Or(defaultDocs[route.Body], route.Summary+"."), Properties: map[string]*huma.Schema{}, AdditionalProperties: false}
	for _, f := range reflect.VisibleFields(of.Takes) {
		name, _, _ := strings.Cut(f.Tag.Get("json"), ",")
		s, must := o.fieldSchema(f, name)
		name = strings.TrimSuffix(name, "Ms") // durations are in seconds over HTTP
		initial, takes := defaults[name]
		must = must || required[name]
		switch {
		case name == "id":
			o.hasIdempotencyKey = true
		case strings.Contains(route.Path, "{"+name+"}"):
			o.addParam(name, "path", true, s, "")
		case !takes && route.Fields != "":
		case route.Body == "":
			o.addParam(name, "query", must, s, initial)
		default:
			if body.Properties[name] = s; must {
				body.Required = append(body.Required, name)
			}
		}
		if must && !strings.Contains(route.Path, "{"+name+"}") {
			requireNonEmpty(s)
		}
	}
	slices.SortStableFunc(o.params, func(a, b *huma.Param) int { return order[a.Name] - order[b.Name] })
	if route.Body != "" {
		body.PrecomputeMessages()
		schemas.Map()[route.Body] = body
		o.body = body
	}
	return o
}

// addParam adds a parameter. Its default is used when a request omits it.
func (o *operation) addParam(name, in string, required bool, s *huma.Schema, defaultValue string) {
	if defaultValue != "" {
		s.Default = defaultValue
		if n, err := strconv.ParseInt(defaultValue, 10, 64); err == nil {
			s.Default = n
		}
	}
	p := &huma.Param{Name: name, In: in, Description: s.Description, Required: required, Schema: s}
	if in == "query" {
		p.Explode = new(false)
	}
	if name == "run" {
		p.Description = "ID of the run, or a unique prefix of it."
	}
	s.Description = ""
	s.PrecomputeMessages()
	o.params = append(o.params, p)
}

func requireNonEmpty(s *huma.Schema) {
	one := 1
	switch s.Type {
	case huma.TypeString:
		s.MinLength = &one
	case huma.TypeArray:
		s.MinItems = &one
	}
	s.PrecomputeMessages()
}

// fieldSchema returns the schema of a request field, with the limits from its
// validate tag, and whether the field is required.
func (o *operation) fieldSchema(f reflect.StructField, name string) (s *huma.Schema, required bool) {
	s = huma.SchemaFromField(o.schemas, f, "")
	s.Description, s.Nullable = fieldDoc(o.Takes.Name(), name), false
	if sample := exampleValues[name]; sample != nil && s.Type == huma.TypeString {
		s.Examples = []any{sample}
	}
	switch {
	case name == "waitMs":
		s.Minimum, s.Maximum, s.Description = new(0.0), new(20.0), "Seconds to wait if there is nothing new."
	case name == "limit":
		s.Minimum, s.Maximum = new(1.0), new(1000.0)
	case name == "at" && s.Type == huma.TypeInteger:
		s.Minimum = new(1.0)
	case f.Type == reflect.TypeFor[time.Time]() && (name == "from" || name == "to"):
		s.Format, s.Description = "", periodParamDocs[name] // dates are accepted too
	}
	for rule := range strings.SplitSeq(f.Tag.Get("validate"), ",") {
		key, value, _ := strings.Cut(rule, "=")
		n, _ := strconv.Atoi(value)
		switch {
		case key == "dive": // the remaining rules apply to elements
			return s, required
		case key == "required":
			required = true
		case key == "gte" && s.Minimum == nil:
			s.Minimum = new(float64(n))
		case key == "max" && s.Type == huma.TypeString:
			s.MaxLength = &n
		case key == "max" && s.Type == huma.TypeArray:
			s.MaxItems = &n
		case key == "oneof" && name != "status": // status has no enum, so that it is a plain string in generated clients
			for word := range strings.FieldsSeq(value) {
				s.Enum = append(s.Enum, word)
			}
		}
	}
	s.PrecomputeMessages()
	return s, required
}

// isCommand reports whether the response contains only the outcome of the request.
func (o *operation) isCommand() bool { return o.Gives == reflect.TypeFor[events.Answer]() }

// startsRun reports whether the response is a new run.
func (o *operation) startsRun() bool {
	return o.Gives == reflect.TypeFor[*events.RunView]() && strings.HasPrefix(o.Path, http.MethodPost)
}

// extraErrorStatuses returns the error statuses that an operation has in addition to
// the common ones.
func (o *operation) extraErrorStatuses() []int {
	switch {
	case o.Errors != nil:
		return o.Errors
	case !o.Reads && o.Body != "":
		return []int{http.StatusNotFound, http.StatusConflict, http.StatusInsufficientStorage}
	case strings.Contains(o.Path, "{"):
		return []int{http.StatusNotFound}
	}
	return nil
}

// openAPIOperation returns the OpenAPI description of the operation.
func (o *operation) openAPIOperation() *huma.Operation {
	ok, gives, example := http.StatusOK, o.Gives, o.Answered
	if o.startsRun() {
		ok = http.StatusCreated
	}
	if o.isCommand() {
		gives, example = reflect.TypeFor[outcome](), outcome{events.StatusApplied, 15}
	}
	op := newOpenAPIOperation(o.schemas, o.ID, o.Path, o.Summary, o.About, o.extraErrorStatuses()...)
	op.Parameters = slices.Clone(o.params)
	done := &huma.Response{Description: "Success.", Headers: map[string]*huma.Param{}, Content: map[string]*huma.MediaType{}}
	op.Responses[strconv.Itoa(ok)] = done
	text := &huma.Schema{Type: huma.TypeString}
	if o.hasIdempotencyKey {
		op.Parameters = append(op.Parameters, &huma.Param{Name: idempotencyHeader, In: "header", Schema: idempotencyKeySchema,
			Description: "A key chosen by the caller. Requests with the same key are carried out once. If it is omitted, the server generates one."})
		done.Headers[idempotencyHeader] = &huma.Param{Description: "The key of this request.", Schema: text}
	}
	if o.startsRun() {
		done.Headers["Location"] = &huma.Param{Description: "Path of the run.", Schema: text}
	}
	if o.body != nil {
		op.RequestBody = &huma.RequestBody{Required: len(o.body.Required) > 0, Content: map[string]*huma.MediaType{
			"application/json": {Schema: &huma.Schema{Ref: "#/components/schemas/" + o.Body}, Example: o.Sent}}}
	}
	switch o.Verb {
	case events.VerbDrawing:
		done.Content[svgType] = &huma.MediaType{Schema: text, Example: `<svg xmlns="http://www.w3.org/2000/svg">…</svg>`}
		return op
	case events.VerbMeasures:
		op.Parameters = append(op.Parameters, &huma.Param{Name: "Accept", In: "header", Description: "Use text/csv to get CSV.", Schema: text, Example: csvType})
		done.Content[csvType] = &huma.MediaType{Schema: text, Example: "of,service,stage,environment,week,…"}
	}
	done.Content["application/json"] = &huma.MediaType{Schema: o.schemas.Schema(gives, true, ""), Example: example}
	return op
}
