//go:build unix && !linux

package proc

import "syscall"

func dieWithParent(*syscall.SysProcAttr) {}

// hasRunningMember always returns true. The caller has already found that the group
// accepts signals, and this platform has no more precise check.
func hasRunningMember(int) bool { return true }

// Sweep does nothing, because it can read a process's environment only on
// Linux.
func Sweep(string) int { return 0 }
