//go:build unix

package local

import (
	"errors"
	"net"
	"os"
	"syscall"
)

// maxSentFiles is more than a supervisor has: its lock, its control socket and its ports.
const maxSentFiles = 16

// sendFiles sends one byte with copies of the files' descriptors. The caller keeps the
// files open meanwhile.
func sendFiles(c *net.UnixConn, files ...syscall.Conn) error {
	var fds []int
	for _, f := range files {
		raw, err := f.SyscallConn() // File.Fd would make a listener blocking
		if err != nil {
			return err
		}
		if err := raw.Control(func(fd uintptr) { fds = append(fds, int(fd)) }); err != nil {
			return err
		}
	}
	var rights []byte
	if len(fds) > 0 {
		rights = syscall.UnixRights(fds...)
	}
	_, _, err := c.WriteMsgUnix([]byte{0}, rights, nil)
	return err
}

// receiveFiles returns the files from sendFiles, with name as their name. Child processes
// do not inherit them.
func receiveFiles(c *net.UnixConn, name string) (files []*os.File, err error) {
	rights := make([]byte, syscall.CmsgSpace(4*maxSentFiles))
	_, n, flags, _, err := c.ReadMsgUnix(make([]byte, 1), rights)
	if err != nil {
		return nil, err
	}
	if flags&syscall.MSG_CTRUNC != 0 {
		return nil, errors.New("too many open files")
	}
	messages, err := syscall.ParseSocketControlMessage(rights[:n])
	if err != nil {
		return nil, err
	}
	for _, m := range messages {
		fds, err := syscall.ParseUnixRights(&m)
		if err != nil {
			return nil, err
		}
		for _, fd := range fds {
			files = append(files, os.NewFile(uintptr(fd), name))
		}
	}
	return files, nil
}
