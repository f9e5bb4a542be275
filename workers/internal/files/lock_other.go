//go:build !unix

package files

import (
	"errors"
	"os"
)

// Lock creates the file without locking it. On this platform, there is no way
// to detect that another process has exited.
func Lock(path string, create bool) (*os.File, error) {
	if !create {
		return nil, errors.ErrUnsupported
	}
	return os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
}
