package api

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"runtime"
	"slices"
	"strings"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/penstock-cd/penstock/engine/internal/index/flags"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// Applications evaluate feature flags with the OpenFeature Remote Evaluation
// Protocol (OFREP), so any OpenFeature SDK works as a client. The environment is
// part of the base URL.
const (
	flagRoute      = "POST /flags/{environment}/ofrep/v1/evaluate/flags/{key}"
	flagsRoute     = "POST /flags/{environment}/ofrep/v1/evaluate/flags"
	preflightRoute = "OPTIONS /flags/{environment}/ofrep/v1/evaluate/{rest...}"
)

// Flags provides the feature flags of each environment. *flags.Flags implements it.
type Flags interface {
	In(environment string) *flags.Set // nil if the environment does not exist
}

// Limits on flag evaluations.
const (
	maxContextBytes = 64 << 10 // size of the evaluation context
	// evaluationQueueTimeout is how long an evaluation waits for a slot. A rejected
	// application falls back to its own defaults, so this should only expire under
	// severe overload.
	evaluationQueueTimeout = time.Second
)

// OFREP error codes for invalid requests.
const (
	ofrepParseError     = "PARSE_ERROR"
	ofrepInvalidContext = "INVALID_CONTEXT"
	ofrepGeneralError   = "GENERAL"
)

// flagValue is the result of evaluating a flag for a user, or the reason that the
// evaluation failed.
type flagValue struct {
	Key          string          `json:"key,omitempty" doc:"Name of the flag." example:"new-checkout"`
	Value        json.RawMessage `json:"value,omitempty" doc:"The value for this user." example:"true"`
	Variant      string          `json:"variant,omitempty" doc:"Name of the variant." example:"on"`
	Reason       string          `json:"reason,omitempty" enum:"STATIC,TARGETING_MATCH,SPLIT" doc:"Why this variant was chosen: all users get it, a targeting rule matched, or the rollout percentage decided." example:"SPLIT"`
	ErrorCode    string          `json:"errorCode,omitempty" enum:"FLAG_NOT_FOUND,TARGETING_KEY_MISSING,INVALID_CONTEXT,PARSE_ERROR,GENERAL" doc:"Why the evaluation failed. The application then uses its own default."`
	ErrorDetails string          `json:"errorDetails,omitempty" doc:"A readable description of the error."`
	Metadata     *flagMetadata   `json:"metadata,omitempty" doc:"Warnings about the evaluation."`
}

// flagMetadata describes a problem that did not prevent an evaluation. It does not quote
// rules, because anyone who loads a web page can read it.
type flagMetadata struct {
	Warning string `json:"warning" doc:"Which targeting rules were skipped because they cannot use the values in the context."`
}

// flagValues is the result of evaluating all flags for a user.
type flagValues struct {
	Flags        []flagValue   `json:"flags" doc:"All flags of the environment."`
	EventStreams []eventStream `json:"eventStreams,omitempty" doc:"Streams that notify the application when to evaluate again."`
}

// allowAnyOrigin sets CORS headers that allow every origin. This is safe because
// requests need a token, which browsers do not add automatically.
func allowAnyOrigin(h http.Header) {
	h.Set("Access-Control-Allow-Origin", "*")
	h.Set("Access-Control-Expose-Headers", "ETag, Retry-After")
}

// servePreflight responds to a CORS preflight request.
func (s *server) servePreflight(w http.ResponseWriter, r *http.Request) {
	h := w.Header()
	h.Set("Access-Control-Allow-Methods", "POST")
	// Pages add headers of their own, such as traceparent.
	h.Set("Access-Control-Allow-Headers", cmp.Or(strings.Join(r.Header.Values("Access-Control-Request-Headers"), ", "), "Authorization, Content-Type, If-None-Match"))
	h.Set("Vary", "Access-Control-Request-Headers")
	h.Set("Access-Control-Max-Age", "86400")
	w.WriteHeader(http.StatusNoContent)
}

// evaluateFlag evaluates one flag for a user.
func (s *server) evaluateFlag(w http.ResponseWriter, r *http.Request) {
	s.withEvaluationSlot(w, r, func(ctx context.Context, set *flags.Set, u flags.User) {
		a := set.Evaluate(ctx, r.PathValue("key"), u)
		if a.Unavailable {
			writeFlagsUnavailable(w, r)
			return
		}
		e := toFlagValue(a)
		status := http.StatusOK
		switch e.ErrorCode {
		case "":
		case flags.NotFound:
			status = http.StatusNotFound
		default:
			status = http.StatusBadRequest
		}
		writeFlagValue(w, status, e)
	})
}

