// Package events defines the messages that travel on Penstock's bus. It contains:
//
//   - the envelope, a CloudEvents 1.0 event (Event),
//   - the event types and their data (types.go),
//   - the task protocol between the engine and its workers (task.go),
//   - the API requests and responses (api.go),
//   - the subjects of all these messages (subject.go),
//   - the signatures that prove that a task came from the engine (sign.go).
//
// It imports only the standard library and its subpackage wire, and performs no I/O,
// so any program can depend on it. Every JSON format here is a public contract:
// fields may be added, but are never renamed or given a different meaning.
package events

import (
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/events/wire"
)

// SpecVersion is the version of CloudEvents that Penstock writes and reads.
const SpecVersion = "1.0"

// ContentType is the media type of an event in structured JSON mode, which Penstock
// always uses for output.
const ContentType = "application/cloudevents+json"

// MaxEventSize is the maximum size of an event, in bytes of JSON. The ingress stream
// rejects larger events.
const MaxEventSize = 256 << 10

// Length limits in bytes: MaxType for an event's type, and MaxName for its ID and
// source. They are small because these attributes are stored in the record of every
// run that the event starts.
const (
	MaxType = 255
	MaxName = 1024
)

// Event is a CloudEvents 1.0 event
// (https://github.com/cloudevents/spec/blob/v1.0.2/cloudevents/spec.md). ID and
// Source together identify an event permanently: a second event with the same pair
// is a duplicate.
type Event struct {
	ID              string
	Source          string // URI reference of the producer
	Type            string // reverse-DNS name, for example "dev.penstock.run.started.v1"
	Subject         string // the subject of the event, within Source
	Time            time.Time
	DataContentType string // media type of Data; empty means application/json
	DataSchema      string
	// Data holds the payload: JSON for JSON content types, and otherwise the raw bytes.
	Data []byte
	// Extensions are additional attributes. Their names consist of lowercase letters and
	// digits.
	Extensions map[string]string
}

// IsJSON reports whether Data is JSON by its content type.
func (e *Event) IsJSON() bool {
	return e.DataContentType == "" || isJSONType(e.DataContentType)
}

func isJSONType(mediaType string) bool {
	t, _, _ := strings.Cut(mediaType, ";")
	t = strings.TrimSpace(strings.ToLower(t))
	return strings.HasSuffix(t, "/json") || strings.HasSuffix(t, "+json")
}

// Validate returns an error that lists every way in which e is not a valid
// CloudEvents 1.0 event.
func (e *Event) Validate() error {
	var errs []error
	for _, a := range []struct{ name, value string }{{"id", e.ID}, {"source", e.Source}, {"type", e.Type}} {
		if strings.TrimSpace(a.value) == "" {
			errs = append(errs, fmt.Errorf("attribute %q is required and must not be empty", a.name))
		}
	}
	for _, a := range []struct {
		name, value string
		maxLen      int
	}{{"id", e.ID, MaxName}, {"source", e.Source, MaxName}, {"type", e.Type, MaxType}} {
		if len(a.value) > a.maxLen {
			errs = append(errs, fmt.Errorf("attribute %q is %d bytes long; the maximum is %d", a.name, len(a.value), a.maxLen))
		}
	}
	if _, err := url.Parse(e.Source); err != nil && len(e.Source) <= MaxName {
		errs = append(errs, fmt.Errorf("attribute \"source\" %q is not a URI reference", e.Source))
	}
	for name := range e.Extensions {
		if !isAttributeName(name) {
			errs = append(errs, fmt.Errorf("extension %q: names may contain only lowercase letters and digits", name))
		}
	}
	if len(e.Data) > 0 && e.IsJSON() {
		if _, err := Text(e.Data); err != nil {
			errs = append(errs, fmt.Errorf("data: %w", err))
		} else if !json.Valid(e.Data) {
			errs = append(errs, fmt.Errorf("data is not valid JSON, but its content type is %q", e.DataContentType))
		}
	}
	return errors.Join(errs...)
}

func isAttributeName(s string) bool {
	for _, r := range s {
		if (r < 'a' || r > 'z') && (r < '0' || r > '9') {
			return false
		}
	}
	return s != ""
}

