package service

import (
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

func TestUniformVariant(t *testing.T) {
	cat := &workflows.Catalog{Environments: map[string]*workflows.Environment{}}
	for name, service := range map[string]string{"staging": "shop", "production": "shop", "payroll": "payroll"} {
		cat.Environments[name] = &workflows.Environment{Metadata: workflows.Metadata{Name: name, Labels: map[string]string{"service": service}}}
	}
	early, late := time.Date(2026, 1, 2, 0, 0, 0, 0, time.UTC), time.Date(2026, 3, 4, 0, 0, 0, 0, time.UTC)
	place := func(name string, share int, since *time.Time) events.FlagPlaceView {
		return events.FlagPlaceView{Environment: name, Share: share, Since: since}
	}
	off, busy := place("production", 50, &early), place("production", 100, &early)
	off.Off, busy.Holder = &events.FlagOff{At: late}, "r1"
	for name, c := range map[string]struct {
		places []events.FlagPlaceView
		want   string
		since  time.Time
	}{
		"on everywhere":                  {[]events.FlagPlaceView{place("staging", 100, nil), place("production", 100, &late)}, "on", late},
		"another service does not count": {[]events.FlagPlaceView{place("staging", 100, nil), place("production", 100, &early), place("payroll", 0, nil)}, "on", early},
		"not in production yet":          {[]events.FlagPlaceView{place("staging", 100, nil), place("production", 0, nil)}, "", time.Time{}},
		"for some":                       {[]events.FlagPlaceView{place("staging", 100, nil), place("production", 99, &early)}, "", time.Time{}},
		"never given to anybody":         {[]events.FlagPlaceView{place("staging", 0, nil), place("production", 0, nil), place("payroll", 0, nil)}, "off", time.Time{}},
		"turned off permanently":         {[]events.FlagPlaceView{place("staging", 0, nil), off}, "off", late},
		"a run changes it":               {[]events.FlagPlaceView{place("staging", 100, nil), busy}, "", time.Time{}},
	} {
		if got, since := uniformVariant(cat, &workflows.Flag{}, c.places); got != c.want || c.want != "" && !since.Equal(c.since) {
			t.Errorf("%s: %q since %v, want %q since %v", name, got, since, c.want, c.since)
		}
	}
	for _, spec := range []workflows.FlagSpec{{Targeting: []*workflows.FlagRule{{}}}, {Keep: true}} {
		if got, _ := uniformVariant(cat, &workflows.Flag{Spec: spec}, []events.FlagPlaceView{place("staging", 100, nil)}); got != "" {
			t.Errorf("%+v is a debt, since everybody gets %s", spec, got)
		}
	}
}
