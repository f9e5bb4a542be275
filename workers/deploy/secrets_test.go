package deploy_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// secretEcho is a driver that returns the secret that it was given.
type secretEcho struct{ deploy.Driver }

func (secretEcho) Deploy(_ context.Context, r deploy.Request, _ workers.Artifacts, _ deploy.Reporter) events.Result {
	return events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"db": r.Values["db"]}}
}

func TestDeploy_RejectsDynamicSecretForApplication(t *testing.T) {
	vault := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		io.WriteString(w, `{"lease_id": "database/creds/shop/1", "lease_duration": 3600, "data": {"password": "hunter2"}}`)
	}))
	defer vault.Close()
	t.Setenv("VAULT_ADDR", vault.URL)
	t.Setenv("VAULT_TOKEN", "token")
	for kind, rejected := range map[string]bool{"local": true, "docker": true, "kubernetes": true, "command": false, "git": false} {
		job := workertest.New(t, map[string]any{"strategy": "rolling", "artifact": "registry.example/shop@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"})
		if kind == "local" {
			job.With["artifact"] = "sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef"
		}
		job.Environment = &events.TaskEnvironment{Name: "production", Target: map[string]any{kind: map[string]any{}}, Secrets: map[string]string{"db": "vault:database/creds/shop#password"}}
		r := deploy.New(map[string]deploy.Driver{kind: secretEcho{}}).Do(t.Context(), job)
		if rejected && (r.Error == nil || r.Error.Code != "secret_leased" || r.Facts[deploy.FactUndone] != true) || !rejected && r.Outputs["db"] != "hunter2" {
			t.Errorf("%s: result %+v, error %v", kind, r, r.Error)
		}
	}
}
