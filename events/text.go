package events

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Text converts externally supplied text to UTF-8 without a byte order mark. It
// decodes UTF-16 if a byte order mark indicates it, as in files from Windows
// PowerShell and spreadsheets. Any other encoding is an error, because it could only
// be guessed.
func Text(p []byte) ([]byte, error) {
	switch {
	case bytes.HasPrefix(p, []byte("\xff\xfe")):
		return fromUTF16(p[2:], binary.LittleEndian)
	case bytes.HasPrefix(p, []byte("\xfe\xff")):
		return fromUTF16(p[2:], binary.BigEndian)
	}
	p = bytes.TrimPrefix(p, []byte("\xef\xbb\xbf"))
	if utf8.Valid(p) {
		return p, nil
	}
	at := 0
	for r, size := utf8.DecodeRune(p); r != utf8.RuneError || size > 1; r, size = utf8.DecodeRune(p[at:]) {
		at += size
	}
	return nil, fmt.Errorf("not valid UTF-8: line %d contains the byte 0x%02X; save it as UTF-8", 1+bytes.Count(p[:at], []byte("\n")), p[at])
}

func fromUTF16(p []byte, order binary.ByteOrder) ([]byte, error) {
	if len(p)%2 != 0 {
		return nil, errors.New("truncated UTF-16: the text ends in the middle of a character; save it as UTF-8")
	}
	units := make([]uint16, len(p)/2)
	for i := range units {
		units[i] = order.Uint16(p[2*i:])
	}
	return []byte(string(utf16.Decode(units))), nil
}

// DecodeJSON decodes external JSON, such as a file, a request or program output. It
// is like json.Unmarshal, but accepts every encoding that Text does and preserves
// large integers: in an interface value, an integer that a float64 might not hold
// exactly becomes an int64.
func DecodeJSON(p []byte, v any) error {
	p, err := Text(p)
	if err != nil {
		return err
	}
	if !hasLongNumber(p) { // the common case: no number can lose precision
		return withLineNumber(p, json.Unmarshal(p, v))
	}
	d := json.NewDecoder(bytes.NewReader(p))
	d.UseNumber()
	if err := d.Decode(v); err != nil {
		return withLineNumber(p, err)
	}
	if rest := bytes.TrimSpace(p[d.InputOffset():]); len(rest) > 0 {
		return fmt.Errorf("unexpected text after the JSON value: %.20q", rest)
	}
	convertNumbers(reflect.ValueOf(v))
	return nil
}

// withLineNumber adds the line number to a syntax error.
func withLineNumber(p []byte, err error) error {
	syntax, ok := errors.AsType[*json.SyntaxError](err)
	if !ok {
		return err
	}
	if len(bytes.TrimSpace(p)) == 0 {
		return errors.New("the input is empty")
	}
	if line := 1 + bytes.Count(p[:min(int(syntax.Offset), len(p))], []byte("\n")); line > 1 {
		return fmt.Errorf("line %d: %w", line, err)
	}
	return err
}

// hasLongNumber reports whether p has a run of digits that a float64 might not hold
// exactly.
func hasLongNumber(p []byte) bool {
	digits := 0
	for _, c := range p {
		if c < '0' || c > '9' {
			digits = 0
		} else if digits++; digits > 15 {
			return true
		}
	}
	return false
}

// maxExactInteger is the limit up to which a float64 can represent every integer.
const maxExactInteger = 1 << 53

func convertNumber(n json.Number) any {
	whole, rest, _ := strings.Cut(n.String(), ".") // treat a number such as 17.0 as an integer
	if i, err := strconv.ParseInt(whole, 10, 64); err == nil && strings.Trim(rest, "0") == "" && (i > maxExactInteger || i < -maxExactInteger) {
		return i
	}
	f, _ := n.Float64() // the syntax is valid, and overflow gives infinity
	return f
}

var numberType = reflect.TypeFor[json.Number]()

// convertNumbers replaces each json.Number that is stored in an interface value.
func convertNumbers(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			convertNumbers(v.Elem())
		}
	case reflect.Interface:
		if v.IsNil() {
			return
		}
		if n, ok := v.Interface().(json.Number); ok && v.CanSet() {
			v.Set(reflect.ValueOf(convertNumber(n)))
			return
		}
		convertNumbers(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				convertNumbers(v.Field(i))
			}
		}
	case reflect.Slice, reflect.Array:
		if mayContainInterface(v.Type().Elem()) {
			for i := range v.Len() {
				convertNumbers(v.Index(i))
			}
		}
	case reflect.Map:
		if !mayContainInterface(v.Type().Elem()) {
			return
		}
		for _, key := range v.MapKeys() {
			if n, ok := v.MapIndex(key).Interface().(json.Number); ok && v.Type().Elem() != numberType {
				v.SetMapIndex(key, reflect.ValueOf(convertNumber(n)))
			} else {
				convertNumbers(v.MapIndex(key))
			}
		}
	}
}

// mayContainInterface reports whether values of a type can contain interface values.
func mayContainInterface(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Interface, reflect.Struct, reflect.Pointer, reflect.Map:
		return true
	case reflect.Slice, reflect.Array:
		return mayContainInterface(t.Elem())
	}
	return false
}

// ansiEscapePattern matches terminal escape sequences for colors, titles and cursor
// movement.
var ansiEscapePattern = regexp.MustCompile("\x1b(?:\\[[0-?]*[ -/]*[@-~]|\\][^\x07\x1b]*(?:\x07|\x1b\\\\)|[@-Z\\\\^_])")

// Plain removes colors and other terminal escape sequences from program output.
func Plain(text string) string { return ansiEscapePattern.ReplaceAllString(text, "") }