// evaluateFlags evaluates all flags for a user. It responds with 304 if the client
// already has the result.
func (s *server) evaluateFlags(w http.ResponseWriter, r *http.Request) {
	s.withEvaluationSlot(w, r, func(ctx context.Context, set *flags.Set, u flags.User) {
		if set.Unavailable() { // if only some flags are, the others must still be able to change
			writeFlagsUnavailable(w, r)
			return
		}
		out := flagValues{Flags: make([]flagValue, len(set.All)), EventStreams: s.flagEventStreams(callerFromContext(ctx), r.PathValue("environment"))}
		for i, f := range set.All {
			out.Flags[i] = toFlagValue(f.Evaluate(ctx, u))
		}
		body, err := json.Marshal(out)
		if err != nil {
			writeFlagValue(w, http.StatusInternalServerError, flagValue{ErrorDetails: err.Error()})
			return
		}
		sum := sha256.Sum256(body)
		tag := hex.EncodeToString(sum[:16])
		w.Header().Set("ETag", `"`+tag+`"`)
		if strings.Contains(r.Header.Get("If-None-Match"), tag) { // a proxy may have made the ETag weak
			w.WriteHeader(http.StatusNotModified)
			return
		}
		w.Header().Set("Content-Type", "application/json")
		w.Write(body) // fails only if the client disconnected
	})
}

// writeFlagsUnavailable responds with 503, on which applications keep their last values.
func writeFlagsUnavailable(w http.ResponseWriter, r *http.Request) {
	newProblem(http.StatusServiceUnavailable, events.CodeStopped, "the flag state may be out of date, because its partition is stopped; an administrator can resume it with penstock admin new-epoch").withRetryAfter(retryAfterFull).write(w, r)
}

// routeRootOFREP serves OFREP at the root of the server, for providers that drop the
// path of their base URL. It rewrites the request's path to name the client's only
// environment, and returns a problem if the client has none or several.
func routeRootOFREP(r *http.Request) *problem {
	who, environment := callerFromContext(r.Context()), "-" // preflight requests need no environment, and other callers are rejected later
	if who.Kind == bus.KindClient {
		if len(who.environments) != 1 || strings.Contains(who.environments[0], "*") {
			return newProblem(http.StatusBadRequest, events.CodeInvalid, // not 404, which providers report as an unknown flag
				"the base URL of a flag provider must include the environment, such as /flags/production, unless its client was created with a single --environment")
		}
		environment = who.environments[0]
	}
	u := *r.URL
	u.Path, u.RawPath = "/flags/"+environment+u.Path, ""
	r.URL = &u
	return nil
}

// withEvaluationSlot reads the evaluation context, waits for a free slot and calls
// do.
func (s *server) withEvaluationSlot(w http.ResponseWriter, r *http.Request, do func(context.Context, *flags.Set, flags.User)) {
	name, who := r.PathValue("environment"), callerFromContext(r.Context())
	set := s.o.Flags.In(name)
	if set == nil {
		writeFlagValue(w, http.StatusNotFound, flagValue{Key: r.PathValue("key"), ErrorCode: flags.NotFound, ErrorDetails: fmt.Sprintf("environment %q not found", name)})
		return
	}
	if !set.Fits(who.environments) {
		newProblem(http.StatusForbidden, events.CodeDenied, fmt.Sprintf("%s may read only the flags of %s, not those of %s", who.Name, strings.Join(who.environments, ", "), name)).write(w, r)
		return
	}
	user, e := readFlagUser(w, r)
	if e != nil {
		e.Key = r.PathValue("key")
		writeFlagValue(w, http.StatusBadRequest, *e)
		return
	}
	select {
	case s.evaluationSlots <- struct{}{}:
	default:
		turn := time.NewTimer(evaluationQueueTimeout)
		defer turn.Stop()
		select {
		case s.evaluationSlots <- struct{}{}:
		case <-turn.C:
			newProblem(http.StatusTooManyRequests, codeBusy, "too many concurrent flag evaluations").withRetryAfter(retryAfterBusy).write(w, r)
			return
		case <-r.Context().Done():
			return
		}
	}
	defer func() { <-s.evaluationSlots }()
	do(r.Context(), set, user)
}

// maxConcurrentEvaluations leaves half of the CPUs to runs, however many evaluations
// browsers request.
func maxConcurrentEvaluations() int { return max(1, runtime.GOMAXPROCS(0)/2) }

