package proc

import (
	"bytes"
	"os"
	"path/filepath"
	"strconv"
	"syscall"
	"time"
)

// dieWithParent has the kernel kill the command when the worker dies.
func dieWithParent(a *syscall.SysProcAttr) { a.Pdeathsig = syscall.SIGKILL }

// hasRunningMember reports whether the group has a member that has not exited.
// In many containers PID 1 reaps late or never, and a zombie still accepts
// signals.
func hasRunningMember(group int) bool {
	stats, err := filepath.Glob("/proc/[0-9]*/stat")
	if err != nil || len(stats) == 0 {
		return true // without /proc, assume that the group is running, because it accepts signals
	}
	for _, file := range stats {
		stat, err := os.ReadFile(file)
		if err != nil {
			continue // the process exited after it was listed
		}
		// The format is "pid (name) state parent group …"; name can contain anything.
		fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
		if len(fields) > 2 && string(fields[2]) == strconv.Itoa(group) && string(fields[0]) != "Z" && string(fields[0]) != "X" {
			return true
		}
	}
	return false
}

// Sweep kills processes left behind by the commands of a killed worker: those
// whose initial environment contains entry ("NAME=value"). It waits for them to
// exit and returns how many it killed. It works only on Linux.
func Sweep(entry string) int {
	killed := map[int]bool{}
	for until := time.Now().Add(outputGrace); ; time.Sleep(time.Millisecond) {
		left := pidsWithEnv([]byte(entry))
		for _, pid := range left {
			if syscall.Kill(pid, syscall.SIGKILL) == nil {
				killed[pid] = true
			}
		}
		if len(left) == 0 || time.Now().After(until) {
			return len(killed)
		}
	}
}

func pidsWithEnv(entry []byte) (pids []int) {
	files, _ := filepath.Glob("/proc/[0-9]*/environ")
	for _, file := range files {
		environ, err := os.ReadFile(file)
		if err != nil {
			continue // the process has exited or belongs to another user
		}
		pid, _ := strconv.Atoi(filepath.Base(filepath.Dir(file)))
		for v := range bytes.SplitSeq(environ, []byte{0}) {
			if bytes.Equal(v, entry) && pid != os.Getpid() {
				pids = append(pids, pid)
				break
			}
		}
	}
	return pids
}
