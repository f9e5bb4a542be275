package service

import (
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/connect"
)

func TestLocalAddressWarning(t *testing.T) {
	for address, want := range map[string]bool{"http://localhost:8080": true, "https://penstock.acme.example": false, "http://[invalid": false} {
		if got := localAddressWarning(address, connect.Connection{Kind: connect.GitHub}); (got != "") != want {
			t.Errorf("%s: got %q, want a warning: %t", address, got, want)
		}
	}
}
