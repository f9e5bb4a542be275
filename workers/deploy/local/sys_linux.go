package local

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"syscall"

	"github.com/penstock-cd/penstock/workers/proc"
)

// instanceAttr puts an instance in its own process group, and makes the kernel kill it
// when the supervisor dies. The kernel tracks the thread that started it; see spawner.
func instanceAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}

// killOrphans kills the processes that a dead supervisor of dir left behind: instances
// and their children, identified by the variable that they all inherit. This supervisor
// must not have started any yet. It returns how many it killed.
func killOrphans(dir string) (killed int) { return proc.Sweep(markerVariable + "=" + dir) }

// processExited reports whether a process has exited, even if it has not been reaped.
func processExited(pid int) bool {
	text, err := os.ReadFile(filepath.Join("/proc", strconv.Itoa(pid), "stat"))
	if err != nil {
		return true
	}
	after := text[bytes.LastIndexByte(text, ')')+1:] // the command name before it may contain any character
	return bytes.HasPrefix(after, []byte(" Z")) || bytes.HasPrefix(after, []byte(" X"))
}