// standardAttributes are the names that CloudEvents defines. All others are
// extensions.
var standardAttributes = []string{"specversion", "id", "source", "type", "subject", "time", "datacontenttype", "dataschema", "data", "data_base64"}

// MarshalJSON encodes e in structured JSON mode, with attributes in a fixed order
// and extensions sorted by name.
func (e Event) MarshalJSON() ([]byte, error) {
	return e.AppendJSON(make([]byte, 0, 384+len(e.Data)))
}

// AppendJSON appends the result of MarshalJSON to b.
func (e Event) AppendJSON(b []byte) ([]byte, error) {
	o := wire.Open(b)
	o.Text("specversion", SpecVersion)
	o.TextIf("id", e.ID)
	o.TextIf("source", e.Source)
	o.TextIf("type", e.Type)
	o.TextIf("subject", e.Subject)
	if !e.Time.IsZero() {
		o.Text("time", e.Time.UTC().Format(time.RFC3339Nano))
	}
	o.TextIf("datacontenttype", e.DataContentType)
	o.TextIf("dataschema", e.DataSchema)
	for _, name := range wire.Keys(e.Extensions) {
		o.MemberIf(name, e.Extensions[name])
	}
	switch {
	case len(e.Data) == 0:
	case e.IsJSON():
		o.Raw("data", e.Data)
	default:
		o.Text("data_base64", base64.StdEncoding.EncodeToString(e.Data))
	}
	return o.Close()
}

// UnmarshalJSON decodes an event in structured JSON mode. It does not validate the
// event; see Parse.
func (e *Event) UnmarshalJSON(p []byte) error {
	var raw map[string]json.RawMessage
	if err := json.Unmarshal(p, &raw); err != nil {
		return fmt.Errorf("not a JSON object: %w", err)
	}
	*e = Event{}
	text := func(name string) (s string, err error) {
		v, ok := raw[name]
		if !ok || string(v) == "null" {
			return "", nil
		}
		if err := json.Unmarshal(v, &s); err != nil {
			return "", fmt.Errorf("attribute %q must be a string", name)
		}
		return s, nil
	}
	spec, err := text("specversion")
	if err != nil {
		return err
	}
	if spec != SpecVersion {
		return fmt.Errorf("attribute \"specversion\" is %q, but must be %q", spec, SpecVersion)
	}
	var at string
	for name, dst := range map[string]*string{"id": &e.ID, "source": &e.Source, "type": &e.Type, "subject": &e.Subject,
		"time": &at, "datacontenttype": &e.DataContentType, "dataschema": &e.DataSchema} {
		if *dst, err = text(name); err != nil {
			return err
		}
	}
	if at != "" {
		if e.Time, err = ParseTime(at); err != nil {
			return fmt.Errorf("attribute \"time\" %q is not an RFC 3339 time", at)
		}
	}
	if err := e.readData(raw); err != nil {
		return err
	}
	for name, v := range raw {
		if slices.Contains(standardAttributes, name) {
			continue
		}
		if e.Extensions == nil {
			e.Extensions = map[string]string{}
		}
		e.Extensions[name] = scalarText(v)
	}
	return nil
}

func (e *Event) readData(raw map[string]json.RawMessage) error {
	data, hasData := raw["data"]
	b64, has64 := raw["data_base64"]
	switch {
	case hasData && has64:
		return errors.New("\"data\" and \"data_base64\" cannot both be set")
	case has64:
		if err := json.Unmarshal(b64, &e.Data); err != nil {
			return errors.New("\"data_base64\" is not valid base64")
		}
		if e.DataContentType == "" && !json.Valid(e.Data) { // binary data without a declared type
			e.DataContentType = "application/octet-stream"
		}
	case hasData && string(data) != "null":
		e.Data = data
		if !e.IsJSON() { // a string under "data" is the payload itself
			var s string
			if err := json.Unmarshal(data, &s); err != nil {
				return fmt.Errorf("\"data\" must be a string for content type %q", e.DataContentType)
			}
			e.Data = []byte(s)
		}
	}
	return nil
}

// scalarText returns a JSON string, number or boolean as a Go string.
func scalarText(v json.RawMessage) string {
	var s string
	if json.Unmarshal(v, &s) == nil {
		return s
	}
	return string(v)
}

