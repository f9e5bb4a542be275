package traffic

import (
	"net/http/httptest"
	"testing"
)

func TestMeasureSwitch(t *testing.T) {
	if got, err := measureBaseline(t.Context()); err != nil || got.sinceHealthy <= 0 || got.total <= 0 {
		t.Errorf("%+v, %v", got, err)
	}
	stuck := httptest.NewServer(newAppHandler(badVersion))
	defer stuck.Close()
	if got, err := measureSwitch(t.Context(), stuck.URL, func() error { return nil }); err == nil {
		t.Errorf("traffic that never moved was measured: %+v", got)
	}
}
