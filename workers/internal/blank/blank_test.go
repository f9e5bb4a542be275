package blank

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"strings"
	"testing"
)

const pem = "-----BEGIN KEY-----\nMIIEvQIBADANBgkqhkiG9w0BAQEFAASC\nBKcwggSjAgEAAoIBAQC7VJTUt9Us8cKj\n-----END KEY-----\n"

// wrapped breaks s into lines, as base64 tools and terminals do.
func wrapped(s, end string) string {
	var b strings.Builder
	for i, r := range s {
		if i > 0 && i%7 == 0 {
			b.WriteString(end)
		}
		b.WriteRune(r)
	}
	return b.String()
}

func TestBlanked(t *testing.T) {
	const secret = `hunter2/"ä&x+=`
	quoted, _ := json.Marshal(secret)
	b := New(map[string]string{"m": secret, "k": pem})
	for name, c := range map[string][2]string{
		"as it is":            {"a " + secret + " b", "a *** b"},
		"nothing":             {"hunter2 and others", "hunter2 and others"},
		"twice, side by side": {secret + secret, "***"},
		"begun and done":      {"hunter2/hunter2/" + secret[8:], "hunter2/***"},
		"over lines":          {"x" + wrapped(secret, "\r\n") + "y", "x***y"},
		"a key":               {"got:\n" + pem + "end", "got:\n***\nend"},
		"a line of a key":     {"12:00 | MIIEvQIBADANBgkqhkiG9w0BAQEFAASC |", "12:00 | *** |"},
		"in JSON":             {`{"a":` + string(quoted) + `}`, `{"a":"***"}`},
		"in a query":          {"https://h/?t=" + url.QueryEscape(secret) + "&u=1", "https://h/?t=***&u=1"},
		"in a path":           {"https://h/" + url.PathEscape(secret) + "/u", "https://h/***/u"},
		"as a password":       {(&url.URL{Scheme: "https", User: url.UserPassword("bob", secret), Host: "h"}).String(), "https://bob:***@h"},
	} {
		if got := b.Text(c[0]); got != c[1] {
			t.Errorf("%s: %q gives %q, want %q", name, c[0], got, c[1])
		}
	}
	for before := range 4 {
		code := base64.StdEncoding.EncodeToString([]byte("user:"[:before] + secret + " and more"))
		for _, text := range []string{code, wrapped(code, "\n")} {
			if got := b.Text(text); !strings.Contains(got, Mark) || len(strings.ReplaceAll(got, "\n", "")) > 24 {
				t.Errorf("base64 with %d bytes before it gives %q", before, got)
			}
		}
	}
	if got := fmt.Sprint(b.Values(map[string]any{"a": []any{"x" + secret, 3.0}, secret: map[string]any{"b": true}})); got != "map[***:map[b:true] a:[x*** 3]]" {
		t.Error(got)
	}
	if got := fmt.Sprint(b.Values(map[string]any{"failures": []string{"login " + secret, "b"}, "n": []int{1}})); got != "map[failures:[login *** b] n:[1]]" {
		t.Error(got)
	}
	number := New(map[string]string{"m": "12345678"})
	if got := number.Values(map[string]any{"pin": 12345678.0, "n": 7.0}); got["pin"] != Mark || got["n"] != 7.0 {
		t.Error(got)
	}
}

// The output does not depend on how the input is split, and never contains the
// secret.
func TestBlankedInPieces(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	for range 3000 {
		word := func(n int) string {
			var b strings.Builder
			for range n {
				b.WriteByte("ab\n"[r.IntN(3)])
			}
			return b.String()
		}
		secret := strings.ReplaceAll(word(6+r.IntN(4)), "\n", "b")
		b := New(map[string]string{"m": secret})
		text := word(r.IntN(20)) + secret + word(r.IntN(20))
		whole := b.Text(text)
		in, pieces := b.Stream(), ""
		for rest := text; rest != ""; {
			n := 1 + r.IntN(len(rest))
			pieces += string(in.Add([]byte(rest[:n])))
			rest = rest[n:]
		}
		if pieces += string(in.Rest(nil)); pieces != whole || strings.Contains(whole, secret) || !strings.Contains(whole, Mark) {
			t.Fatalf("%q with the secret %q gives %q, in pieces %q", text, secret, whole, pieces)
		}
	}
}
