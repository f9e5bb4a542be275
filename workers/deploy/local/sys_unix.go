//go:build unix

package local

import (
	"errors"
	"os"
	"os/exec"
	"syscall"

	"github.com/penstock-cd/penstock/workers/internal/files"
)

// flock locks path until the file is closed or the process exits. It returns errLocked
// if another process holds the lock.
func flock(path string) (*os.File, error) {
	f, err := files.Lock(path, true)
	if errors.Is(err, files.ErrLocked) {
		err = errLocked
	}
	return f, err
}

// detach runs cmd in its own session, so that it outlives this process and does not get
// Ctrl-C from its terminal.
func detach(cmd *exec.Cmd) { cmd.SysProcAttr = &syscall.SysProcAttr{Setsid: true} }

// signalGroup sends a signal to the whole process group of pid.
func signalGroup(pid int, hard bool) {
	sig := syscall.SIGTERM
	if hard {
		sig = syscall.SIGKILL
	}
	_ = syscall.Kill(-pid, sig) // it may have exited
}

// ownedByUs reports whether the file belongs to the user of this process.
func ownedByUs(info os.FileInfo) bool {
	st, ok := info.Sys().(*syscall.Stat_t)
	return ok && int(st.Uid) == os.Getuid()
}

func isTextBusy(err error) bool { return errors.Is(err, syscall.ETXTBSY) }
