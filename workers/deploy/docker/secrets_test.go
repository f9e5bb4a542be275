package docker

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
)

// leakyAppMain runs an application that serves and logs its secret.
func leakyAppMain() {
	http.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		password, err := os.ReadFile(filepath.Join(os.Getenv("PENSTOCK_SECRETS"), "db"))
		if r.URL.Path != "/" { // log only on request, because the engine stores logs on disk
			fmt.Println(r.URL.Path, "the password is", string(password), err)
		}
		w.Write(password)
	})
	panic(http.ListenAndServe(":"+os.Getenv("PORT"), nil))
}

func TestSecrets_NeverWrittenToDisk(t *testing.T) {
	first, second, key := rand.Text(), rand.Text(), rand.Text() // random, because a literal would be in the binary and so in the image
	t.Setenv("TEST_DSN", first)
	t.Setenv("TEST_KEY", key)
	c := requireDocker(t)
	d := newTestDriver(t)
	s := envScope{d.engine.Info().Installation, "shop"}
	r := newRequest(1, buildTestImage(t, d, "careless"), map[string]any{"bind": "127.0.0.1", "healthTimeout": "30s", "health": "/", "bake": "10ms",
		"user": "1000:1000", "readOnly": true, "stopTimeout": "1s", "env": map[string]any{"API_KEY": "secret:key"}})
	r.Secrets, r.Values = map[string]string{"db": "env:TEST_DSN", "key": "env:TEST_KEY"}, map[string]string{"db": first, "key": key}
	url := requireSuccess(t, d.Deploy(t.Context(), r, nil, testReporter{t}))
	printed := func(path string) {
		t.Helper()
		eventually(t, path+" is answered, and printed without the secret", func() bool {
			out, _ := d.Output(t.Context(), events.ReadDeployed{Environment: "shop"})
			if strings.Contains(fmt.Sprint(out.Chunks), first) {
				t.Fatalf("the secret is in %+v", out.Chunks)
			}
			return httpGetBody(url+path) == first && strings.Contains(fmt.Sprint(out.Chunks), path+" the password is ***")
		})
	}
	supervisor, instance := listContainers(t, c, s, roleSupervisor)[0].ID, listContainers(t, c, s, roleInstance)[0].ID
	if got := httpGetBody(url); got != first {
		t.Errorf("the application has %q", got)
	}
	assertNotOnDisk(t, c, first, supervisor, instance)
	if v, err := c.VolumeInspect(t.Context(), s.secretsVolume(), client.VolumeInspectOptions{}); err != nil || v.Volume.Options["type"] != "tmpfs" {
		t.Errorf("the files are in %+v, %v", v.Volume, err)
	}
	printed("/before")
	restartSupervisor(t, c, s)
	printed("/after")
	if got := listContainers(t, c, s, roleInstance)[0].ID; got != instance {
		t.Error("the next supervisor has replaced the instance")
	}
	if found, err := c.ContainerInspect(t.Context(), instance, client.ContainerInspectOptions{}); err != nil || !strings.Contains(fmt.Sprint(found.Container.Config.Env), "API_KEY="+key) {
		t.Errorf("the container lacks the variable that it asks for: %v", err)
	}

	// Simulate a host reboot, which clears the in-memory secrets.
	for _, id := range []string{supervisor, instance} {
		if _, err := c.ContainerStop(t.Context(), id, client.ContainerStopOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	t.Setenv("TEST_DSN", second)
	if _, err := c.ContainerStart(t.Context(), supervisor, client.ContainerStartOptions{}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the application is there when a worker has given the secret", func() bool {
		d.queryStatus(t.Context(), d.drift.Environments()[0])
		return httpGetBody(url) == second
	})
}

// assertNotOnDisk checks that a secret is in nothing that the engine reports or
// stores for the containers.
func assertNotOnDisk(t *testing.T, c *client.Client, secret string, containers ...string) {
	t.Helper()
	nowhere := func(where string, r io.Reader, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(where, err)
		}
		text, err := io.ReadAll(r)
		if err != nil || len(text) == 0 || bytes.Contains(text, []byte(secret)) {
			t.Errorf("%s has the secret, or cannot be read: %d bytes, %v", where, len(text), err)
		}
	}
	for _, id := range containers {
		found, err := c.ContainerInspect(t.Context(), id, client.ContainerInspectOptions{})
		nowhere("docker inspect", bytes.NewReader(found.Raw), err)
		files, err := c.ContainerExport(t.Context(), id, client.ContainerExportOptions{})
		nowhere("the container's disk", files, err)
		_ = filepath.WalkDir(filepath.Dir(found.Container.LogPath), func(path string, e fs.DirEntry, err error) error { // the log files are visible only if the Docker engine is local
			if err == nil && e.Type().IsRegular() {
				text, err := os.ReadFile(path)
				if err == nil && bytes.Contains(text, []byte(secret)) {
					t.Errorf("%s has the secret", path)
				}
			}
			return nil
		})
	}
	data, err := c.CopyFromContainer(t.Context(), containers[0], client.CopyFromContainerOptions{SourcePath: dataDir})
	nowhere("the supervisor's volume", data.Content, err)
}
