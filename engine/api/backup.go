package api

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/penstock-cd/penstock/events"
)

const (
	backupRoute = "GET /v1/backup"
	backupType  = "application/x-tar"
)

// serveBackup streams a backup of the installation. If it fails partway, it aborts
// the connection, so that a partial backup does not look complete.
func (s *server) serveBackup(w http.ResponseWriter, r *http.Request) {
	if s.o.Backup == nil {
		newProblem(http.StatusNotFound, events.CodeNotFound, "this server does not support backups").write(w, r)
		return
	}
	if _, err := s.callService(r.Context(), events.VerbBackup, nil); err != nil { // checks permission and writes the audit log entry
		if p, ok := errors.AsType[*problem](err); ok {
			p.write(w, r)
		}
		return
	}
	out := &deadlineWriter{w: w, c: http.NewResponseController(w)}
	w.Header().Set("Content-Type", backupType)
	w.Header().Set("Content-Disposition", fmt.Sprintf(`attachment; filename="penstock-%s.tar"`, time.Now().UTC().Format("20060102T150405Z")))
	who := callerFromContext(r.Context())
	s.o.Log.Info("sending a backup", "by", who.Name)
	if err := s.o.Backup(r.Context(), out); err != nil {
		s.o.Log.Error("a backup failed", "by", who.Name, "error", err)
		if out.sent {
			panic(http.ErrAbortHandler)
		}
		w.Header().Del("Content-Disposition")
		newProblem(http.StatusServiceUnavailable, events.CodeInternal, err.Error()).write(w, r)
	}
}

// deadlineWriter extends the write deadline before each write, so that a slow client
// stays connected as long as it makes progress.
type deadlineWriter struct {
	w    io.Writer
	c    *http.ResponseController
	sent bool
}

func (p *deadlineWriter) Write(b []byte) (int, error) {
	if err := p.c.SetWriteDeadline(time.Now().Add(writeTimeout)); err != nil {
		return 0, err
	}
	p.sent = true
	return p.w.Write(b)
}
