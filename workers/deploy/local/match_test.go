package local

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestMatchCountsRecentOutput(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var p outputSet
		open := func(name, artifact string) *output {
			o, err := openOutput(filepath.Join(t.TempDir(), name))
			if err != nil {
				t.Fatal(err)
			}
			o.artifact = artifact
			p.add(o)
			return o
		}
		wants := func(fresh, others float64) {
			t.Helper()
			got := p.match("new", "", regexp.MustCompile("panic"), "", time.Minute)
			for what, c := range map[string]struct {
				got  *float64
				want float64
			}{"new": {got.New, fresh}, "old": {got.Old, others}} {
				if have := c.got != nil; have != (c.want >= 0) || have && (*c.got < c.want*0.99 || *c.got > c.want*1.01) {
					t.Errorf("%s: got %v, want %v", what, c.got, c.want)
				}
			}
		}
		const none = -1
		wants(none, none)
		crashed, old := open("1", "new"), open("2", "old")
		crashed.Write([]byte("panic: it was long ago\n"))
		time.Sleep(2 * time.Minute)
		wants(0, 0)
		crashed.Write([]byte("panic: 1\npanic: 2\n"))
		old.Write([]byte("panic: 3\n"))
		wants(2, 1)
		crashed.Close() // and is restarted
		again := open("3", "new")
		again.Write([]byte("panic: 4\n"))
		wants(3, 1)

		line := "panic " + strings.Repeat(".", 1017) + "\n" // more than the files keep
		for range 5 << 10 {
			old.Write([]byte(line))
		}
		wants(3, 5<<10)
		time.Sleep(2 * time.Minute)
		wants(0, 0)
		again.Close()
		time.Sleep(2 * time.Minute)
		wants(none, 0)
		old.Close()
	})
}
