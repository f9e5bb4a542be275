package engine

import "github.com/penstock-cd/penstock/engine/internal/broker"

// ErrDataDirInUse is wrapped by the error that is returned when another server is
// using the data directory. Test for it with errors.Is.
var ErrDataDirInUse = broker.ErrDataDirInUse
