package parse

import (
	"strings"
	"testing"
	"time"
)

func TestHumanize(t *testing.T) {
	c := loadValidSet(t).Catalog()
	values := map[string]any{"now": time.Date(2026, 7, 1, 22, 5, 59, 0, time.UTC), "event": map[string]any{"zone": "Asia/Tokyo", "local": "Local"}}
	for source, want := range map[string]string{
		`now.humanize()`:                                       "1 Jul 2026, 22:05 UTC",
		`now.humanize("Europe/Berlin")`:                        "2 Jul 2026, 00:05 CEST",
		`now.humanize("America/Sao_Paulo")`:                    "1 Jul 2026, 19:05 -03",
		`now.humanize(event.zone)`:                             "2 Jul 2026, 07:05 JST",
		`(now - timestamp("2026-07-01T20:00:00Z")).humanize()`: "2 h 5 min",
		`(now - now).humanize()`:                               "under 1 s",
		`duration("-90s").humanize()`:                          "-1 min 30 s",
		`duration("50h").humanize()`:                           "2 d 2 h",
	} {
		p, problems := Expression(c, c.Workflows["checkout-release"], source)
		if p == nil {
			t.Errorf("%s: %s", source, Text(problems))
		} else if got, err := p.Eval(t.Context(), values); got != want {
			t.Errorf("%s gives %v, %v; want %s", source, got, err, want)
		}
	}
	p, _ := Expression(c, c.Workflows["checkout-release"], `now.humanize(event.local)`)
	if _, err := p.Eval(t.Context(), values); err == nil || !strings.Contains(err.Error(), `unknown time zone "Local"`) {
		t.Errorf("local time zone: %v", err)
	}
	_, problems := Expression(c, c.Workflows["checkout-release"], `now.humanize("Berlin")`)
	if len(problems) != 1 || problems[0].Code != "unknown-timezone" || problems[0].Pos.Column != 14 {
		t.Error(Text(problems))
	}
}
