package service

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

func TestHandle_DeniesWrongPrincipalKind(t *testing.T) {
	s := &Service{o: Options{Log: slog.New(slog.DiscardHandler)}}
	for _, o := range Operations {
		kinds := []string{bus.KindWorker, bus.KindPublisher, bus.KindClient}
		if o.Workers {
			kinds = []string{bus.KindUser, bus.KindAdmin, bus.KindPublisher, bus.KindClient}
		}
		for _, kind := range kinds {
			a := s.Handle(t.Context(), Principal{Kind: kind, Name: "marta", Groups: []string{}}, o.Verb, nil)
			if a.Code != events.CodeDenied || !strings.Contains(a.Reason, "marta has a credential of kind "+kind) {
				t.Errorf("%s asks %s: %+v", kind, o.Verb, a)
			}
		}
	}
}

func TestOperations_VerbsAreUnique(t *testing.T) {
	if len(operationsByVerb) != len(Operations) {
		t.Errorf("%d operations have %d verbs", len(Operations), len(operationsByVerb))
	}
}
