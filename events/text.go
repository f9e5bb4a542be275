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

// Text gives a text that a person or program saved as UTF-8 without a
// byte-order mark. UTF-16 is read where such a mark says so, as Windows
// PowerShell and spreadsheets write it. Any other encoding is an error: what its
// letters mean could only be guessed.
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

// DecodeJSON reads JSON that comes from outside: a file, a request, what a
// program printed. It is json.Unmarshal for any Text, and keeps the digits of
// whole numbers: where v has a place for any value, one that a float64 cannot
// hold for certain is an int64.
func DecodeJSON(p []byte, v any) error {
	p, err := Text(p)
	if err != nil {
		return err
	}
	if !longNumber(p) { // nearly always: nothing can lose digits
		return withLine(p, json.Unmarshal(p, v))
	}
	d := json.NewDecoder(bytes.NewReader(p))
	d.UseNumber()
	if err := d.Decode(v); err != nil {
		return withLine(p, err)
	}
	if rest := bytes.TrimSpace(p[d.InputOffset():]); len(rest) > 0 {
		return fmt.Errorf("unexpected text after the JSON value: %.20q", rest)
	}
	numbers(reflect.ValueOf(v))
	return nil
}

// withLine adds to a syntax error the line in which it is.
func withLine(p []byte, err error) error {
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

// longNumber reports whether there are so many digits in a row that a float64
// may not hold them.
func longNumber(p []byte) bool {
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

// exact is the largest whole number up to which a float64 holds each one.
const exact = 1 << 53

func number(n json.Number) any {
	whole, rest, _ := strings.Cut(n.String(), ".") // 17.0 is 17
	if i, err := strconv.ParseInt(whole, 10, 64); err == nil && strings.Trim(rest, "0") == "" && (i > exact || i < -exact) {
		return i
	}
	f, _ := n.Float64() // its form was checked; what is too large is infinite
	return f
}

var numberType = reflect.TypeFor[json.Number]()

// numbers replaces each json.Number that stands in place of any value.
func numbers(v reflect.Value) {
	switch v.Kind() {
	case reflect.Pointer:
		if !v.IsNil() {
			numbers(v.Elem())
		}
	case reflect.Interface:
		if v.IsNil() {
			return
		}
		if n, ok := v.Interface().(json.Number); ok && v.CanSet() {
			v.Set(reflect.ValueOf(number(n)))
			return
		}
		numbers(v.Elem())
	case reflect.Struct:
		for i := range v.NumField() {
			if v.Type().Field(i).IsExported() {
				numbers(v.Field(i))
			}
		}
	case reflect.Slice, reflect.Array:
		if holdsAny(v.Type().Elem()) {
			for i := range v.Len() {
				numbers(v.Index(i))
			}
		}
	case reflect.Map:
		if !holdsAny(v.Type().Elem()) {
			return
		}
		for _, key := range v.MapKeys() {
			if n, ok := v.MapIndex(key).Interface().(json.Number); ok && v.Type().Elem() != numberType {
				v.SetMapIndex(key, reflect.ValueOf(number(n)))
			} else {
				numbers(v.MapIndex(key))
			}
		}
	}
}

// holdsAny reports whether values of a type may have numbers to look at.
func holdsAny(t reflect.Type) bool {
	switch t.Kind() {
	case reflect.Interface, reflect.Struct, reflect.Pointer, reflect.Map:
		return true
	case reflect.Slice, reflect.Array:
		return holdsAny(t.Elem())
	}
	return false
}

// escapes are the sequences with which programs ask a terminal for colours,
// titles and places of the cursor.
var escapes = regexp.MustCompile("\x1b(?:\\[[0-?]*[ -/]*[@-~]|\\][^\x07\x1b]*(?:\x07|\x1b\\\\)|[@-Z\\\\^_])")

// Plain is what a program printed, without colours and what else only a
// terminal understands.
func Plain(text string) string { return escapes.ReplaceAllString(text, "") }
