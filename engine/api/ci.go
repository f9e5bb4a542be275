package api

import (
	"encoding/json"
	"errors"
	"net/http"
	"reflect"
	"time"

	"github.com/danielgtaylor/huma/v2"

	"github.com/penstock-cd/penstock/events"
)

// ciLoginRoute signs in a CI job. It is authenticated by the job's ID token.
const ciLoginRoute = "POST /v1/ci/login"

// maxCILoginBytes is the size limit for the body of ciLoginRoute.
const maxCILoginBytes = 64 << 10

// ciLogin is the request to sign in a CI job.
type ciLogin struct {
	IDToken string `json:"idToken" doc:"The job's OpenID Connect ID token. Its audience must be this server's URL."`
}

// ciSession is the sign-in of a CI job.
type ciSession struct {
	Token      string    `json:"token" doc:"The bearer token for further requests."`
	User       string    `json:"user" doc:"The user that the job acts as."`
	ExpiresAt  time.Time `json:"expiresAt" doc:"When the token expires."`
	Credential any       `json:"credential,omitempty" doc:"The contents of a credential file for the CLI."`
}

func (s *server) serveCILogin(w http.ResponseWriter, r *http.Request) {
	session, err := s.loginCI(w, r)
	if err != nil {
		writeError(w, r, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	json.NewEncoder(w).Encode(session) // fails only if the client disconnected
}

func (s *server) loginCI(w http.ResponseWriter, r *http.Request) (*ciSession, error) {
	if s.o.LoginCI == nil {
		return nil, newProblem(http.StatusNotFound, events.CodeNotFound, "this server does not sign in CI jobs")
	}
	body, err := readLimitedBody(w, r, maxCILoginBytes)
	if err != nil {
		return nil, err
	}
	var req ciLogin
	if json.Unmarshal(body, &req) != nil || req.IDToken == "" {
		return nil, newProblem(http.StatusBadRequest, events.CodeInvalid, `the body must be JSON with the job's token: {"idToken": "…"}`)
	}
	c, err := s.o.LoginCI(r.Context(), req.IDToken)
	coded, _ := errors.AsType[interface {
		error
		Code() string
	}](err)
	switch {
	case coded != nil && coded.Code() != "":
		return nil, problemForCode(coded.Code(), err.Error())
	case err != nil: // the issuer is unreachable
		return nil, problemForCode(codeBusy, err.Error())
	}
	return &ciSession{c.Token, c.Name, c.Expires, c}, nil
}

// ciLoginOperation describes ciLoginRoute.
func ciLoginOperation(schemas huma.Registry) *huma.Operation {
	op := newOpenAPIOperation(schemas, "login-ci", ciLoginRoute, "Sign in a CI job",
		"Exchanges the ID token of a GitHub Actions or GitLab job for a token that is valid for an hour. A ci entry of a user in Roles must cover the job's repository and branch. It requires no bearer token.", 404)
	op.Security = []map[string][]string{{}}
	op.RequestBody = &huma.RequestBody{Required: true, Description: "At most 64 KiB.", Content: map[string]*huma.MediaType{
		"application/json": {Schema: schemas.Schema(reflect.TypeFor[ciLogin](), true, "CiLogin"), Example: ciLogin{"eyJhbGciOiJSUzI1NiJ9.e30.c2ln"}}}}
	op.Responses["200"] = &huma.Response{Description: "The job is signed in.", Content: map[string]*huma.MediaType{
		"application/json": {Schema: schemas.Schema(reflect.TypeFor[ciSession](), true, "CiSession"),
			Example: ciSession{Token: "5f1c0e9a", User: "shop-ci", ExpiresAt: time.Date(2026, 5, 4, 10, 30, 0, 0, time.UTC)}}}}
	delete(op.Responses, "401")
	delete(op.Responses, "415")
	return op
}
