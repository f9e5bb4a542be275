package env_test

import (
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/workflows/parse"
)

// TestMain installs a system time zone database in which Helsinki is at UTC. The
// tests of schedules and windows then pass only if the code uses the zones embedded
// in the binary.
func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "zones")
	if err == nil {
		err = os.Mkdir(filepath.Join(dir, "Europe"), 0o700)
	}
	if err == nil { // a minimal zone file without transitions
		data := append([]byte("TZif"), make([]byte, 40)...)
		data[39], data[43] = 1, 4
		data = append(append(data, make([]byte, 6)...), "UTC\x00"...)
		err = os.WriteFile(filepath.Join(dir, "Europe", "Helsinki"), data, 0o600)
	}
	if err == nil {
		err = os.Setenv("ZONEINFO", dir)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	code := m.Run()
	_ = os.RemoveAll(dir)
	os.Exit(code)
}

func TestExpressions_UseEmbeddedTimeZones(t *testing.T) {
	at := mustParseTime(t, "2026-07-01T12:34:00Z")
	if loc, err := time.LoadLocation("Europe/Helsinki"); err != nil || at.In(loc).Hour() != 12 {
		t.Fatalf("the machine's zones are not replaced: %v %v", at.In(loc), err)
	}
	for _, when := range []string{
		`now.getHours("Europe/Helsinki") == 15`, `now.getHours("+01:30") == 14`, `now.getHours() == 12`, `now.getMinutes("Asia/Kolkata") == 4`,
		`now.getDayOfWeek("Pacific/Kiritimati") == 4 && now.getDate("Pacific/Kiritimati") == 2 && now.getDayOfMonth("Pacific/Kiritimati") == 1`,
	} {
		set, problems := parse.Files([]parse.File{{Name: "w.yaml", Content: fmt.Appendf(nil, `apiVersion: penstock/v1
kind: Workflow
metadata: {name: w}
spec:
  triggers: [{event: org.example.go, when: '%s'}]
  initial: done
  states: {done: {final: succeeded}}
`, when)}})
		if len(problems) > 0 {
			t.Fatal(problems)
		}
		if ok, err := set.Catalog().Workflows["w"].Spec.Triggers[0].When.Bool(t.Context(), map[string]any{"now": at}); !ok || err != nil {
			t.Errorf("%s: %v %v", when, ok, err)
		}
	}
}
