//go:build unix && !linux

package local

import (
	"bufio"
	"bytes"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
)

// instanceAttr puts an instance in its own process group. If the supervisor dies, the
// instance runs until the next supervisor kills it.
func instanceAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }

// killOrphans kills what a dead supervisor of dir left behind: the process groups of
// programs in its artifacts directory. This supervisor must not have started any yet.
// It returns how many groups it killed.
func killOrphans(dir string) (killed int) {
	out, err := exec.Command("ps", "-axo", "pgid=,command=").Output()
	if err != nil {
		return 0
	}
	for lines := bufio.NewScanner(bytes.NewReader(out)); lines.Scan(); {
		group, command, _ := strings.Cut(strings.TrimSpace(lines.Text()), " ")
		pgid, err := strconv.Atoi(group)
		if err == nil && pgid > 1 && strings.HasPrefix(strings.TrimSpace(command), filepath.Join(dir, artifactsDir)+"/") &&
			syscall.Kill(-pgid, syscall.SIGKILL) == nil {
			killed++
		}
	}
	return killed
}

// processExited reports whether a process has exited.
func processExited(pid int) bool { return syscall.Kill(pid, 0) == syscall.ESRCH }
