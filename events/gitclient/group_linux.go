package gitclient

import "syscall"

// newGroupAttr returns attributes that make a process a group leader and have the
// kernel kill it when this process dies.
func newGroupAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