// Parse reads one event from a NATS or HTTP message. Header names are
// case-insensitive. It uses binary mode if there is a ce-specversion header and the
// content type is not ContentType, and structured mode otherwise. It returns a valid
// event, or an error that lists every problem.
func Parse(headers map[string][]string, body []byte) (*Event, error) {
	if len(body) > MaxEventSize {
		return nil, fmt.Errorf("the event is too large (%d bytes); the maximum is %d", len(body), MaxEventSize)
	}
	lower := make(map[string]string, len(headers))
	for name, values := range headers {
		if len(values) > 0 {
			lower[strings.ToLower(name)] = values[0]
		}
	}
	e := &Event{}
	_, binary := lower["ce-specversion"]
	media, _, _ := strings.Cut(lower["content-type"], ";")
	if binary && strings.TrimSpace(media) != ContentType {
		if err := e.decodeBinaryMode(lower, body); err != nil {
			return nil, err
		}
		if text, err := Text(e.Data); err == nil && e.IsJSON() {
			e.Data = text
		}
	} else if err := DecodeJSON(body, e); err != nil {
		return nil, fmt.Errorf("not a CloudEvent in structured JSON: %w", err)
	}
	if err := e.Validate(); err != nil {
		return nil, fmt.Errorf("not a CloudEvent: %w", err)
	}
	return e, nil
}

// ParseTime parses an RFC 3339 time. It also accepts lowercase letters, a space
// before the time of day, leap seconds, and an offset without a colon, as strftime
// writes it.
func ParseTime(text string) (time.Time, error) {
	text = strings.ToUpper(text)
	if day := len("2016-12-31"); len(text) > day && text[day] == ' ' {
		text = text[:day] + "T" + text[day+1:]
	}
	if at := len(text) - len("+0100"); at >= len("2016-12-31T23:59:59") && strings.IndexByte("+-", text[at]) >= 0 {
		text = text[:at+3] + ":" + text[at+3:]
	}
	if at := len("2016-12-31T23:59:"); len(text) > at+2 && text[at:at+2] == "60" {
		t, err := time.Parse(time.RFC3339Nano, text[:at]+"59"+text[at+2:])
		return t.Add(time.Second), err
	}
	return time.Parse(time.RFC3339Nano, text)
}

// unquoteHeaderValue removes the quotes and escapes from an HTTP quoted string.
func unquoteHeaderValue(text string) string {
	if len(text) < 2 || text[0] != '"' || text[len(text)-1] != '"' {
		return text
	}
	var b strings.Builder
	for i := 1; i < len(text)-1; i++ {
		if text[i] == '\\' && i < len(text)-2 {
			i++
		}
		b.WriteByte(text[i])
	}
	return b.String()
}

// decodeBinaryMode decodes an event whose attributes are in percent-encoded ce-
// headers.
func (e *Event) decodeBinaryMode(headers map[string]string, body []byte) error {
	e.Data, e.DataContentType = body, headers["content-type"]
	fields := map[string]*string{"id": &e.ID, "source": &e.Source, "type": &e.Type, "subject": &e.Subject,
		"dataschema": &e.DataSchema, "datacontenttype": &e.DataContentType}
	for name, text := range headers {
		attr, ok := strings.CutPrefix(name, "ce-")
		if !ok {
			continue
		}
		value, err := url.PathUnescape(unquoteHeaderValue(text))
		if err != nil || !utf8.ValidString(value) {
			return fmt.Errorf("header %s: %q is not percent-encoded UTF-8 text", name, text)
		}
		switch {
		case attr == "specversion":
			if value != SpecVersion {
				return fmt.Errorf("header ce-specversion is %q, but must be %q", value, SpecVersion)
			}
		case attr == "time":
			if e.Time, err = ParseTime(value); err != nil {
				return fmt.Errorf("header ce-time %q is not an RFC 3339 time", value)
			}
		case fields[attr] != nil:
			*fields[attr] = value
		default:
			if e.Extensions == nil {
				e.Extensions = map[string]string{}
			}
			e.Extensions[attr] = value
		}
	}
	return nil
}
