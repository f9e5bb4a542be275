package api

import (
	"encoding/json"
	"net/http"

	"github.com/penstock-cd/penstock/engine/internal/connect/webhook"
	"github.com/penstock-cd/penstock/events"
)

// gitRoute is the push webhook of Git servers. It is authenticated by a signature.
const gitRoute = "POST /v1/webhooks/git"

// maxPushBytes is the size limit for the body of a push webhook.
const maxPushBytes = 4 << 20

// looked is the response to a push webhook.
type looked struct {
	Sources int `json:"sources" doc:"Number of repositories that are being polled." example:"1"`
}

// serveGitWebhook polls the repositories of definitions immediately. It checks only
// the signature and ignores the payload: definitions always come from the repository
// itself.
func (s *server) serveGitWebhook(w http.ResponseWriter, r *http.Request) {
	if err := s.verifyPush(w, r); err != nil {
		writeError(w, r, err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.WriteHeader(http.StatusAccepted)
	json.NewEncoder(w).Encode(looked{s.o.Pushed()}) // fails only if the client disconnected
}

func (s *server) verifyPush(w http.ResponseWriter, r *http.Request) error {
	if s.o.PushSecret == "" || s.o.Pushed == nil {
		return newProblem(http.StatusNotFound, events.CodeNotFound, "this server does not accept Git webhooks because it was started without --webhook-secret")
	}
	body, err := readLimitedBody(w, r, maxPushBytes)
	if err != nil {
		return err
	}
	if why := webhook.Wrong(r.Header, body, s.o.PushSecret); why != "" {
		return newProblem(http.StatusUnauthorized, codeUnauthenticated, why).withHeader("WWW-Authenticate", "Signature")
	}
	return nil
}
