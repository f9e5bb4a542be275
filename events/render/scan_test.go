package render

import (
	"slices"
	"testing"
)

func TestUncheckedScans(t *testing.T) {
	type values = map[string]any
	checked, secrets := values{"critical": 0, "checked": true}, values{"critical": 0, "checked": false}
	missing := values{"critical": 0, "checked": false, "unchecked": "no database"}
	for name, c := range map[string]struct {
		outputs values
		want    []string
	}{
		"another kind":            {values{"alerts": values{"critical": 3}}, nil},
		"branches like outputs":   {values{"verify": values{"critical": checked, "checked": checked}}, nil},
		"secrets only":            {values{"leaks": secrets}, []string{"Vulnerabilities were not checked in leaks: the scan ran no vulnerability scanner"}},
		"secrets and a full scan": {values{"leaks": secrets, "scan": checked}, nil},
		"one of several services": {values{"each": values{"api": checked, "web": missing, "jobs": missing}}, []string{"Vulnerabilities were not checked in each.jobs and each.web: no database"}},
	} {
		if got := UncheckedScans(c.outputs); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
