package engine

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"
)

// An engine whose host still has an old copy of the definitions directory must not
// apply that copy.
func TestSources_StaleDirectoryCopyIsNotApplied(t *testing.T) {
	t.Parallel()
	external, dir := startExternalNATS(t), t.TempDir()
	save := func(expires string, at time.Time) {
		t.Helper()
		file := filepath.Join(dir, "asking.yaml")
		if err := os.WriteFile(file, []byte(strings.Replace(approvalWorkflowYAML, "expires: 1h", "expires: "+expires, 1)), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{file, dir} {
			if err := os.Chtimes(name, at, at); err != nil {
				t.Fatal(err)
			}
		}
	}
	watch := func(e *Engine) { e.o.Workflows = []string{dir} }
	inForce := func(m *testEngine) string {
		if w := m.defs.Current().Workflows["asking"]; w != nil {
			return w.Spec.States["ask"].Approval.Expires.String()
		}
		return "nothing"
	}
	save("2h", time.Now())
	a := startEngineAndWait(t, external, "a", watch)
	eventually(t, "the folder's definitions are active", func() bool { return inForce(a) == "2h" })
	a.stop()
	if err := <-a.runErr; err != nil {
		t.Fatal(err)
	}
	save("1h", time.Now().Add(-24*time.Hour))
	b := startEngineAndWait(t, external, "b", watch) // the engine becomes ready only after it has read the directory
	if got := inForce(b); got != "2h" {
		t.Errorf("the old copy is in force: %s", got)
	}
	save("3h", time.Now())
	eventually(t, "a change there counts", func() bool { return inForce(b) == "3h" })
}

// If a definitions directory exists on only one engine, that engine watches the
// directory and reports when it becomes unreadable.
func TestSources_EachEngineWatchesItsOwnDirectory(t *testing.T) {
	t.Parallel()
	external := startExternalNATS(t)
	var members []*testEngine
	var dirs []string
	save := func(i int, expires string) {
		t.Helper()
		text := strings.NewReplacer("name: asking", "name: "+members[i].o.Instance, "expires: 1h", "expires: "+expires).Replace(approvalWorkflowYAML)
		if err := os.WriteFile(filepath.Join(dirs[i], "asking.yaml"), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for _, name := range []string{"a", "b"} {
		dir := filepath.Join(t.TempDir(), name)
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		dirs = append(dirs, dir)
		members = append(members, startEngineAndWait(t, external, name, func(e *Engine) { e.o.Workflows = []string{dir} }))
	}
	awaitPartitionsShared(t, members...)
	for _, expires := range []string{"2h", "3h"} {
		for i, m := range members {
			save(i, expires)
			eventually(t, "what is saved for "+m.o.Instance+" counts", func() bool {
				w := members[0].defs.Current().Workflows[m.o.Instance]
				return w != nil && w.Spec.States["ask"].Approval.Expires.String() == expires
			})
		}
	}
	for i, m := range members {
		if why := m.degradations()["definitions"]; why != "" {
			t.Errorf("%s: %s", m.o.Instance, why)
		}
		if err := os.Rename(dirs[i], dirs[i]+" gone"); err != nil {
			t.Fatal(err)
		}
		eventually(t, m.o.Instance+" says that its folder is gone", func() bool { return strings.Contains(m.degradations()["definitions"], dirs[i]) })
	}
}
