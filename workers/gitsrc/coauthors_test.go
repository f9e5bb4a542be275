package gitsrc

import (
	"slices"
	"strings"
	"testing"
)

var coAuthorMessages = map[string]string{
	"Pay\n\nCo-authored-by: Ana <Ana@acme.example>\n\nSee merge request acme/shop!1":                                              "ana@acme.example",
	"Squashed commit of the following:\n\ncommit 1a2b\nAuthor: Ana <ana@acme.example>\n\n    Co-authored-by: Cy <cy@x>\n":         "ana@acme.example cy@x",
	"Pay (#1)\r\n\r\n* one\r\n\r\n* co-authored-by : ana@acme.example\r\n\r\n---------\r\n> Co-authored-by: A <a@x>, B <b@x>\r\n": "ana@acme.example a@x b@x",
	"Pay\n\nCo-authored-by: A Long Name\n  <ana@acme.example>":                                                                    "ana@acme.example",
	"Pay\n\nCo-authored-by: Ana ana@acme.example":                                                                                 "ana@acme.example",
	"Pay\n\nCo-authored-by: Ana <ana@acme.example>\n    Signed-off-by: Li <li@x>":                                                 "ana@acme.example",
	"Mail the author: <li@x>\n\nAuthor: unknown\nReviewed-by: Li <li@x>":                                                          "",
}

func TestCoAuthors(t *testing.T) {
	for message, want := range coAuthorMessages {
		if got := strings.Join(coAuthors(message), " "); got != want {
			t.Errorf("%q: got %q, want %q", message, got, want)
		}
	}
}

func FuzzCoAuthors(f *testing.F) {
	for message := range coAuthorMessages {
		f.Add(message)
	}
	f.Fuzz(func(t *testing.T, before string) {
		if got := coAuthors(before + "\nCo-authored-by: Zoe <zoe@acme.example>"); !slices.Contains(got, "zoe@acme.example") || slices.Contains(got, "") {
			t.Errorf("got %q", got)
		}
	})
}
