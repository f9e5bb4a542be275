//go:build !unix

package demo

import "syscall"

// These are stubs: checkPrerequisites rejects platforms other than Unix.
func childAttr() *syscall.SysProcAttr    { return nil }
func detachedAttr() *syscall.SysProcAttr { return nil }
func killGroup(int)                      {}
