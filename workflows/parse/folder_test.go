package parse_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/workflows/parse"
)

func writeFile(t *testing.T, dir, name, content string) string {
	t.Helper()
	at := filepath.Join(dir, name)
	if err := os.MkdirAll(filepath.Dir(at), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(at, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return at
}

// formatFiles lists files as NAME=CONTENT, with names relative to dir.
func formatFiles(dir string, files []parse.File) string {
	var out []string
	for _, f := range files {
		out = append(out, strings.TrimPrefix(f.Name, filepath.ToSlash(dir)+"/")+"="+string(f.Content))
	}
	return strings.Join(out, " ")
}

func TestFolder_ToleratesStrayFiles(t *testing.T) {
	dir := t.TempDir()
	for name, content := range map[string]string{"release.yaml": "1", "RELEASE.YAML": "2", "sub/a b.Yml": "3", "._release.yaml": "\x00", ".git/x.yaml": "4",
		"..data/k8s.yaml": "5", "notes.txt": "6", "release.yaml~": "7"} {
		writeFile(t, dir, name, content)
	}
	for link, to := range map[string]string{".#release.yaml": "ana@host.4711:1", "gone.yaml": "nowhere", "k8s.yaml": "..data/k8s.yaml"} {
		if err := os.Symlink(to, filepath.Join(dir, link)); err != nil {
			t.Skip("needs symbolic links")
		}
	}
	files, problems, err := parse.NewFolder(dir).Read()
	if got := formatFiles(dir, files); err != nil || got != "RELEASE.YAML=2 k8s.yaml=5 release.yaml=1 sub/a b.Yml=3" {
		t.Errorf("%s, %v", got, err)
	}
	if len(problems) != 1 || !strings.HasSuffix(problems[0].Pos.File, "gone.yaml") || !strings.Contains(problems[0].Message, "broken symbolic link to nowhere") {
		t.Errorf("%v", problems)
	}
	if _, err := parse.Dir(dir); err == nil || !strings.Contains(err.Error(), "gone.yaml") {
		t.Errorf("Dir does not say that something is missing: %v", err)
	}
}

func TestFolder_RereadsChangedFiles(t *testing.T) {
	dir := t.TempDir()
	at, long := writeFile(t, dir, "a.yaml", "1"), time.Now().Add(-time.Hour)
	if err := os.Chtimes(at, long, long); err != nil {
		t.Fatal(err)
	}
	folder := parse.NewFolder(dir)
	read := func() parse.File {
		files, _, err := folder.Read()
		if err != nil || len(files) != 1 {
			t.Fatalf("%v, %v", files, err)
		}
		return files[0]
	}
	if one, two := read(), read(); &one.Content[0] != &two.Content[0] {
		t.Error("an old file that has not changed was read again")
	}
	writeFile(t, dir, "a.yaml", "2")
	if got := read(); string(got.Content) != "2" {
		t.Errorf("written in place: %q", got.Content)
	}
	other := writeFile(t, t.TempDir(), "a.yaml", "3") // a replacement file with the same size and modification time, as some programs produce
	if err := os.Chtimes(at, long, long); err != nil {
		t.Fatal(err)
	}
	read()
	if err := os.Chtimes(other, long, long); err != nil {
		t.Fatal(err)
	}
	if err := os.Rename(other, at); err != nil {
		t.Fatal(err)
	}
	if got := read(); string(got.Content) != "3" {
		t.Errorf("put in its place with the same time and size: %q", got.Content)
	}
}
