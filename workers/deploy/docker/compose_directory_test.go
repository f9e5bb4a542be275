package docker

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// writeTree writes files by path. Content that starts with "->" makes a symlink.
func writeTree(t *testing.T, dir string, files map[string]string) {
	t.Helper()
	for name, text := range files {
		path := filepath.Join(dir, name)
		err := os.MkdirAll(filepath.Dir(path), 0o755)
		if target, isLink := strings.CutPrefix(text, "->"); err == nil && isLink {
			err = os.Symlink(target, path)
		} else if err == nil {
			err = os.WriteFile(path, []byte(text), 0o644)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

func readTree(t *testing.T, dir string) map[string]string {
	t.Helper()
	files := map[string]string{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || strings.HasPrefix(name, storeDir) {
			return err
		}
		if target, err := os.Readlink(filepath.Join(dir, name)); err == nil {
			files[name] = "->" + target
			return nil
		}
		text, err := os.ReadFile(filepath.Join(dir, name))
		files[name] = string(text)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

func TestStackDirectory_CheckOut(t *testing.T) {
	type files = map[string]string
	for name, c := range map[string]struct {
		first, local, second, want files
		keepEdits                  bool
		conflict                   string
	}{
		"keeps untracked files": {first: files{"a": "1", "old": "1", "data/.keep": ""}, local: files{".env": "x", "data/db": "x"}, second: files{"a": "2", "conf/new": "2"},
			want: files{"a": "2", "conf/new": "2", ".env": "x", "data/db": "x"}},
		"changes file types": {first: files{"a": "1", "b/c/d": "1", "link": "->b/c"}, second: files{"a/x": "1", "b": "->a", "link/d": "1"},
			want: files{"a/x": "1", "b": "->a", "link/d": "1"}},
		"adopts an identical file":          {local: files{"a": "2"}, second: files{"a": "2"}, want: files{"a": "2"}},
		"rejects an untracked file":         {local: files{"b": "mine"}, second: files{"a": "2", "b": "2"}, conflict: "changes to b;"},
		"rejects an edit":                   {first: files{"a": "1"}, local: files{"a": "mine"}, second: files{"a": "1", "b": "2"}, conflict: "changes to a;"},
		"rejects an edit of a deleted file": {first: files{"a": "1"}, local: files{"a": "mine"}, second: files{"b": "2"}, conflict: "changes to a;"},
		"rejects data in the way":           {local: files{"data/db": "mine"}, second: files{"data": "2"}, conflict: "changes to data/db;"},
		"rollback keeps an unrelated edit":  {first: files{"a": "1", "b": "1"}, local: files{"a": "mine"}, second: files{"a": "1", "b": "2"}, keepEdits: true, want: files{"a": "mine", "b": "2"}},
		"rollback rejects a related edit":   {first: files{"a": "1"}, local: files{"a": "mine"}, second: files{"a": "2"}, keepEdits: true, conflict: "changes to a;"},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			checkOut := func(commit string, tree files, keepEdits bool) error {
				d, err := openStackDirectory(dir, envScope{"i", "shop"})
				if err != nil {
					t.Fatal(err)
				}
				defer d.close()
				source := t.TempDir()
				writeTree(t, source, tree)
				stored, err := d.storeCommit(commit, source)
				if err != nil {
					t.Fatal(err)
				}
				return d.checkOut(commit, stored, keepEdits)
			}
			if err := checkOut("c1", c.first, false); err != nil {
				t.Fatal(err)
			}
			writeTree(t, dir, c.local)
			want, err := c.want, error(nil)
			if c.conflict != "" {
				want = readTree(t, dir)
			}
			if err = checkOut("c2", c.second, c.keepEdits); (err != nil) != (c.conflict != "") || err != nil && !strings.Contains(err.Error(), c.conflict) {
				t.Errorf("got error %v, want %q", err, c.conflict)
			}
			if diff := cmp.Diff(want, readTree(t, dir)); diff != "" {
				t.Error(diff)
			}
		})
	}
}

func TestStackDirectory_RejectsAnotherEnvironment(t *testing.T) {
	dir := t.TempDir()
	d, err := openStackDirectory(dir, envScope{"i", "staging"})
	if err != nil {
		t.Fatal(err)
	}
	d.close()
	if _, err := openStackDirectory(dir, envScope{"i", "production"}); err == nil || !strings.Contains(err.Error(), "belongs to environment staging") {
		t.Errorf("got error %v", err)
	}
}
