package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

func TestWrite_KeepsTheOldFileOnFailure(t *testing.T) {
	dir := t.TempDir()
	path := filepath.Join(dir, "state.json")
	if err := WriteFile(path, []byte("old"), 0o640); err != nil {
		t.Fatal(err)
	}
	errDisk := errors.New("disk full")
	err := Write(path, 0o600, func(f *os.File) error {
		_, err := f.WriteString("partial")
		return errors.Join(err, errDisk)
	})
	if !errors.Is(err, errDisk) {
		t.Errorf("Write returned %v, want %v", err, errDisk)
	}
	if got, err := os.ReadFile(path); err != nil || string(got) != "old" {
		t.Errorf("the file contains %q (%v), want the old contents", got, err)
	}
	if info, err := os.Stat(path); err != nil || runtime.GOOS != "windows" && info.Mode().Perm() != 0o640 {
		t.Errorf("Stat = %v, %v, want mode 0640", info, err)
	}
	if entries, err := os.ReadDir(dir); err != nil || len(entries) != 1 {
		t.Errorf("the directory has %v (%v), want no temporary file", entries, err)
	}
}
