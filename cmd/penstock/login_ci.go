package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// logInCI exchanges the ID token of the current CI job for a credential.
func (a *app) logInCI(ctx context.Context, server string) (*bus.Credential, error) {
	ctx, cancel := a.withRequestTimeout(ctx)
	defer cancel()
	token, err := ciIDToken(ctx, server)
	if err != nil {
		return nil, err
	}
	body, err := json.Marshal(map[string]string{"idToken": token})
	if err != nil {
		return nil, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, server+"/v1/ci/login", bytes.NewReader(body))
	if err != nil {
		return nil, loginFailure(server, err)
	}
	r.Header.Set("Content-Type", "application/json")
	var response struct {
		Credential *bus.Credential
		Detail     string
	}
	status, err := requestJSON(r, &response)
	switch {
	case status == http.StatusForbidden && response.Detail != "":
		return nil, &failure{exitCode: exitDenied, code: events.CodeDenied, message: fmt.Sprintf("cannot sign in at %s: %s", server, stripControlChars(response.Detail))}
	case err != nil:
		return nil, loginFailure(server, err)
	case response.Credential == nil:
		return nil, loginFailure(server, errors.New(cmp.Or(response.Detail, "the server returned no credential")))
	case response.Credential.Password == "":
		return nil, loginFailure(server, errors.New("this installation uses an external NATS server with its own users, so CI jobs must use the HTTP API: POST /v1/ci/login"))
	}
	return response.Credential, nil
}

// ciIDToken returns the ID token of the current CI job. GitHub Actions issues it on
// request, and GitLab puts it in a variable.
func ciIDToken(ctx context.Context, audience string) (string, error) {
	if token := strings.TrimSpace(os.Getenv("PENSTOCK_ID_TOKEN")); token != "" {
		return token, nil
	}
	address, err := url.Parse(os.Getenv("ACTIONS_ID_TOKEN_REQUEST_URL"))
	if err != nil || address.Host == "" {
		f := &failure{exitCode: exitDenied, code: "no_credential", message: "this job has no ID token"}
		return "", f.withHint("GitHub Actions: add permissions: {id-token: write}\nGitLab: add id_tokens: {PENSTOCK_ID_TOKEN: {aud: '%s'}}", audience)
	}
	query := address.Query()
	query.Set("audience", audience)
	address.RawQuery = query.Encode()
	r, err := http.NewRequestWithContext(ctx, http.MethodGet, address.String(), nil)
	if err != nil {
		return "", err
	}
	r.Header.Set("Authorization", "Bearer "+os.Getenv("ACTIONS_ID_TOKEN_REQUEST_TOKEN"))
	var response struct{ Value string }
	status, err := requestJSON(r, &response)
	if err == nil && response.Value == "" {
		err = fmt.Errorf("status %d", status)
	}
	if err != nil {
		return "", fmt.Errorf("cannot get an ID token from GitHub Actions: %w", err)
	}
	return response.Value, nil
}

// requestJSON sends a request and decodes its response, whatever the status. It follows no
// redirect, because the request carries a token.
func requestJSON(r *http.Request, out any) (status int, err error) {
	resp, err := http.DefaultTransport.RoundTrip(r)
	if err != nil {
		return 0, err
	}
	defer resp.Body.Close()
	if json.NewDecoder(io.LimitReader(resp.Body, 1<<20)).Decode(out) != nil {
		return resp.StatusCode, fmt.Errorf("the response (%s) is not JSON", resp.Status)
	}
	return resp.StatusCode, nil
}
