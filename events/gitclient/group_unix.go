//go:build unix

package gitclient

import (
	"os/exec"
	"syscall"
)

// killGroupOnCancel makes cancellation kill cmd and all of its children, such as the
// ssh and protocol helpers that git starts.
func killGroupOnCancel(cmd *exec.Cmd) {
	cmd.SysProcAttr = newGroupAttr()
	cmd.Cancel = func() error { return killGroup(cmd.Process.Pid) }
}

func killGroup(leader int) error { return syscall.Kill(-leader, syscall.SIGKILL) }
