package api

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

// fakeWebhooks implements Webhooks with errors that a test controls.
type fakeWebhooks struct {
	admitErr, takeErr error
	received          []Webhook
}

func (h *fakeWebhooks) Admit(string, http.Header) (int64, error) { return 2 << 20, h.admitErr }

func (h *fakeWebhooks) Take(_ context.Context, _ string, r Webhook) (any, error) {
	h.received = append(h.received, r)
	return Accepted(2), h.takeErr
}

func TestConnectionWebhook_StatusCodes(t *testing.T) {
	h := &fakeWebhooks{}
	o := testOptions(&fakeService{})
	o.Webhooks = h
	send := func(body string) (status int, answer string) {
		w := doRequest(t, New(o), "", "POST /v1/webhooks/github?check", body, "X-GitHub-Event", "push")
		return w.Code, w.Body.String()
	}
	if status, answer := send(strings.Repeat("x", 2<<20)); status != 200 || strings.TrimSpace(answer) != `{"accepted":2}` {
		t.Errorf("%d %s", status, answer)
	}
	if r := h.received[0]; len(r.Body) != 2<<20 || r.Header.Get("X-GitHub-Event") != "push" || !r.Query.Has("check") {
		t.Errorf("it was taken with %v, %v", r.Header, r.Query)
	}
	if status, _ := send(strings.Repeat("x", 2<<20+1)); status != http.StatusRequestEntityTooLarge || len(h.received) > 1 {
		t.Errorf("a body that is too large: %d", status)
	}
	for err, want := range map[error]int{codedError{"unauthenticated", "a reason"}: 401, codedError{events.CodeNotFound, "a reason"}: 404} {
		h.admitErr = err
		if status, _ := send("{}"); status != want || len(h.received) > 1 {
			t.Errorf("%v: %d, want %d", err, status, want)
		}
	}
	h.admitErr = nil
	for err, want := range map[error]int{codedError{events.CodeInvalid, "a reason"}: 400, codedError{events.CodeFull, "a reason"}: 503, errors.New("the store is unavailable"): 503} {
		h.takeErr = err
		if status, answer := send("{}"); status != want {
			t.Errorf("%v: %d %s, want %d", err, status, answer, want)
		}
	}
	o.Webhooks = nil
	if status, _ := send("{}"); status != http.StatusNotFound {
		t.Errorf("without connections: %d", status)
	}
}
