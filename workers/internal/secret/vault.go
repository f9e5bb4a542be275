package secret

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/hashicorp/vault/api"
)

// fromVault reads PATH#FIELD with the Vault API, which OpenBao also implements.
// PATH is the API path: secret/data/checkout for KV version 2, secret/checkout
// for version 1. Without a field, the value is a JSON object of all fields.
func fromVault(ctx context.Context, rest string) (string, error) {
	path, field, _ := strings.Cut(rest, "#")
	if slices.ContainsFunc(strings.Split(path, "/"), func(p string) bool { return strings.Trim(p, ".") == "" }) {
		return "", fail(codeMissing, "use the API path without leading or trailing slashes, such as secret/data/checkout#password")
	}
	response, err := readOnce(ctx, path)
	if err != nil {
		return "", err
	}
	return response.field(field)
}

// readPath reads a path, unless the task already holds a lease for it.
func readPath(ctx context.Context, path string) (vaultResponse, error) {
	leases, _ := ctx.Value(leasesKey{}).(*Leases)
	forApplication := ctx.Value(applicationKey{}) != nil
	if response, ok := leases.find(path); ok && !forApplication {
		return response, nil
	}
	if first, _, _ := strings.Cut(path, "/"); isReservedSegment(first) {
		return vaultResponse{}, reservedPathError()
	}
	session, err := currentSession()
	if err != nil {
		return vaultResponse{}, err
	}
	token, err := session.currentToken(ctx)
	if err != nil {
		return vaultResponse{}, err
	}
	response, err := token.readSecret(ctx, path)
	if response.status == http.StatusForbidden {
		fresh, loginErr := session.replaceIfInvalid(ctx, token)
		if loginErr != nil {
			return vaultResponse{}, loginErr
		}
		if fresh != token {
			token = fresh
			response, err = token.readSecret(ctx, path)
		}
	}
	switch {
	case err != nil:
		return vaultResponse{}, err
	case response.LeaseID != "" && forApplication:
		_ = token.client.Sys().RevokeWithContext(ctx, response.LeaseID) // if the policy forbids this, the unused lease expires
		return vaultResponse{}, fail(codeLeased, "this is a dynamic secret whose lease of %s is not renewed after the deployment, so the running application would lose access; "+
			"use a KV secret or a static role, or let the application read it from Vault", response.leaseDuration())
	case response.LeaseID != "":
		leases.hold(path, response, token)
	}
	return response, nil
}

// readSecret reads a path that must belong to a secrets engine. The response has
// Vault's status even if there is an error.
func (t *vaultToken) readSecret(ctx context.Context, path string) (vaultResponse, error) {
	if response, err := t.checkMount(ctx, path); err != nil {
		return response, err
	}
	response, err := t.get(ctx, path)
	if err != nil {
		return vaultResponse{}, err
	}
	return response, response.statusError(path)
}

// get returns the response to a read, whatever its status.
func (t *vaultToken) get(ctx context.Context, path string) (response vaultResponse, err error) {
	raw, err := t.client.Logical().ReadRawWithContext(ctx, path)
	if raw != nil {
		defer raw.Body.Close()
	}
	if _, responded := errors.AsType[*api.ResponseError](err); err != nil && !responded {
		return response, fail(codeUnavailable, "cannot reach Vault: %v", err)
	}
	response.status = raw.StatusCode
	err = json.NewDecoder(io.LimitReader(raw.Body, maxVaultResponse)).Decode(&response)
	if err != nil && response.status == http.StatusOK { // an error response from a proxy may not be JSON
		return response, fail(codeUnavailable, "cannot read Vault's response")
	}
	return response, nil
}

const maxVaultResponse = 1 << 20 // bytes

// isReservedSegment reports whether name is one of the mounts that every namespace
// has for tokens and administration.
func isReservedSegment(name string) bool {
	return slices.Contains([]string{"auth", "sys", "identity", "cubbyhole"}, strings.ToLower(name))
}

func reservedPathError() error {
	return fail(CodeNotAllowed, "this path is not allowed: it refers to the worker's token or the Vault server, not to a secret that the worker may read")
}

// checkMount rejects a path with a reserved segment unless Vault confirms that a
// secrets engine serves it. A path can start with namespaces, so only Vault can tell
// team/auth/token/lookup-self from secret/auth/database.
func (t *vaultToken) checkMount(ctx context.Context, path string) (last vaultResponse, err error) {
	segments := strings.Split(path, "/")
	reserved := slices.IndexFunc(segments, isReservedSegment)
	if reserved < 0 {
		return last, nil
	}
	for depth := range reserved {
		inNamespace := strings.Join(segments[depth:], "/")
		query := strings.Join(append(segments[:depth:depth], "sys/internal/ui/mounts", inNamespace), "/")
		response, err := t.get(ctx, query)
		if err != nil {
			return vaultResponse{}, err
		}
		if isTransientStatus(response.status) {
			return response, response.statusError(path)
		}
		if response.status == http.StatusOK && response.isSecretsEngineOf(inNamespace) {
			return response, nil
		}
		if response.status == http.StatusForbidden { // the token may have expired
			last = response
		}
	}
	return last, reservedPathError()
}
