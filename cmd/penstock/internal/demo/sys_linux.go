package demo

import "syscall"

// childAttr puts a child in its own process group and has the kernel kill it when
// the demo dies. The signal is tied to the thread that started the child; see
// processManager.startProcess.
func childAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