// readFlagUser reads the evaluation context of a request. Some SDKs omit an empty
// context.
func readFlagUser(w http.ResponseWriter, r *http.Request) (u flags.User, _ *flagValue) {
	http.NewResponseController(w).SetReadDeadline(time.Now().Add(readTimeout)) // if unsupported, the server's timeouts apply
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxContextBytes))
	if _, large := errors.AsType[*http.MaxBytesError](err); large {
		return u, &flagValue{ErrorCode: ofrepInvalidContext, ErrorDetails: fmt.Sprintf("the context is larger than %d bytes", maxContextBytes)}
	}
	var req struct {
		Context map[string]any `json:"context"`
	}
	if err == nil {
		err = events.DecodeJSON(body, &req)
	}
	if err != nil {
		return u, &flagValue{ErrorCode: ofrepParseError, ErrorDetails: fmt.Sprintf(`the request must have the form {"context": {…}}: %v`, err)}
	}
	u.Now, u.Context = time.Now().UTC(), map[string]any{}
	if req.Context != nil {
		u.Context, _ = workflows.Normal(req.Context).(map[string]any)
	}
	key, is := u.Context["targetingKey"]
	if u.Key, _ = key.(string); is && key != nil && u.Key == "" && key != "" {
		return u, &flagValue{ErrorCode: ofrepInvalidContext, ErrorDetails: fmt.Sprintf("targetingKey must be a string, not %v", key)}
	}
	return u, nil
}

func toFlagValue(a flags.Answer) flagValue {
	e := flagValue{Key: a.Name, Reason: a.Reason, ErrorCode: a.Error, ErrorDetails: a.Problem()}
	if len(a.Mistyped) > 0 {
		var rules []string
		for _, n := range a.Mistyped {
			rules = append(rules, fmt.Sprint("rule ", n))
		}
		e.Metadata = &flagMetadata{"skipped targeting " + render.And(rules) + ", which cannot use the values in the context; see penstock flags eval"}
	}
	if a.Variant != nil {
		e.Value, e.Variant = a.Variant.Value, a.Variant.Name
	}
	return e
}

func writeFlagValue(w http.ResponseWriter, status int, e flagValue) {
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(status)
	json.NewEncoder(w).Encode(e) // fails only if the client disconnected
}

// isFlagRoute reports whether a route belongs to OFREP, which allows every origin.
func isFlagRoute(route string) bool {
	return slices.Contains([]string{flagRoute, flagsRoute, preflightRoute, flagChangesRoute}, route)
}

// flagOperations returns the OpenAPI descriptions of the OFREP routes.
func flagOperations(schemas huma.Registry) []*huma.Operation {
	return []*huma.Operation{
		ofrepOperation(schemas, "evaluate-flag", flagRoute, "Evaluate a feature flag (OFREP)",
			"Evaluates a flag for a user with the OpenFeature Remote Evaluation Protocol. Requires a client token.", reflect.TypeFor[flagValue](), exampleFlagValue),
		ofrepOperation(schemas, "evaluate-flags", flagsRoute, "Evaluate all feature flags (OFREP)",
			"Evaluates all flags of the environment for a user. If If-None-Match has the ETag of an earlier response and nothing has changed, the status is 304.", reflect.TypeFor[flagValues](), object{"flags": []any{exampleFlagValue}}),
		flagChangesOperation(schemas),
	}
}

var exampleFlagValue = object{"key": "new-checkout", "value": true, "variant": "on", "reason": "SPLIT"}

// ofrepOperation returns the OpenAPI description of a route whose responses follow
// OFREP.
func ofrepOperation(schemas huma.Registry, id, route, summary, description string, responseType reflect.Type, example object) *huma.Operation {
	op := newOpenAPIOperation(schemas, id, route, summary, description, http.StatusTooManyRequests)
	for _, status := range []string{"404", "413", "415", "422"} {
		delete(op.Responses, status)
	}
	op.Parameters = []*huma.Param{{Name: "environment", In: "path", Required: true, Description: "Name of the environment.", Schema: &huma.Schema{Type: "string"}, Example: "production"}}
	if strings.Contains(route, "{key}") {
		op.Parameters = append(op.Parameters, &huma.Param{Name: "key", In: "path", Required: true, Description: "Name of the flag.", Schema: &huma.Schema{Type: "string"}, Example: "new-checkout"})
	}
	op.RequestBody = &huma.RequestBody{Required: true, Description: "At most 64 KiB.", Content: map[string]*huma.MediaType{"application/json": {
		Schema: schemas.Schema(reflect.TypeFor[evaluationBody](), true, "EvaluationBody"), Example: object{"context": object{"targetingKey": "user-42", "plan": "beta"}}}}}
	op.Responses["200"] = &huma.Response{Description: "The result of the evaluation.", Content: map[string]*huma.MediaType{"application/json": {Schema: schemas.Schema(responseType, true, ""), Example: example}}}
	failed := &huma.Response{Description: "The evaluation failed.", Content: map[string]*huma.MediaType{"application/json": {Schema: schemas.Schema(reflect.TypeFor[flagValue](), true, "")}}}
	op.Responses["400"], op.Responses["404"] = failed, failed
	return op
}
