package fakejs

import (
	"context"
	"encoding/json"
	"errors"
	"reflect"
	"strconv"
	"time"
	"unsafe"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

// The options in nats.go are functions that modify unexported structs. This file
// creates those structs by reflection, applies the options, and reads the fields by
// name. A field that no longer exists causes an immediate panic.

// applyOptions calls opts on a new instance of their target struct and returns it.
func applyOptions(opts ...any) (reflect.Value, error) {
	if len(opts) == 0 {
		return reflect.Value{}, nil
	}
	o := reflect.New(reflect.TypeOf(opts[0]).In(0).Elem())
	for _, opt := range opts {
		if err, _ := reflect.ValueOf(opt).Call([]reflect.Value{o})[0].Interface().(error); err != nil {
			return o, err
		}
	}
	return o.Elem(), nil
}

func toAnySlice[T any](opts []T) []any {
	var out []any
	for _, o := range opts {
		out = append(out, o)
	}
	return out
}

// readField returns a struct member by name, even if it is unexported.
func readField[T any](o reflect.Value, name string) (v T) {
	if !o.IsValid() {
		return v
	}
	f := o.FieldByName(name)
	v, _ = reflect.NewAt(f.Type(), unsafe.Pointer(f.UnsafeAddr())).Elem().Interface().(T)
	return v
}

// decodeJSONOptions applies options that set the JSON of a request, and unmarshals
// the result.
func decodeJSONOptions[T any](opts []T, into any) error {
	o, err := applyOptions(toAnySlice(opts)...)
	if err != nil || !o.IsValid() {
		return err
	}
	p, err := json.Marshal(o.Interface())
	if err != nil {
		return err
	}
	return json.Unmarshal(p, into)
}

type fetchConfig struct {
	expires time.Duration
	noWait  bool
	ctx     context.Context
}

func parseFetchOptions(opts []jetstream.FetchOpt) (fetchConfig, error) {
	o, err := applyOptions(toAnySlice(opts)...)
	f := fetchConfig{expires: readField[time.Duration](o, "Expires"), noWait: readField[bool](o, "NoWait"), ctx: readField[context.Context](o, "ctx")}
	if f.expires == 0 {
		f.expires = jetstream.DefaultExpires
	}
	return f, err
}

// setPublishHeaders converts publish options to message headers.
func setPublishHeaders(h nats.Header, opts []jetstream.PublishOpt) error {
	o, err := applyOptions(toAnySlice(opts)...)
	if err != nil || !o.IsValid() {
		return err
	}
	if readField[time.Duration](o, "ttl") != 0 || readField[string](o, "schedule") != "" {
		return errors.New("the fake JetStream has neither expiry of single messages nor schedules")
	}
	set := func(name, v string) {
		if v != "" {
			h.Set(name, v)
		}
	}
	seq := func(name string) string {
		if n := readField[*uint64](o, name); n != nil {
			return strconv.FormatUint(*n, 10)
		}
		return ""
	}
	set(jetstream.MsgIDHeader, readField[string](o, "id"))
	set(jetstream.ExpectedStreamHeader, readField[string](o, "stream"))
	set(jetstream.ExpectedLastSeqHeader, seq("lastSeq"))
	set(jetstream.ExpectedLastSubjSeqHeader, seq("lastSubjectSeq"))
	set("Nats-Expected-Last-Subject-Sequence-Subject", readField[string](o, "lastSubject"))
	return nil
}

type watchConfig struct{ updatesOnly, history bool }

func parseWatchOptions(opts []jetstream.WatchOpt) watchConfig {
	o, _ := applyOptions(toAnySlice(opts)...) // watch options fail only on values that Penstock does not use
	return watchConfig{updatesOnly: readField[bool](o, "updatesOnly"), history: readField[bool](o, "includeHistory")}
}

// deleteRevision returns the revision that a delete expects, or 0.
func deleteRevision(opts []jetstream.KVDeleteOpt) uint64 {
	o, _ := applyOptions(toAnySlice(opts)...) // delete options fail only on values that Penstock does not use
	return readField[uint64](o, "revision")
}
