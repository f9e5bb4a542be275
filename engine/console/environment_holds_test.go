package console

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestHolds_OffersOnlyWhatIsPermitted(t *testing.T) {
	t.Parallel()
	render := func(permitted string) string {
		f := fakeWithServices(2)
		for i, all := 0, f[events.VerbEnvironments].(events.Environments).Environments; i < len(all); i++ {
			all[i].Holds = []events.HoldView{{ID: events.GroupHoldPrefix + "1"}}
		}
		f[events.VerbAccess] = func(body []byte) any {
			var req events.AskAccess
			return events.Access{Allowed: new(json.Unmarshal(body, &req) == nil && req.Thing == permitted)}
		}
		return httpGet(newTestConsole(f), "marta's", "/holds").Body.String()
	}
	assertContainsAll(t, render("*"), "Hold 2 environments<", "Release 4 environments<")
	assertContainsAll(t, render("s000-live"), "Hold 1 environment<", "Release 1 environment<", "permission to hold s001-live.")
	if body := render("none"); strings.Contains(body, `value="hold"`) || strings.Contains(body, "/holds/release") {
		t.Errorf("a user without permission is offered a button:\n%s", body)
	}
}

func TestHolds_DefaultSelectionCoversProduction(t *testing.T) {
	for _, tt := range []struct{ environments, selected, omitted string }{
		{"a:stage=production b:stage=staging", "a", ""},
		{"store:tier=prod beta:tier=staging", "store", ""},
		{"a-production:stage=production b-production:tier=production c-staging", "a-production b-production", ""},
		{"shop-prod:tier=prod pre-prod:tier=staging", "shop-prod", ""},
		{"a:stage=production b:stage=production eu:tier=live", "a b", "eu"},
	} {
		var all []events.EnvironmentView
		for text := range strings.FieldsSeq(tt.environments) {
			name, label, _ := strings.Cut(text, ":")
			key, value, _ := strings.Cut(label, "=")
			all = append(all, events.EnvironmentView{Name: name, Labels: map[string]string{key: value}})
		}
		var b holdsBody
		b.selectProduction(all)
		b.applySelection(all)
		if strings.Join(b.Selected, " ") != tt.selected || strings.Join(b.Omitted, " ") != tt.omitted {
			t.Errorf("%s: selected %q and omitted %q, want %q and %q", tt.environments, b.Selected, b.Omitted, tt.selected, tt.omitted)
		}
	}
}
