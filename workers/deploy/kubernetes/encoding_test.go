package kubernetes

import (
	"strings"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func TestDecodeObjects_Encodings(t *testing.T) {
	const text = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\n---\napiVersion: v1\nkind: ConfigMap\nmetadata: {name: b}\n"
	utf16 := func(bom unicode.BOMPolicy) string {
		encoded, err := unicode.UTF16(unicode.LittleEndian, bom).NewEncoder().String(text)
		if err != nil {
			t.Fatal(err)
		}
		return encoded
	}
	for name, variant := range map[string]string{"BOM": "\ufeff" + text, "CRLF": strings.ReplaceAll(text, "\n", "\r\n"), "UTF-16": utf16(unicode.UseBOM)} {
		if objects, err := decodeObjects([]byte(variant)); err != nil || len(objects) != 2 {
			t.Errorf("%s: got %d objects: %v", name, len(objects), err)
		}
	}
	if _, err := decodeObjects([]byte(utf16(unicode.IgnoreBOM))); err == nil || !strings.Contains(err.Error(), "UTF-8") {
		t.Errorf("UTF-16 without a byte order mark: %v", err)
	}
}
