package api

import (
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// serveLiveness reports only that the process is responding. It ignores failures
// that a restart would not fix.
func (s *server) serveLiveness(w http.ResponseWriter, _ *http.Request) {
	writeText(w, http.StatusOK, "ok\n")
}

// serveReadiness reports whether the engine can accept work. Only local and
// authenticated callers get details.
func (s *server) serveReadiness(w http.ResponseWriter, r *http.Request) {
	st := s.o.Stats()
	status, body := http.StatusOK, "ready\n"
	if st.Ready != nil {
		status, body = http.StatusServiceUnavailable, "not ready\n"
		w.Header().Set("Retry-After", strconv.Itoa(retryAfterBusy))
	}
	if r.URL.Query().Has("verbose") && (isLocalRequest(r) || callerFromContext(r.Context()).token != "") {
		reason := "ok"
		if st.Ready != nil {
			reason = st.Ready.Error()
		}
		body += fmt.Sprintf("engine: %s\nversion: %s\nruns: %d\nwaiting: %d\nworkers: %d\n", reason, s.o.Version, st.Runs, st.Waiting, len(st.Workers))
		for _, what := range Degradations {
			if why := st.Degraded[what]; why != "" {
				body += fmt.Sprintf("degraded: %s: %s\n", what, why)
			}
		}
		body += formatEngines(st.Engines)
	}
	writeText(w, status, body)
}

// formatEngines describes the live engines, this one first.
func formatEngines(engines []events.EngineInfo) string {
	var b strings.Builder
	for _, e := range engines {
		fmt.Fprintf(&b, "engine %s: version %s, %d partitions\n", e.Instance, e.Version, e.Partitions)
		for _, line := range events.StoppedLines(e.Stopped) {
			fmt.Fprintf(&b, "engine %s: %s\n", e.Instance, line)
		}
		for _, p := range e.Differ {
			fmt.Fprintf(&b, "engine %s: partition %d is running, but a decision replays to a different result: %s\n", e.Instance, p.Partition, p.Reason)
		}
		if e.Clock != "" {
			fmt.Fprintf(&b, "engine %s: %s\n", e.Instance, e.Clock)
		}
	}
	return b.String()
}

func writeText(w http.ResponseWriter, status int, s string) {
	w.Header().Set("Content-Type", "text/plain; charset=utf-8")
	w.WriteHeader(status)
	io.WriteString(w, s) // fails only if the client disconnected
}
