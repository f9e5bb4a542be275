package integration_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// The test builds a release from a fresh clone, and installs and runs every artifact
// that this machine supports.
func TestRelease_Installs(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	dockerClient(t)
	for _, tool := range []string{"make", "dpkg", "rpm", "man"} {
		if _, err := exec.LookPath(tool); err != nil {
			skipMissingDependency(t, "packages", err.Error())
		}
	}
	clone := filepath.Join(t.TempDir(), "penstock")
	runCommand(t, "", nil, "git", "clone", "-q", repoRoot(t), clone)
	runCommand(t, clone, nil, "git", "tag", "v1.98.7")
	image := "penstock:1.98.7"
	t.Cleanup(func() { exec.Command("docker", "rmi", "-f", image, "penstock-nats:1.98.7").Run() })
	runCommand(t, clone, []string{"PLATFORMS=linux/" + runtime.GOARCH, "DOCKER_BUILDKIT=0"}, "make", "release")
	made := filepath.Join(clone, "build", "release")
	runCommand(t, made, nil, "sha256sum", "--check", "--strict", "SHA256SUMS")
	file := func(pattern string) string {
		t.Helper()
		found, err := filepath.Glob(filepath.Join(made, pattern))
		if err != nil || len(found) != 1 {
			t.Fatalf("%s: %v, %v", pattern, found, err)
		}
		return found[0]
	}
	says := func(want string, command ...string) {
		t.Helper()
		if got := runCommand(t, made, []string{"MANPAGER=cat", "MANWIDTH=80"}, command...); !strings.Contains(got, want) {
			t.Errorf("%s does not say %q:\n%s", strings.Join(command, " "), want, got)
		}
	}

	local := t.TempDir()
	runCommand(t, "", nil, "tar", "-xzf", file("*_linux_*[0-9].tar.gz"), "-C", local)
	says("penstock v1.98.7 ", filepath.Join(local, "bin/penstock"), "version")
	says("penstock approve [RUN]", "man", filepath.Join(local, "share/man/man1/penstock-approve.1.gz"))

	debian := t.TempDir()
	for _, dir := range []string{"info", "updates"} {
		requireNoError(t, os.MkdirAll(filepath.Join(debian, "var/lib/dpkg", dir), 0o755))
	}
	requireNoError(t, os.WriteFile(filepath.Join(debian, "var/lib/dpkg/status"), nil, 0o644))
	dpkg := []string{"dpkg", "--root=" + debian, "--force-not-root", "--force-script-chrootless"}
	runCommand(t, "", nil, append(dpkg, "--install", file("*.deb"))...)
	says("penstock v1.98.7 ", filepath.Join(debian, "usr/bin/penstock"), "version")

	if os.Geteuid() == 0 { // rpm --root needs chroot
		redHat := t.TempDir()
		runCommand(t, "", nil, "rpm", "--root="+redHat, "--nodeps", "--noscripts", "--install", file("*.rpm"))
		says("penstock v1.98.7 ", filepath.Join(redHat, "usr/bin/penstock"), "version")
	}

	runCommand(t, "", nil, "docker", "rmi", "-f", image)
	runCommand(t, "", nil, "docker", "load", "-i", file("*_image.tar.gz"))
	says("penstock v1.98.7 ", "docker", "run", "--rm", image, "version")
}
