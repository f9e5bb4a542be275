package service

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"
)

func TestDecodeApplyNote_OldAndNewNotesAgree(t *testing.T) {
	var changed []NotedDocument
	for i := range 5000 {
		changed = append(changed, NotedDocument{Kind: "Workflow", Name: fmt.Sprint("w", i), Digest: "sha256:" + strings.Repeat("a", 64)})
	}
	var written ApplyNote
	written.Changed = written.addDocuments(changed)
	written.Removed = written.addDocuments([]NotedDocument{{Kind: "Environment", Name: "test", Digest: "sha256:bb", Removed: true}})
	if written.Omitted == 0 || written.Omitted+len(written.Documents) != len(changed)+1 {
		t.Fatalf("the note has %d documents and omits %d", len(written.Documents), written.Omitted)
	}
	for name, note := range map[string]ApplyNote{"new": written, "old": {Changed: written.Changed, Removed: written.Removed}} {
		text, _ := json.Marshal(note)
		got, ok := DecodeApplyNote(string(text))
		if !ok || !slices.Equal(got.Documents, written.Documents) || got.Omitted != written.Omitted {
			t.Errorf("%s: got %d documents and %d omitted, want %d and %d", name, len(got.Documents), got.Omitted, len(written.Documents), written.Omitted)
		}
	}
}
