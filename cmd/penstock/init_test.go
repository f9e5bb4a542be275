package main

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"

	"github.com/penstock-cd/penstock/workflows/parse"
)

func TestInit_WarnsWhenDockerIsUnreachable(t *testing.T) {
	engine := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Api-Version", "1.41") }))
	defer engine.Close()
	missing := "unix://" + filepath.Join(t.TempDir(), "no.sock")
	for _, c := range []struct {
		host, file string
		warns      bool
	}{
		{"tcp://" + engine.Listener.Addr().String(), "Dockerfile", false},
		{missing, "index.html", false},
		{missing, "Dockerfile", true},
	} {
		t.Setenv("DOCKER_HOST", c.host)
		dir := t.TempDir()
		if err := os.WriteFile(filepath.Join(dir, c.file), []byte("FROM scratch\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		got := runCLI(t, "init", dir, "--name", "shop")
		if got.code != exitOK || strings.Contains(got.stderr, "cannot reach Docker") != c.warns || strings.Contains(got.stderr, "--image") {
			t.Errorf("%s at %s: exit %d: %s", c.file, c.host, got.code, got.stderr)
		}
	}
}

// The workflow is short, and its expanded form passes the same scenario.
func TestInit_WorkflowIsShort(t *testing.T) {
	t.Setenv("DOCKER_HOST", "unix://"+filepath.Join(t.TempDir(), "no.sock"))
	for _, files := range []string{"go.mod main.go", "go.mod main.go Dockerfile", "package.json", "package.json Dockerfile", "Dockerfile",
		"app.py conftest.py tests/test_app.py", "pom.xml src/test/A.java", "build.gradle", "index.html", "README"} {
		t.Run(files, func(t *testing.T) {
			dir := t.TempDir()
			write := func(name, text string) {
				if err := errors.Join(os.MkdirAll(filepath.Dir(name), 0o700), os.WriteFile(name, []byte(text), 0o600)); err != nil {
					t.Fatal(err)
				}
			}
			succeed := func(args ...string) string {
				got := runCLI(t, args...)
				if got.code != exitOK {
					t.Fatalf("%v: %+v", args, got)
				}
				return got.out
			}
			for name := range strings.FieldsSeq(files) {
				write(filepath.Join(dir, name), "package main\n")
			}
			succeed("init", dir, "--name", "shop")
			folder, long := filepath.Join(dir, initFolder), filepath.Join(dir, "long")
			lines := slices.Collect(strings.Lines(dirReader(folder).readText(workflowFile)))
			if len(lines) > 30 || slices.ContainsFunc(lines, func(line string) bool { return len(line) > 110 && !strings.Contains(line, filepath.Base(dir)) }) {
				t.Errorf("the workflow has %d lines, or a long one:\n%s", len(lines), strings.Join(lines, ""))
			}
			if out := succeed("check", folder); strings.Contains(out, "warning") {
				t.Error(out)
			}
			if err := os.CopyFS(long, os.DirFS(folder)); err != nil {
				t.Fatal(err)
			}
			write(filepath.Join(long, workflowFile), succeed("show", folder, "--expanded"))
			for _, definitions := range []string{folder, long} {
				succeed("test", definitions)
			}
		})
	}
}

// buildAndStartProject builds a project with the command that init writes for it,
// starts the artifact on port 8123 and returns its output. tools maps program names
// to stub shell scripts.
func buildAndStartProject(t *testing.T, files, tools map[string]string, args ...string) string {
	t.Helper()
	dir := t.TempDir()
	source := filepath.Join(dir, "shop [1]") // brackets catch paths that are used as globs
	put := func(path, text string) {
		t.Helper()
		if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(path, []byte(text), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	for name, text := range files {
		put(filepath.Join(source, name), text)
	}
	for name, script := range tools {
		put(filepath.Join(dir, "bin", name), "#!/bin/sh\n"+script+"\n")
	}
	put(filepath.Join(dir, "instance", "started"), "")
	t.Setenv("HOME", dir)
	t.Setenv("XDG_STATE_HOME", filepath.Join(dir, "state")) // hide any real local servers
	t.Setenv("PENSTOCK_DATA", "")
	t.Setenv("PENSTOCK_CREDENTIAL", "")
	if got := runCLI(t, "init", source, "--name", "shop"); got.code != 0 {
		t.Fatal(got.stderr)
	}
	written, err := parse.Dir(filepath.Join(source, "penstock"))
	if err != nil {
		t.Fatal(err)
	}
	set, _ := parse.Files(written)
	build := set.Catalog().Workflows["shop"].Spec.States["build"]
	if build.Task != "build" {
		t.Fatal("init does not know the project")
	}
	command, err := build.With["command"].Eval(t.Context(), nil)
	if err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", filepath.Join(dir, "bin")+":"+os.Getenv("PATH"))
	t.Setenv("TMPDIR", t.TempDir())
	t.Setenv("PORT", "8123")
	run := func(in string, name string, args ...string) string {
		t.Helper()
		cmd := exec.Command(name, args...)
		cmd.Dir = in
		out, err := cmd.CombinedOutput()
		if err != nil {
			t.Fatalf("%v: %s", err, out)
		}
		return string(out)
	}
	list := command.([]any)
	run(source, list[0].(string), list[1].(string), list[2].(string))
	return run(filepath.Join(dir, "instance"), filepath.Join(source, "release.sh"), args...)
}

// The artifact contains the application without its Git history, and unpacks into
// its working directory.
func TestInit_ArtifactContainsOnlyApplication(t *testing.T) {
	got := buildAndStartProject(t, map[string]string{"package.json": `{"name": "shop", "scripts": {"start": "node ."}}`, ".git/config": ""},
		map[string]string{"npm": `[ "$1" != start ] || ls -A`})
	if got != "package.json\nstarted\n" {
		t.Errorf("the application has\n%s", got)
	}
	if left, err := os.ReadDir(os.Getenv("TMPDIR")); err != nil || len(left) > 0 {
		t.Errorf("left behind: %v, %v", left, err)
	}
}

func TestInit_ArtifactRunsItsArgumentsInsteadOfTheServer(t *testing.T) {
	got := buildAndStartProject(t, map[string]string{"app.py": "if __name__ == '__main__':\n    serve()"},
		map[string]string{"python3": `echo "${PYTHONPATH##*/}" "$#" "$@"`}, "python3", "migrate.py", "all tables")
	if want := ".packages 2 migrate.py all tables\n"; got != want {
		t.Errorf("the artifact printed %q, want %q", got, want)
	}
}

func TestInit_PythonStartCommand(t *testing.T) {
	const (
		guard   = "if __name__ == '__main__':\n    "
		flask   = "from flask import Flask\nshop = Flask(__name__)\n" + guard
		factory = "import flask\rdef create_app():\r    app = flask.Flask(__name__)\r"
		manage  = guard + "from django.core.management import execute_from_command_line\n"
	)
	frozen, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String("Flask==3.1.0\r\nGunicorn==23.0.0\r\n") // PowerShell writes redirected output as UTF-16
	if err != nil {
		t.Fatal(err)
	}
	// The pip stub installs a program named serve.
	python := `[ "$2" = pip ] || exec echo python3 "$@"
mkdir -p .packages/bin && printf '#!/bin/sh\necho serve "$@"' > .packages/bin/serve && chmod +x .packages/bin/serve`
	for want, files := range map[string]map[string]string{
		"python3 my shop.py":  {"my shop.py": guard + "serve()", "test_shop.py": guard + "unittest.main()"},
		"python3 -m app.main": {"app/main.py": "serve()"},
		"python3 app.py":      {"app.py": flask + "shop.run(port=os.environ['PORT'])", "requirements.txt": "gunicorn"},
		"python3 -m flask --app app:shop run --host 127.0.0.1 --port 8123":         {"app.py": flask + "shop.run()"},
		"python3 -m flask --app app:create_app() run --host 127.0.0.1 --port 8123": {"app.py": factory},
		"python3 -m gunicorn --bind 127.0.0.1:8123 main:shop":                      {"main.py": flask + "shop.run()", "requirements.txt": frozen},
		"python3 -m uvicorn app.main:api --host 127.0.0.1 --port 8123":             {"app/main.py": "api: FastAPI = fastapi.FastAPI(\r\n)"},
		"python3 manage.py runserver --noreload 127.0.0.1:8123":                    {"manage.py": manage, "shop/wsgi.py": ""},
		"python3 -m gunicorn --bind 127.0.0.1:8123 shop.wsgi":                      {"manage.py": manage, "shop/wsgi.py": "", "requirements.txt": "gunicorn"},
		"serve :8123 shop:make()":                                                  {"Procfile": "release: migrate\r\nweb: serve :$PORT 'shop:make()'\r\n", "requirements.txt": "serve"},
	} {
		t.Run(want, func(t *testing.T) {
			if got := buildAndStartProject(t, files, map[string]string{"python3": python}); got != want+"\n" {
				t.Errorf("it runs %s", got)
			}
		})
	}
}
