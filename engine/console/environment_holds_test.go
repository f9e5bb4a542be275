package console

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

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
