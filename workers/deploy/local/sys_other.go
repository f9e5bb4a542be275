//go:build !unix

package local

import (
	"errors"
	"net"
	"os"
	"os/exec"
	"syscall"
)

// The local target needs Unix process groups and file locks.
func flock(string) (*os.File, error) {
	return nil, errors.New("the local target requires Linux or another Unix system")
}
func detach(*exec.Cmd)                   {}
func signalGroup(int, bool)              {}
func ownedByUs(os.FileInfo) bool         { return false }
func isTextBusy(error) bool              { return false }
func instanceAttr() *syscall.SysProcAttr { return nil }
func killOrphans(string) int             { return 0 }
func processExited(int) bool             { return true }

func sendFiles(*net.UnixConn, ...syscall.Conn) error         { return errors.ErrUnsupported }
func receiveFiles(*net.UnixConn, string) ([]*os.File, error) { return nil, errors.ErrUnsupported }
