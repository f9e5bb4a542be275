//go:build unix && !linux

package proc

import "syscall"

func dieWithParent(*syscall.SysProcAttr) {}

// hasRunningMember trusts the signal check, which found the group.
func hasRunningMember(int) bool { return true }

// Sweep does nothing, because it can read a process's environment only on
// Linux.
func Sweep(string) int { return 0 }
