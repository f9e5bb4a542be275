package gitclient_test

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events/gitclient"
)

func TestSSH_KeepsUserSettings(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	for _, tc := range []struct{ config, command, program, want string }{
		{"", "", "", "GIT_SSH_COMMAND=ssh -o BatchMode=yes -o ConnectTimeout=20"},
		{"ssh -i /keys/deploy", "", "/usr/bin/other", "GIT_SSH_COMMAND=ssh -i /keys/deploy -o BatchMode=yes"},
		{"/usr/bin/ssh -i /keys/deploy", "", "", "GIT_SSH_COMMAND=/usr/bin/ssh -i /keys/deploy -o BatchMode=yes"},
		{"plink -batch", "", "", ""}, // git reads this command from its own configuration, so no variable is set
		{"ssh -i /keys/deploy", "ssh -p 22", "", "GIT_SSH_COMMAND=ssh -p 22"},
		{"", "", "/usr/bin/other", "GIT_SSH=/usr/bin/other"},
	} {
		config := filepath.Join(t.TempDir(), "config")
		text := ""
		if tc.config != "" {
			text = "[core]\n\tsshCommand = " + tc.config + "\n"
		}
		if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Setenv("GIT_SSH_COMMAND", tc.command)
		t.Setenv("GIT_SSH", tc.program)
		got := gitclient.SSH(t.Context(), []string{"GIT_CONFIG_GLOBAL=" + config, "GIT_CONFIG_NOSYSTEM=1", "PATH=" + os.Getenv("PATH")})
		if text := strings.Join(got, " "); text != tc.want || len(got) > 1 {
			t.Errorf("%+v: %q", tc, got)
		}
	}
}

func TestTooOld(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for version, old := range map[string]bool{"git version 2.30.2": true, "git version 1.8.3.1": true, "git version 2.31.0": false,
		"git version 2.39.5 (Apple Git-154)": false, "git version 3.0.1": false, "something else": false} {
		if err := os.WriteFile(filepath.Join(dir, "git"), []byte("#!/bin/sh\necho '"+version+"'\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		err := gitclient.TooOld(t.Context(), nil)
		if (err != nil) != old || old && !slices.ContainsFunc([]string{"2.30.2", "1.8.3.1"}, func(v string) bool { return strings.Contains(err.Error(), v) }) {
			t.Errorf("%s: %v", version, err)
		}
	}
}

func TestRun_ReportsOldGit(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for _, exit := range []string{"128", "129"} { // git's exit codes for a fatal error and for an unknown option
		if err := os.WriteFile(filepath.Join(dir, "git"), []byte("#!/bin/sh\ncase $1 in version) echo git version 2.25.1;; *) exit "+exit+";; esac\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		err := gitclient.New(t.Context(), "/a", "file").Run(t.Context(), gitclient.Command{Args: []string{"init"}, Dir: dir})
		if _, ok := errors.AsType[*gitclient.UnusableError](err); !ok || !strings.Contains(err.Error(), "2.25.1") {
			t.Errorf("exit code %s: %v", exit, err)
		}
	}
}

func TestRun_RedactsCredentials(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("PATH", dir)
	for _, login := range []string{"s3cret", "s3%2Fcret", "robot:s3cret", "robot:s3%2Fcret", "s3%2Fcret:x-oauth-basic"} {
		if err := os.WriteFile(filepath.Join(dir, "git"), []byte("#!/bin/sh\necho \"fatal: could not read Password for 'https://"+login+"@git.acme.example'\" >&2\nexit 1\n"), 0o700); err != nil {
			t.Fatal(err)
		}
		err := gitclient.New(t.Context(), "https://"+login+"@git.acme.example/shop", "https").Run(t.Context(), gitclient.Command{Dir: dir})
		if err == nil || strings.Contains(err.Error(), "cret") || !strings.Contains(err.Error(), "git.acme.example") {
			t.Errorf("%s: %v", login, err)
		}
	}
}

func TestRedact(t *testing.T) {
	for repository, want := range map[string]string{
		"https://robot:s3cret@git.acme.example/a@b":    "https://***@git.acme.example/a@b",
		"https://robot:s3/cret@git.acme.example/shop":  "https://***@git.acme.example/shop", // not a valid URL: the slash is not escaped
		"https://git.acme.example/a@b":                 "https://git.acme.example/a@b",
		"ssh://git@git.acme.example/shop":              "ssh://git@git.acme.example/shop",
		"ssh://git:s3cret@git.acme.example/shop":       "ssh://***@git.acme.example/shop",
		"git@git.acme.example:shop":                    "git@git.acme.example:shop",
		"https://git.acme.example/shop#main:penstock/": "https://git.acme.example/shop#main:penstock/",
	} {
		if got := gitclient.Redact(repository); got != want {
			t.Errorf("%s: %s, want %s", repository, got, want)
		}
	}
}

func TestRun_ErrorHasCauseWithoutSecrets(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	gone := "file://robot:s3cret@" + t.TempDir() + "/gone"
	c := gitclient.New(t.Context(), gone, "file")
	err := c.Run(t.Context(), gitclient.Command{Args: []string{"ls-remote", "--", gone}, Dir: t.TempDir()})
	if !gitclient.Says(err, "does not appear to be a git repository") || strings.Contains(err.Error(), "s3cret") || strings.Contains(err.Error(), "fatal") {
		t.Error(err)
	}
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { t.Error("git has used another protocol") }))
	defer server.Close()
	err = c.Run(t.Context(), gitclient.Command{Args: []string{"ls-remote", "--", server.URL + "/x"}, Dir: t.TempDir()})
	if !gitclient.Says(err, "not allowed") {
		t.Errorf("another protocol: %v", err)
	}
}

func TestRun_CancelKillsChildProcesses(t *testing.T) {
	if _, err := exec.LookPath("git"); err != nil {
		t.Skip("needs git")
	}
	file := filepath.Join(t.TempDir(), "child")
	ctx, cancel := context.WithCancelCause(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- gitclient.New(ctx, t.TempDir(), "file").Run(ctx, gitclient.Command{Dir: t.TempDir(),
			Args: []string{"-c", "alias.wait=!sleep 600 & echo $! > '" + file + "'; wait", "wait"}})
	}()
	for len(readFileOrEmpty(file)) == 0 {
		time.Sleep(5 * time.Millisecond)
	}
	reason := errors.New("enough")
	cancel(reason)
	if err := <-ended; !errors.Is(err, reason) {
		t.Errorf("got %v", err)
	}
	for stat := filepath.Join("/proc", strings.TrimSpace(readFileOrEmpty(file)), "stat"); strings.Contains(readFileOrEmpty(stat), ") S"); {
		time.Sleep(5 * time.Millisecond)
	}
}

func readFileOrEmpty(path string) string {
	text, _ := os.ReadFile(path) // the file may not exist
	return string(text)
}
