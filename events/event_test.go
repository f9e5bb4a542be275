package events

import (
	"encoding/json"
	"strings"
	"testing"
	"time"
)

func TestEvent_StructuredJSONRoundTrip(t *testing.T) {
	for _, e := range []Event{
		{ID: "1", Source: "/a", Type: "t"},
		{ID: "ü\n\"", Source: "https://x/y?z", Type: "t", Subject: "s", Time: time.Date(2026, 11, 23, 1, 2, 3, 4000, time.UTC),
			DataContentType: "application/json", Data: []byte(`{"a":[1,2.5,"x"]}`), Extensions: map[string]string{"traceparent": "00-a-b-01"}},
		{ID: "2", Source: "/a", Type: "t", DataContentType: "text/plain", Data: []byte("hello\x00")},
		{ID: "3", Source: "/a", Type: "t", DataContentType: "application/x", Data: []byte{0xff, 0}},
	} {
		p, err := json.Marshal(e)
		if err != nil {
			t.Fatal(err)
		}
		got, err := Parse(nil, p)
		if err != nil {
			t.Fatalf("%s: %v", p, err)
		}
		again, err := json.Marshal(got)
		if err != nil || string(again) != string(p) {
			t.Errorf("%s became %s (%v)", p, again, err)
		}
	}
}

func TestParse_BinaryMode(t *testing.T) {
	e, err := Parse(map[string][]string{"Ce-Specversion": {"1.0"}, "ce-id": {"a%20b"}, "CE-Source": {"/s"}, "ce-type": {"t"},
		"ce-time": {"2026-11-23T01:02:03Z"}, "ce-traceparent": {"00"}, "Content-Type": {"application/json"}}, []byte(`{"x":1}`))
	if err != nil {
		t.Fatal(err)
	}
	if e.ID != "a b" || e.Source != "/s" || e.Type != "t" || e.Extensions["traceparent"] != "00" || e.Time.Year() != 2026 || string(e.Data) != `{"x":1}` {
		t.Errorf("%+v", e)
	}
}

func TestParse_RejectsInvalidEvents(t *testing.T) {
	for body, want := range map[string]string{
		`nonsense`:                           "not a CloudEvent",
		`[]`:                                 "not a JSON object",
		`{"id":"1","source":"s","type":"t"}`: `"specversion" is ""`,
		`{"specversion":"1.0"}`:              `attribute "type" is required`,
		`{"specversion":"1.0","id":1,"source":"s","type":"t"}`:                                                      `"id" must be a string`,
		`{"specversion":"1.0","id":"1","source":"s","type":"t","time":"now"}`:                                       "RFC 3339",
		`{"specversion":"1.0","id":"1","source":"s","type":"t","Bad-Name":"x"}`:                                     "lowercase",
		`{"specversion":"1.0","id":"1","source":"s","type":"t","data":1,"data_base64":""}`:                          "cannot both be set",
		`{"specversion":"1.0","id":"1","source":"s","type":"t","data_base64":"e"}`:                                  "base64",
		`{"specversion":"1.0","id":"1","source":":%","type":"t"}`:                                                   "URI reference",
		`{"specversion":"1.0","id":"1","source":"s","type":"t","data":"` + strings.Repeat("x", MaxEventSize) + `"}`: "the maximum is",
		`{"specversion":"1.0","id":"1","source":"s","type":"` + strings.Repeat("t", MaxType+1) + `"}`:               `"type" is 256 bytes long; the maximum is 255`,
		`{"specversion":"1.0","id":"` + strings.Repeat("i", MaxName+1) + `","source":"s","type":"t"}`:               `"id" is 1025 bytes long`,
		`{"specversion":"1.0","id":"1","source":"` + strings.Repeat("s", MaxName+1) + `","type":"t"}`:               `"source" is 1025 bytes long`,
	} {
		if _, err := Parse(nil, []byte(body)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.80s: %v, want %q in it", body, err, want)
		}
	}
}

