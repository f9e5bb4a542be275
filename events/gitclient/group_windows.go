package gitclient

import (
	"os/exec"
	"strconv"
)

// killGroupOnCancel makes cancellation kill cmd and all of its children, such as the
// ssh and protocol helpers that git starts.
func killGroupOnCancel(cmd *exec.Cmd) {
	cmd.Cancel = func() error { return killGroup(cmd.Process.Pid) }
}

// killGroup kills a running process and its descendants.
func killGroup(leader int) error {
	return exec.Command("taskkill", "/T", "/F", "/PID", strconv.Itoa(leader)).Run()
}
