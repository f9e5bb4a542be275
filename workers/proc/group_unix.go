//go:build unix

package proc

import (
	"os"
	"os/exec"
	"syscall"
)

func setProcessGroup(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	dieWithParent(cmd.SysProcAttr)
}

func terminateGroup(group int) { syscall.Kill(-group, syscall.SIGTERM) }

func killGroup(group int) { syscall.Kill(-group, syscall.SIGKILL) }

// groupAlive reports whether the group has a running member. It also reaps
// exited members that were reparented to this process. That happens when the
// worker is PID 1 in a container, where nothing else would reap them.
func groupAlive(group int) bool {
	for {
		pid, err := syscall.Wait4(-group, nil, syscall.WNOHANG, nil)
		if pid <= 0 && err != syscall.EINTR {
			break
		}
	}
	return syscall.Kill(-group, 0) != syscall.ESRCH && hasRunningMember(group)
}

func signalName(s *os.ProcessState) string {
	if w, ok := s.Sys().(syscall.WaitStatus); ok && w.Signaled() {
		return w.Signal().String()
	}
	return ""
}
