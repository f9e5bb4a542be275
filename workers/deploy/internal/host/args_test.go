package host

import (
	"slices"
	"testing"
)

func TestExpandArgs(t *testing.T) {
	got := ExpandArgs([]string{"--listen=:$(PORT)", "$(PENSTOCK_SECRETS)/db", "$PORT", "$(TOKEN)"}, []string{"PENSTOCK_SECRETS=/run/a=b", "PORT=8080", "TOKEN=secret"})
	if want := []string{"--listen=:8080", "/run/a=b/db", "$PORT", "$(TOKEN)"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