func FuzzParseNeverPanicsAndWhatItTakesIsStable(f *testing.F) {
	f.Add("application/cloudevents+json", []byte(`{"specversion":"1.0","id":"1","source":"s","type":"t","data":{"a":1}}`))
	f.Add("text/plain", []byte(`{"specversion":"1.0","id":"1","source":"s","type":"t","data_base64":"aGk=","datacontenttype":"a/b"}`))
	f.Fuzz(func(t *testing.T, contentType string, body []byte) {
		e, err := Parse(map[string][]string{"content-type": {contentType}}, body)
		if err != nil {
			return
		}
		p, err := json.Marshal(e)
		if err != nil {
			t.Fatalf("%q was taken and cannot be written: %v", body, err)
		}
		if len(p) > MaxEventSize {
			return
		}
		if _, err := Parse(nil, p); err != nil {
			t.Fatalf("%q was taken, written as %q, and refused: %v", body, p, err)
		}
	})
}

func FuzzTokenIsUndoneByUntokenOnly(f *testing.F) {
	for _, s := range []string{"", "a", "a.b", "=", "ü", "a b*>"} {
		f.Add(s)
	}
	f.Fuzz(func(t *testing.T, s string) {
		tok := Token(s)
		if strings.ContainsAny(tok, ". *>\x00\t\n") || tok == "" {
			t.Fatalf("%q gives the token %q", s, tok)
		}
		if back, err := Untoken(tok); err != nil || back != s {
			t.Fatalf("%q became %q (%v)", s, back, err)
		}
		if back, err := Untoken(s); err == nil && Token(back) != s {
			t.Fatalf("%q was taken as a token", s)
		}
	})
}

func TestParse_AcceptsSenderVariations(t *testing.T) {
	headers := func(more ...string) map[string][]string {
		h := map[string][]string{"ce-specversion": {"1.0"}, "ce-id": {"1"}, "ce-source": {"s"}, "ce-type": {"t"}}
		for i := 0; i < len(more); i += 2 {
			h[more[i]] = []string{more[i+1]}
		}
		return h
	}
	for name, c := range map[string]struct {
		headers map[string][]string
		body    string
		want    func(*Event) bool
	}{
		"a quoted header":           {headers("ce-foo", `"a \"b\" %20c"`), "", func(e *Event) bool { return e.Extensions["foo"] == `a "b"  c` }},
		"a time in small letters":   {headers("ce-time", "2026-11-23t15:15:37z"), "", func(e *Event) bool { return e.Time.Second() == 37 }},
		"a time behind a space":     {headers("ce-time", "2026-11-23 15:15:37+00:00"), "", func(e *Event) bool { return e.Time.Second() == 37 }},
		"an offset without a colon": {headers("ce-time", "2026-11-23T15:15:37.5-0130"), "", func(e *Event) bool { return e.Time.UTC().Format("15:04:05") == "16:45:37" }},
		"a leap second":             {nil, `{"specversion":"1.0","id":"1","source":"s","type":"t","time":"2016-12-31T23:59:60Z"}`, func(e *Event) bool { return e.Time.Year() == 2017 }},
		"binary data without type":  {nil, `{"specversion":"1.0","id":"1","source":"s","type":"t","data_base64":"AAEC"}`, func(e *Event) bool { return string(e.Data) == "\x00\x01\x02" }},
		"a byte-order mark":         {nil, "\ufeff" + `{"specversion":"1.0","id":"1","source":"s","type":"t"}`, func(e *Event) bool { return e.ID == "1" }},
		"and one before the data":   {headers("content-type", "foo/json"), "\ufeff{}", func(e *Event) bool { return string(e.Data) == "{}" }},
	} {
		if e, err := Parse(c.headers, []byte(c.body)); err != nil || !c.want(e) {
			t.Errorf("%s: %+v, %v", name, e, err)
		}
	}
	for name, c := range map[string]struct {
		headers map[string][]string
		body    string
	}{
		"a header that is not UTF-8": {headers("ce-foo", "%C0%A0"), ""},
		"Windows-1252":               {nil, "{\"specversion\":\"1.0\",\"id\":\"1\",\"source\":\"s\",\"type\":\"t\",\"data\":{\"name\":\"J\xfcrgen\"}}"},
		"data in Windows-1252":       {headers(), "{\"name\":\"J\xfcrgen\"}"},
	} {
		if e, err := Parse(c.headers, []byte(c.body)); err == nil || !strings.Contains(err.Error(), "UTF-8") {
			t.Errorf("%s: %+v, %v", name, e, err)
		}
	}
}
