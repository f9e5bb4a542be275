package local

import (
	"encoding/json"
	"errors"
	"maps"
	"net/http"
	"os"
	"slices"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// The control API of a supervisor: JSON over HTTP over a Unix socket that
// only its user can open.
//
//	GET  /v1/status                       State
//	GET  /v1/settings                     the newer settings that it supports
//	POST /v1/deployments                  deploy.Request → verdict
//	GET  /v1/deployments?attempt=A        404 when it is not known
//	GET  /v1/deployments/follow?attempt=A messages, one per line, ending with the result
//	POST /v1/deployments/settle           control
//	POST /v1/deployments/cancel           control
//	GET  /v1/traffic?artifact=A&run=R&window=1m&cursor=C  deploy.Seen
//	GET  /v1/matches?artifact=A&run=R&window=1m&cursor=C&pattern=P  deploy.Matches
//	GET  /v1/printed?after=CURSOR         events.DeployedOutput
//	POST /v1/secrets                      values by reference
//	GET  /v1/build                        buildID; only for local processes
//	POST /v1/handover                     see handover.go; only for local processes
//	POST /v1/down                         stops everything, then responds
//
// Every POST is safe to repeat.

// submitResponse is the response to a submitted deployment. Refused is its result if it
// was rejected.
type submitResponse struct {
	Refused *events.Result `json:"refused,omitempty"`
}

// attemptRequest is the body of a request to settle or cancel an attempt.
type attemptRequest struct {
	Attempt string       `json:"attempt"`
	Fence   events.Fence `json:"fence"`
	Reason  string       `json:"reason,omitempty"` // for a cancellation: a key of cancelReasons
}

// cancelReasons maps attemptRequest.Reason to the cause of the cancellation.
var cancelReasons = map[string]error{
	"cancelled": workers.ErrCancelled,
	"timeout":   workers.ErrTimeout,
	"stale":     workers.ErrStale,
	"stopping":  workers.ErrStopping,
}

// handler serves the API. down is called after the response to /v1/down is written.
func (s *supervisor) handler(down func()) http.Handler {
	mux := http.NewServeMux()
	mux.HandleFunc("GET /v1/status", func(w http.ResponseWriter, _ *http.Request) {
		st := s.status()
		st.Supervisor = os.Getpid()
		writeResponse(w, st, nil)
	})
	mux.HandleFunc("GET /v1/settings", func(w http.ResponseWriter, _ *http.Request) {
		writeResponse(w, slices.Sorted(maps.Keys(newerSettings(deploy.Request{}))), nil)
	})
	mux.HandleFunc("POST /v1/deployments", jsonHandler(func(r deploy.Request) (any, error) {
		refused, err := s.submit(r)
		return submitResponse{refused}, err
	}))
	mux.HandleFunc("GET /v1/deployments", func(w http.ResponseWriter, req *http.Request) {
		if s.deployment(req.FormValue("attempt")) == nil {
			http.Error(w, "attempt not found", http.StatusNotFound)
			return
		}
		writeResponse(w, struct{}{}, nil)
	})
	mux.HandleFunc("GET /v1/deployments/follow", s.follow)
	mux.HandleFunc("POST /v1/deployments/settle", jsonHandler(func(c attemptRequest) (any, error) {
		return struct{}{}, s.settle(c.Attempt)
	}))
	mux.HandleFunc("POST /v1/deployments/cancel", jsonHandler(func(c attemptRequest) (any, error) {
		cause, ok := cancelReasons[c.Reason]
		if !ok {
			cause = workers.ErrCancelled
		}
		return struct{}{}, s.cancelAttempt(c.Attempt, c.Fence, cause)
	}))
	mux.HandleFunc("GET /v1/traffic", func(w http.ResponseWriter, req *http.Request) {
		seen, err := s.sampleTraffic(req.URL.Query())
		writeResponse(w, seen, err)
	})
	mux.HandleFunc("GET /v1/matches", func(w http.ResponseWriter, req *http.Request) {
		found, err := s.match(req.URL.Query())
		writeResponse(w, found, err)
	})
	mux.HandleFunc("GET /v1/printed", func(w http.ResponseWriter, req *http.Request) {
		writeResponse(w, readLogs(s.dir, req.FormValue("after")), nil)
	})
	mux.HandleFunc("POST /v1/secrets", jsonHandler(func(values map[string]string) (any, error) {
		for reference, value := range values {
			s.secrets.store(reference, value)
		}
		return struct{}{}, nil
	}))
	mux.HandleFunc("POST /v1/down", func(w http.ResponseWriter, _ *http.Request) {
		writeResponse(w, struct{}{}, s.close(true))
		down()
	})
	return mux
}

// jsonHandler decodes the request body, calls do, and responds with its result.
func jsonHandler[T any](do func(T) (any, error)) http.HandlerFunc {
	return func(w http.ResponseWriter, req *http.Request) {
		var in T
		if err := json.NewDecoder(http.MaxBytesReader(w, req.Body, 4<<20)).Decode(&in); err != nil {
			http.Error(w, "invalid JSON in the request body: "+err.Error(), http.StatusBadRequest)
			return
		}
		out, err := do(in)
		writeResponse(w, out, err)
	}
}

func writeResponse(w http.ResponseWriter, v any, err error) {
	switch {
	case err == nil:
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(v)
	case errors.Is(err, errStaleFence):
		http.Error(w, err.Error(), http.StatusConflict)
	default:
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

// follow streams all messages of an attempt, starting with the first.
func (s *supervisor) follow(w http.ResponseWriter, req *http.Request) {
	d := s.deployment(req.FormValue("attempt"))
	if d == nil {
		http.Error(w, "attempt not found", http.StatusNotFound)
		return
	}
	w.Header().Set("Content-Type", "application/x-ndjson")
	out := json.NewEncoder(w)
	for seq := 0; ; {
		list, changed := d.since(seq)
		for _, m := range list {
			if out.Encode(m) != nil || m.Result != nil {
				return
			}
			seq = m.Seq
		}
		if len(list) > 0 {
			continue
		}
		http.NewResponseController(w).Flush()
		select {
		case <-changed:
		case <-req.Context().Done():
			return
		}
	}
}
