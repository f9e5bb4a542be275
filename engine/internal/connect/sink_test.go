package connect_test

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

func TestSink_PostsSignedCDEventsInOrder(t *testing.T) {
	var types []string
	status := http.StatusAccepted
	srv := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		e, err := events.Parse(r.Header, body)
		if err != nil || r.Header.Get("Webhook-Id") != e.ID || r.Header.Get("Webhook-Signature") == "" {
			t.Errorf("%v: %v\n%s", err, r.Header, body)
			return
		}
		types = append(types, e.Type)
		w.Header().Set("Retry-After", "7")
		w.WriteHeader(status)
	}))
	defer srv.Close()
	s := &connect.Sink{Site: "https://cd.acme.example", Connection: connect.Connection{Name: "tools", Kind: connect.CDEvents, URL: srv.URL,
		Secrets: map[string]string{connect.SecretWebhook: "whsec_c2VjcmV0"}}}
	if err := s.Check(); err != nil {
		t.Error(err)
	}
	if err := (&connect.Sink{Connection: connect.Connection{Secrets: map[string]string{connect.SecretWebhook: "whsec_?"}}}).Check(); err == nil {
		t.Error("a secret that signs nothing is good")
	}
	change := connect.Change{News: []events.Event{
		{ID: "1", Source: "/penstock/run/r", Type: events.RunStarted, Time: time.Now(), Data: []byte(`{"run": "r", "workflow": "release"}`)},
		{ID: "2", Source: "/penstock/run/r", Type: events.RunFinished, Time: time.Now(), Data: []byte(`{"run": "r", "outcome": "succeeded"}`)},
	}}
	if _, err := s.Update(t.Context(), change); err != nil {
		t.Fatal(err)
	}
	if want := []string{"dev.cdevents.pipelinerun.started.0.3.0", "dev.cdevents.pipelinerun.finished.0.3.0"}; !slices.Equal(types, want) {
		t.Errorf("it got %q", types)
	}
	s.Skip, change.Run = "message", &events.RunView{Workflow: "message"}
	if _, err := s.Update(t.Context(), change); err != nil || len(types) != 2 {
		t.Errorf("of a run that only carries a message it got %q, %v", types, err)
	}
	change.Run = &events.RunView{Workflow: "release"}
	status = http.StatusServiceUnavailable
	_, err := s.Update(t.Context(), change)
	if busy, ok := errors.AsType[*connect.Busy](err); !ok || busy.After != 7*time.Second {
		t.Errorf("while it is away: %v", err)
	}
	status = http.StatusBadRequest
	if _, err := s.Update(t.Context(), change); !errors.As(err, new(*connect.Refused)) {
		t.Errorf("an event that it does not take: %v", err)
	}
}
