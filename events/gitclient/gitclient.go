// Package gitclient runs the local git command for the engine and the workers. It
// checks the Git version and configures SSH and authentication.
package gitclient

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path"
	"strings"
)

// Least is the minimum supported Git version. Since 2.31, a repository URL can be
// passed in the environment, which keeps its password out of the process list.
const Least = "2.31"

// TooOld returns an error if git is older than Least. It returns nil if git is missing
// or does not report its version.
func TooOld(ctx context.Context, env []string) error {
	out, _ := command(ctx, env, "version").Output()
	version := strings.TrimPrefix(strings.TrimSpace(string(out)), "git version ")
	var major, minor int
	if n, _ := fmt.Sscanf(version, "%d.%d", &major, &minor); n < 2 || major > 2 || major == 2 && minor >= 31 {
		return nil
	}
	return fmt.Errorf("git %s is too old: version %s or newer is required", version, Least)
}

// SSH returns the environment variables that tell git how to run ssh. It keeps the
// user's settings, in git's own order of precedence: GIT_SSH_COMMAND, core.sshCommand,
// GIT_SSH. OpenSSH never prompts, unless GIT_SSH_COMMAND or GIT_SSH overrides how it
// is run.
func SSH(ctx context.Context, env []string) []string {
	const quiet = " -o BatchMode=yes"
	if ssh := os.Getenv("GIT_SSH_COMMAND"); ssh != "" {
		return []string{"GIT_SSH_COMMAND=" + ssh}
	}
	out, _ := command(ctx, env, "config", "--get", "core.sshCommand").Output() // fails if the setting is absent
	configured := strings.TrimSpace(string(out))
	program, _, _ := strings.Cut(configured, " ")
	switch program = strings.TrimSuffix(path.Base(program), ".exe"); {
	case program == "ssh":
		return []string{"GIT_SSH_COMMAND=" + configured + quiet}
	case configured != "":
		return nil
	case os.Getenv("GIT_SSH") != "":
		return []string{"GIT_SSH=" + os.Getenv("GIT_SSH")}
	}
	return []string{"GIT_SSH_COMMAND=ssh" + quiet + " -o ConnectTimeout=20"}
}

// command returns a git command that needs no repository.
func command(ctx context.Context, env []string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Env, cmd.Dir = env, os.TempDir()
	return cmd
}
