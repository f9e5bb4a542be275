package secret

import (
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"
)

// vaultResponse holds the relevant fields of Vault's response to a read. Values stay
// raw JSON, so that they reach the task unchanged.
type vaultResponse struct {
	status       int
	Data         map[string]json.RawMessage `json:"data"`
	Warnings     []string                   `json:"warnings"`
	LeaseID      string                     `json:"lease_id"` // set only for a dynamic secret
	LeaseSeconds int                        `json:"lease_duration"`
	Renewable    bool                       `json:"renewable"`
}

func (a vaultResponse) leaseDuration() time.Duration {
	return time.Duration(a.LeaseSeconds) * time.Second
}

// isSecretsEngineOf reports whether the response describes the mount of a secrets
// engine that contains path.
func (a vaultResponse) isSecretsEngineOf(path string) bool {
	mount, _ := a.field("path")
	kind, _ := a.field("type")
	accessor, _ := a.field("accessor")
	builtin := slices.Contains([]string{"", "token", "system", "identity", "cubbyhole"}, strings.TrimPrefix(kind, "ns_"))
	return mount != "" && strings.HasPrefix(path, mount) && !builtin && !strings.HasPrefix(accessor, "auth_")
}

// isTransientStatus reports whether a request that got this status may succeed later.
// Vault uses 412 for a replica that is behind, and 472 and 473 for standby servers.
func isTransientStatus(status int) bool {
	return status == http.StatusPreconditionFailed || status == http.StatusTooManyRequests || status >= 472
}

// kvVersion is the metadata of a secret version in KV version 2.
type kvVersion struct {
	Version   int    `json:"version"`
	Deleted   string `json:"deletion_time"`
	Destroyed bool   `json:"destroyed"`
}

func (a vaultResponse) version() (v kvVersion, ok bool) {
	return v, json.Unmarshal(a.Data["metadata"], &v) == nil && v.Version > 0
}

// statusError returns the reason why a response has no secret, or nil on
// success.
func (a vaultResponse) statusError(path string) error {
	v, versioned := a.version()
	switch {
	case a.status == http.StatusNotFound && versioned && (v.Deleted != "" || v.Destroyed):
		return fail(codeMissing, "version %d of the secret was deleted; store it again, or undelete it", v.Version)
	case a.status == http.StatusNotFound && slices.ContainsFunc(a.Warnings, func(w string) bool { return strings.Contains(w, "versioned") }):
		mount, rest, _ := strings.Cut(path, "/")
		return fail(codeMissing, "the secrets engine is versioned, so the path must include data: vault:%s/data/%s", mount, rest)
	case a.status == http.StatusNotFound:
		return fail(codeMissing, "secret not found in Vault, or not visible to the worker's token")
	case a.status == http.StatusForbidden:
		return fail(codeDenied, "Vault rejected the worker's token: it has expired, or its policy does not allow reading this path")
	case a.status == http.StatusServiceUnavailable:
		return fail(codeUnavailable, "Vault is sealed or in maintenance")
	case a.status == http.StatusTooManyRequests:
		return fail(codeUnavailable, "Vault is rate limiting requests")
	case isTransientStatus(a.status):
		return fail(codeUnavailable, "Vault returned status %d; see its log for details", a.status)
	case a.status != http.StatusOK:
		return fail(codeMissing, "Vault returned status %d; check the path, VAULT_ADDR and VAULT_NAMESPACE", a.status)
	}
	return nil
}

// field returns the value of a field, or all fields as a JSON object if name is
// empty.
func (a vaultResponse) field(name string) (string, error) {
	fields := a.Data
	if _, versioned := a.version(); versioned && len(a.Data) == 2 && a.Data["data"] != nil {
		fields = nil
		if err := json.Unmarshal(a.Data["data"], &fields); err != nil {
			return "", fail(codeUnavailable, "cannot read Vault's response")
		}
	}
	if name == "" {
		text, err := json.Marshal(fields)
		return string(text), err
	}
	value := fields[name]
	var text string
	switch {
	case value == nil || string(value) == "null":
		return "", fail(codeMissing, "the secret has no field %s", name)
	case json.Unmarshal(value, &text) == nil:
		return text, nil
	}
	return string(value), nil
}
