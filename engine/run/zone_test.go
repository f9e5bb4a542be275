package run_test

import (
	"os"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
)

// Different time zone data can change the result of a schedule or window.
func TestTimeZoneData_ChangeRequiresNewCoreVersion(t *testing.T) {
	zones := map[int]string{7: "8f55634d05f8bca1", 8: "8f55634d05f8bca1", 9: "8f55634d05f8bca1", 10: "8f55634d05f8bca1", 11: "8f55634d05f8bca1", 12: "8f55634d05f8bca1", 13: "8f55634d05f8bca1", 14: "8f55634d05f8bca1", 15: "8f55634d05f8bca1", 16: "8f55634d05f8bca1", 17: "8f55634d05f8bca1", 18: "8f55634d05f8bca1"} // prefix of the data's hash, by core version
	data, err := os.ReadFile("../../workflows/zoneinfo.zip")
	if err != nil {
		t.Fatal(err)
	}
	if got := record.Hash(data)[:16]; got != zones[run.CoreVersion] {
		t.Errorf("version %d of the core has the zones %s; raise it when they change, and note their hash here", run.CoreVersion, got)
	}
}
