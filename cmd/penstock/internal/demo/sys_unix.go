//go:build unix

package demo

import "syscall"

func killGroup(pid int) { _ = syscall.Kill(-pid, syscall.SIGKILL) } // the processes may already have exited

// detachedAttr gives a child its own session, so that it survives the terminal.
func detachedAttr() *syscall.SysProcAttr { return &syscall.SysProcAttr{Setsid: true} }
