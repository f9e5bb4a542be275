package broker

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"golang.org/x/sys/unix"
)

// ErrDataDirInUse means that another server holds the lock on the data directory.
var ErrDataDirInUse = errors.New("in use by another penstock server")

// lockDir locks the data directory for this process. The kernel releases the lock when
// the process exits for any reason.
func lockDir(dir string) (*os.File, error) {
	f, err := os.OpenFile(filepath.Join(dir, "lock"), os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, fmt.Errorf("data directory: %w", err)
	}
	if err := unix.Flock(int(f.Fd()), unix.LOCK_EX|unix.LOCK_NB); err != nil {
		holder, _ := io.ReadAll(io.LimitReader(f, 20)) // the lock holder is used only in the error message, so ignore read errors
		f.Close()
		if !errors.Is(err, unix.EWOULDBLOCK) {
			return nil, fmt.Errorf("cannot lock data directory %s (is it on a network file system?): %w", dir, err)
		}
		return nil, fmt.Errorf("data directory %s is %w (process %s); stop that server or use a different directory", dir, ErrDataDirInUse, strings.TrimSpace(string(holder)))
	}
	if err := f.Truncate(0); err == nil {
		_, err = f.WriteAt([]byte(strconv.Itoa(os.Getpid())+"\n"), 0)
		if err != nil {
			f.Close()
			return nil, fmt.Errorf("data directory: %w", err)
		}
	}
	return f, nil
}

// unlockDir releases the data directory. Closing the file is not enough, because a
// child process that is starting may briefly hold a copy of the descriptor.
func unlockDir(lock *os.File) error {
	return errors.Join(unix.Flock(int(lock.Fd()), unix.LOCK_UN), lock.Close())
}

// freeBytes returns the space available to an unprivileged user on dir's disk.
func freeBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("data directory %s: %w", dir, err)
	}
	return int64(st.Bavail) * int64(st.Bsize), nil
}

// diskBytes is the size of dir's disk.
func diskBytes(dir string) (int64, error) {
	var st unix.Statfs_t
	if err := unix.Statfs(dir, &st); err != nil {
		return 0, fmt.Errorf("data directory %s: %w", dir, err)
	}
	return int64(st.Blocks) * int64(st.Bsize), nil
}
