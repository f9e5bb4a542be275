//go:build unix

package command_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestServed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		commands []string
		broken   string // the number of the call that fails
		late     string // if set, the call fails after it has taken effect
		want     any
	}{
		"apply is reversed":          {[]string{"apply", "status"}, "0", "yes", true},
		"apply without status":       {[]string{"apply"}, "0", "", true},
		"status shows no change":     {[]string{"apply", "status"}, "0", "", nil},
		"apply fails before a shift": {[]string{"apply", "shift"}, "0", "yes", nil},
		"shift is reversed":          {[]string{"apply", "shift", "status"}, "1", "yes", true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, c.commands...)
			s.mustDo(deployInputs(v1))
			os.Remove(filepath.Join(s.dir, "calls"))
			s.set("BROKEN", c.broken)
			s.set("LATE", c.late)
			job := s.job(deployInputs(v2))
			for range 2 { // the second result comes from the saved attempt
				if r := s.do(t.Context(), job); !undone(r) || r.Facts[events.FactServed] != c.want {
					t.Errorf("%s %v %+v", r.Outcome, r.Facts, r.Error)
				}
				s.restart()
			}
		})
	}
}
