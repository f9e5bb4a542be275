//go:build unix

package local_test

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

func TestSecretsAreInTheApplicationOnly(t *testing.T) {
	kept := filepath.Join(t.TempDir(), "db")
	t.Setenv("PENSTOCK_SECRET_FOLDERS", filepath.Dir(kept))
	store := func(value string) {
		t.Helper()
		if err := os.WriteFile(kept, []byte(value+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	store("hunter2-one")
	b := newFixture(t)
	job := b.job("blue-green", "v1", "ok")
	job.Environment.Secrets = map[string]string{"db": "file:" + kept}
	job.With["env"] = map[string]any{"DATABASE_URL": "secret:db"}
	r := b.handler.Do(t.Context(), job)
	if r.Outcome != events.Succeeded {
		t.Fatal(failure(r))
	}
	url := r.Outputs["url"].(string)
	sees := func(value string) {
		t.Helper()
		if env := environment(t, url); env["DATABASE_URL"] != value || env["PENSTOCK_SECRET_DB"] != value {
			t.Errorf("the application sees %q and %q, want %q", env["DATABASE_URL"], env["PENSTOCK_SECRET_DB"], value)
		}
		folder := environment(t, url)["PENSTOCK_SECRETS"]
		file := filepath.Join(folder, "db")
		if got, err := os.ReadFile(file); string(got) != value || mode(folder) != 0o700 || mode(file) != 0o600 {
			t.Errorf("%s has %q, %v, and the modes %v and %v", file, got, err, mode(folder), mode(file))
		}
		if list, err := os.ReadDir(filepath.Dir(folder)); len(list) != 1 {
			t.Errorf("beside the files of the one instance are %v, %v", list, err)
		}
	}
	serves := func() bool { return get(t, url) == "v1" }
	sees("hunter2-one")
	get(t, url+"/print")

	if err := os.Remove(kept); err != nil { // simulates an unreachable vault
		t.Fatal(err)
	}
	before := b.status().Groups[0].Instances[0].PID
	get(t, url+"/exit")
	eventually(t, "the instance is back with the value that the supervisor knows", func() bool {
		st := b.status()
		return len(st.Groups) == 1 && st.Groups[0].Instances[0].PID != before && serves()
	})
	sees("hunter2-one")

	if err := syscall.Kill(b.status().Supervisor, syscall.SIGKILL); err != nil {
		t.Fatal(err)
	}
	go b.driver.Guard(t.Context())
	eventually(t, "the next supervisor tries to start the instance", func() bool {
		log, _ := os.ReadFile(filepath.Join(b.dir(), "supervisor.log"))
		return strings.Contains(string(log), "secret db, file:"+kept)
	})
	store("hunter2-two")
	eventually(t, "the instance is there when its secret is", serves)
	sees("hunter2-two")

	other := b.job("blue-green", "v2", "ok")
	other.Environment.Secrets = map[string]string{"db": "file:" + kept + "-none"}
	if r := b.handler.Do(t.Context(), other); r.Error == nil || r.Error.Code != "secret_missing" || !isUndone(r) || !serves() {
		t.Errorf("without its secret a deployment gives %s, live is %s", failure(r), get(t, url))
	}
	sick := b.job("blue-green", "v3", "ok")
	sick.Environment.Secrets, sick.With["healthTimeout"] = job.Environment.Secrets, "500ms"
	sick.With["healthCommand"] = []any{"/bin/sh", "-c", "echo no login as $PENSTOCK_SECRET_DB; exit 1"}
	if r := b.handler.Do(t.Context(), sick); r.Error == nil || !strings.Contains(r.Error.Message, "no login as ***") {
		t.Errorf("a health check that tells the secret gives %s", failure(r))
	}
	printed := false
	err := filepath.WalkDir(b.root, func(path string, d fs.DirEntry, err error) error {
		if err != nil || !d.Type().IsRegular() {
			return nil // it was just removed
		}
		text, _ := os.ReadFile(path)
		printed = printed || bytes.Contains(text, []byte("connects to ***\n"))
		if bytes.Contains(text, []byte("hunter2")) {
			t.Errorf("%s has the secret", path)
		}
		return nil
	})
	if err != nil || !printed {
		t.Errorf("what the application printed is not in its log: %v", err)
	}
	files := environment(t, url)["PENSTOCK_SECRETS"]
	if err := local.Down(t.Context(), b.dir()); err != nil || exists(filepath.Dir(files)) {
		t.Errorf("the files of secrets outlive their application: %v", err)
	}
}

func mode(path string) fs.FileMode {
	info, err := os.Stat(path)
	if err != nil {
		return 0
	}
	return info.Mode().Perm()
}

// socketSite reaches a directory's supervisor as if it were on another host.
type socketSite string

func (s socketSite) Dial(ctx context.Context) (net.Conn, error) {
	var at struct{ Socket string }
	text, err := os.ReadFile(filepath.Join(string(s), "supervisor.json"))
	if err = errors.Join(err, json.Unmarshal(text, &at)); err != nil {
		return nil, err
	}
	return new(net.Dialer).DialContext(ctx, "unix", at.Socket)
}

func (socketSite) Bring(context.Context, deploy.Request, workers.Artifacts, deploy.Reporter) error {
	return nil
}

func TestWorkerSendsMissingSecretsToRestartedSupervisor(t *testing.T) {
	t.Setenv("TEST_DSN", "hunter2-one")
	b := newFixture(t)
	job := b.job("blue-green", "v1", "ok")
	job.Environment.Secrets = map[string]string{"db": "env:TEST_DSN"}
	r := b.handler.Do(t.Context(), job)
	if r.Outcome != events.Succeeded {
		t.Fatal(failure(r))
	}
	if err := errors.Join(os.Unsetenv("TEST_DSN"), syscall.Kill(b.status().Supervisor, syscall.SIGKILL)); err != nil {
		t.Fatal(err)
	}
	go b.driver.Guard(t.Context())
	eventually(t, "the next supervisor lacks the secret", func() bool { return slices.Equal(b.status().Lacks, []string{"env:TEST_DSN"}) })
	t.Setenv("TEST_DSN", "hunter2-two")
	remote := local.Remote{Site: func(deploy.Request) (host.Site, error) { return socketSite(b.dir()), nil }}
	if _, err := remote.Status(t.Context(), deploy.Request{}); err != nil || len(b.status().Lacks) != 1 {
		t.Errorf("it got a secret that nobody named: %v", err)
	}
	if _, err := remote.Status(t.Context(), deploy.Request{Secrets: job.Environment.Secrets}); err != nil {
		t.Error(err)
	}
	url := r.Outputs["url"].(string)
	eventually(t, "the application is there", func() bool { return get(t, url) == "v1" })
	if got := environment(t, url)["PENSTOCK_SECRET_DB"]; got != "hunter2-two" || len(b.status().Lacks) > 0 {
		t.Errorf("the application has %q", got)
	}
}

// outdatedSupervisor is a supervisor version that predates secrets.
type outdatedSupervisor struct {
	socketSite
	address string
}

func (o outdatedSupervisor) Dial(ctx context.Context) (net.Conn, error) {
	return new(net.Dialer).DialContext(ctx, "tcp", o.address)
}

func TestOutdatedSupervisorIsRejectedWithSecrets(t *testing.T) {
	t.Parallel()
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) { io.WriteString(w, "{}") })
	mux.HandleFunc("GET /v1/deployments", http.NotFound) // it does not know the attempt
	mux.HandleFunc("POST /v1/deployments", func(http.ResponseWriter, *http.Request) { t.Error("it got the deployment") })
	server := httptest.NewServer(mux)
	defer server.Close()
	remote := local.Remote{Site: func(deploy.Request) (host.Site, error) {
		return outdatedSupervisor{address: server.Listener.Addr().String()}, nil
	}}
	r := remote.Deploy(t.Context(), deploy.Request{Environment: "shop", Secrets: map[string]string{"db": "env:X"}, Values: map[string]string{"db": "hunter2"}}, nil, nopReporter{})
	if r.Error == nil || r.Error.Code != "supervisor_outdated" || !isUndone(r) {
		t.Errorf("got %s", failure(r))
	}
}
