package service_test

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestDrawing_UsesRunDefinitionAndChecksAccess(t *testing.T) {
	t.Parallel()
	s := newTeamsFixture(t)
	changed := strings.Replace(twoTeamsYAML, "spec: {initial: done, states: {done: {final: succeeded}}}", "spec: {initial: another, states: {another: {final: succeeded}}}", 1)
	s.asAdmin(events.VerbApply, events.Apply{ID: "2", Files: []events.SourceFile{{Name: "teams.yaml", Content: changed}}}, nil)

	draw := func(who string, req events.Draw) (events.Drawing, events.Answer) {
		var d events.Drawing
		a := s.asUser[who](events.VerbDrawing, req)
		if a.Status == events.StatusApplied && json.Unmarshal(a.Result, &d) != nil {
			t.Fatalf("%s, %+v: %+v", who, req, a)
		}
		return d, a
	}
	for _, c := range []struct {
		req        events.Draw
		has, hasNo string
	}{
		{events.Draw{Workflow: "shop"}, ">another<", ">done<"},
		{events.Draw{Run: s.shop.ID}, `<g class="box good visited">`, ">another<"}, // a run is drawn with the definition that it started with, not the active one
		{events.Draw{Run: s.shop.ID, Embedded: true, Links: "#s-"}, `<a href="#s-done">`, "<style"},
	} {
		if d, a := draw("ana", c.req); d.Workflow != "shop" || !strings.Contains(d.SVG, c.has) || strings.Contains(d.SVG, c.hasNo) {
			t.Errorf("%+v: %+v\n%s", c.req, a, d.SVG)
		}
	}
	for _, c := range []struct {
		req  events.Draw
		code string
	}{
		{events.Draw{Workflow: "pay"}, events.CodeDenied},
		{events.Draw{Run: s.pay.ID}, events.CodeDenied},
		{events.Draw{Workflow: "nothing"}, events.CodeNotFound},
		{events.Draw{}, events.CodeInvalid},
		{events.Draw{Workflow: "shop", Run: s.shop.ID}, events.CodeInvalid},
		{events.Draw{Workflow: "shop", Links: "javascript:alert(1)//"}, events.CodeInvalid},
		{events.Draw{Workflow: "shop", Links: "//elsewhere.example/"}, events.CodeInvalid},
	} {
		if _, a := draw("ana", c.req); a.Code != c.code {
			t.Errorf("%+v: %+v, want %s", c.req, a, c.code)
		}
	}
}
