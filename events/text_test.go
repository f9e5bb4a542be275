package events_test

import (
	"encoding/json"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
)

// encodeUTF16 encodes text as UTF-16 with a byte order mark.
func encodeUTF16(text string, littleEndian bool) []byte {
	var p []byte
	for _, u := range append([]uint16{0xFEFF}, utf16.Encode([]rune(text))...) {
		if littleEndian {
			p = append(p, byte(u), byte(u>>8))
		} else {
			p = append(p, byte(u>>8), byte(u))
		}
	}
	return p
}

func TestText_DecodesEncodings(t *testing.T) {
	const text = "{\"name\": \"Jürgen 🚀\"}\r\n"
	for name, p := range map[string][]byte{
		"UTF-8": []byte(text), "with a mark": []byte("\ufeff" + text), "PowerShell": encodeUTF16(text, true), "big-endian": encodeUTF16(text, false),
	} {
		if got, err := events.Text(p); err != nil || string(got) != text {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	for name, p := range map[string]string{"Windows-1252": "{\n\"name\": \"J\xfcrgen\"}", "incomplete character": "\xff\xfea"} {
		if _, err := events.Text([]byte(p)); err == nil || !strings.Contains(err.Error(), "save it as UTF-8") {
			t.Errorf("%s: %v", name, err)
		}
	}
	if _, err := events.Text([]byte("{\n\"name\": \"J\xfcrgen\"}")); !strings.Contains(err.Error(), "line 2 contains the byte 0xFC") {
		t.Error(err)
	}
}

func TestDecodeJSON_PreservesLargeIntegers(t *testing.T) {
	type request struct {
		Name   string         `json:"name"`
		Inputs map[string]any `json:"inputs"`
		List   []any          `json:"list"`
		Any    any            `json:"any"`
		At     int64          `json:"at"`
	}
	const text = `{"name":"x","inputs":{"to":20261218153012345,"n":3,"deep":{"to":[-20261218153012345]}},"list":[9007199254740993,0.5,9007199254740993.0,900719925474099.25],"any":9007199254740993,"at":20261218153012345}`
	var r request
	if err := events.DecodeJSON([]byte(text), &r); err != nil {
		t.Fatal(err)
	}
	const to = int64(20261218153012345)
	want := request{"x", map[string]any{"to": to, "n": 3.0, "deep": map[string]any{"to": []any{-to}}}, []any{int64(9007199254740993), 0.5, int64(9007199254740993), 900719925474099.25}, int64(9007199254740993), to}
	if d := cmp.Diff(want, r); d != "" {
		t.Error(d)
	}
	if back, err := json.Marshal(r); err != nil || !strings.Contains(string(back), `"to":20261218153012345`) {
		t.Errorf("%s, %v", back, err)
	}
	for _, bad := range []string{`{"inputs": 20261218153012345} x`, `{"inputs": {`, `{"a": 1} {"b": 12345678901234567}`} {
		if err := events.DecodeJSON([]byte(bad), &r); err == nil {
			t.Errorf("%s is read", bad)
		}
	}
}

func TestDecodeJSON_SyntaxErrorHasLineNumber(t *testing.T) {
	for text, want := range map[string]string{
		"{\n  \"a\": 1,\n}":                 "line 3: invalid character '}'",
		"{\n  \"a\": 12345678901234567,\n}": "line 3: invalid character '}'",
		"{]":                                "invalid character ']'",
		" \n\n":                             "the input is empty",
	} {
		var v any
		if err := events.DecodeJSON([]byte(text), &v); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("%q: got %v, want %s", text, err, want)
		}
	}
}
