//go:build unix && !linux

package gitclient

import "syscall"

// newGroupAttr returns attributes that make a process a group leader.
func newGroupAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setpgid: true} }
