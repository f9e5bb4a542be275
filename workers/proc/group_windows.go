package proc

import (
	"os"
	"os/exec"
	"strconv"
	"syscall"

	"golang.org/x/sys/windows"
)

func setProcessGroup(cmd *exec.Cmd) {
	cmd.SysProcAttr = &syscall.SysProcAttr{CreationFlags: syscall.CREATE_NEW_PROCESS_GROUP}
}

func terminateGroup(group int) {
	windows.GenerateConsoleCtrlEvent(windows.CTRL_BREAK_EVENT, uint32(group))
}

func killGroup(group int) {
	exec.Command("taskkill", "/T", "/F", "/PID", strconv.Itoa(group)).Run()
}

// groupAlive returns false, because Windows cannot query a group whose leader
// has exited.
func groupAlive(int) bool { return false }

func signalName(*os.ProcessState) string { return "" }

// Sweep does nothing, because Windows does not expose a process's environment.
func Sweep(string) int { return 0 }
