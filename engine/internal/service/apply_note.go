package service

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"
)

// ApplyNote is the audit log's entry for a change of definitions.
type ApplyNote struct {
	Source string `json:"source,omitempty"`
	Commit string `json:"commit,omitempty"`
	Author string `json:"author,omitempty"`
	// Changed and Removed describe the documents for display and for older versions of
	// Penstock: "Workflow/release sha256:…", and finally "and 12 more".
	Changed   []string        `json:"changed,omitempty"`
	Removed   []string        `json:"removed,omitempty"`
	Weaker    []string        `json:"weaker,omitempty"`    // descriptions of the controls that the change weakened
	Catalog   string          `json:"catalog,omitempty"`   // digest of the active catalog after the change
	Documents []NotedDocument `json:"documents,omitempty"` // the changed documents, then the removed ones
	Omitted   int             `json:"omitted,omitempty"`   // number of documents that did not fit in the note
}

// NotedDocument is a document that a change of definitions created, changed or
// removed.
type NotedDocument struct {
	Kind    string `json:"kind"`
	Name    string `json:"name"`
	Digest  string `json:"digest"`
	Removed bool   `json:"removed,omitempty"`
}

// Path returns the document's KIND/NAME.
func (d NotedDocument) Path() string { return d.Kind + "/" + d.Name }

// documentEncodingBytes is an upper bound on the JSON syntax that one document adds
// to a stored note.
const documentEncodingBytes = 80

// addDocuments adds as many documents to the note as fit in maxEventListBytes, and
// returns the value of Changed or Removed for them.
func (n *ApplyNote) addDocuments(documents []NotedDocument) (lines []string) {
	size := 0
	for i, line := range describeDocuments(documents) {
		if size += 2*len(line) + documentEncodingBytes; size > maxEventListBytes {
			n.Omitted += len(documents) - i
			return append(lines, fmt.Sprintf("and %d more", len(documents)-i))
		}
		lines, n.Documents = append(lines, line), append(n.Documents, documents[i])
	}
	return lines
}

// describeDocuments returns "KIND/NAME DIGEST" for each document.
func describeDocuments(documents []NotedDocument) (lines []string) {
	for _, d := range documents {
		lines = append(lines, d.Path()+" "+d.Digest)
	}
	return lines
}

// DecodeApplyNote decodes the What of an audit note for a change of definitions.
// Old notes have only Changed and Removed, from which it derives Documents and
// Omitted.
func DecodeApplyNote(what string) (n ApplyNote, ok bool) {
	if json.Unmarshal([]byte(what), &n) != nil {
		return n, false
	}
	if len(n.Documents) > 0 || n.Omitted > 0 {
		return n, true
	}
	for i, line := range slices.Concat(n.Changed, n.Removed) {
		var more int
		if path, hex, found := strings.Cut(line, " sha256:"); found {
			kind, name, _ := strings.Cut(path, "/")
			n.Documents = append(n.Documents, NotedDocument{Kind: kind, Name: name, Digest: "sha256:" + hex, Removed: i >= len(n.Changed)})
		} else if _, err := fmt.Sscanf(line, "and %d more", &more); err == nil {
			n.Omitted += more
		}
	}
	return n, true
}
