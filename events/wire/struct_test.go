package wire_test

import (
	"encoding/json"
	"math"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events/wire"
)

type (
	level   int
	word    string
	counter map[string]int

	// customZero has its own IsZero method.
	customZero struct{ N int }

	inner struct {
		A string `json:"a,omitempty"`
		B *inner `json:"b,omitempty"`
	}

	// pointerMarshaler implements json.Marshaler with a pointer receiver.
	pointerMarshaler struct{ n int }

	allFieldKinds struct {
		Text    string             `json:"text"`
		Word    word               `json:"word,omitempty"`
		Level   level              `json:"level,omitempty"`
		Small   int8               `json:"small,omitempty"`
		Ratio   float64            `json:"ratio,omitempty"`
		Wait    time.Duration      `json:"wait"`
		At      time.Time          `json:"at"`
		Until   *time.Time         `json:"until,omitempty"`
		Yes     bool               `json:"yes"`
		Bytes   []byte             `json:"bytes"`
		Raw     json.RawMessage    `json:"raw"`
		Texts   []string           `json:"texts"`
		Lists   [][]int            `json:"lists,omitempty"`
		Inner   inner              `json:"inner"`
		Zero    inner              `json:"zero,omitzero"`
		Many    []inner            `json:"many"`
		Some    []*inner           `json:"some"`
		Any     any                `json:"any"`
		Map     map[string]any     `json:"map"`
		Counts  map[string]int     `json:"counts"`
		Named   counter            `json:"named,omitempty"`
		Numbers map[int]string     `json:"numbers,omitempty"`
		Below   map[string]inner   `json:"below"`
		Shown   pointerMarshaler   `json:"shown"`
		All     []pointerMarshaler `json:"all"`
		Twice   **int              `json:"twice"`
		Never   string             `json:"-"`
		hidden  string
	}
)

func (m *customZero) IsZero() bool { return m.N == 7 }

func (s *pointerMarshaler) MarshalJSON() ([]byte, error) {
	return json.Marshal(map[string]int{"<n>": s.n})
}

func assertMatchesJSON[T any](t *testing.T, v *T) {
	t.Helper()
	want, wantErr := json.Marshal(v)
	got, err := wire.Append([]byte("{"), v)
	if (err != nil) != (wantErr != nil) || err == nil && string(got) != "{"+string(want) {
		t.Errorf("%T: appended %s, %v, want %s, %v", *v, got, err, want, wantErr)
	}
}

func TestAppend_MatchesEncodingJSON(t *testing.T) {
	n, at := 5, time.Date(2026, 11, 26, 8, 0, 0, 1, time.FixedZone("", 3600))
	pn := &n
	assertMatchesJSON(t, &allFieldKinds{})
	assertMatchesJSON(t, &allFieldKinds{Texts: []string{}, Lists: [][]int{}, Many: []inner{}, Some: []*inner{}, Map: map[string]any{}, Counts: map[string]int{}, Named: counter{},
		Numbers: map[int]string{}, Below: map[string]inner{}, Bytes: []byte{}, Until: &time.Time{}, All: []pointerMarshaler{}})
	assertMatchesJSON(t, &allFieldKinds{Text: "a<b>\u2028\xff", Word: "\"", Level: -1, Small: -128, Ratio: 1e21, Wait: time.Second, At: at, Until: &at, Yes: true, Bytes: []byte("ab"),
		Raw: json.RawMessage(` { "a" : "<" } `), Texts: []string{"", "\\"}, Lists: [][]int{nil, {}, {1, 2}}, Inner: inner{B: &inner{A: "x"}}, Zero: inner{A: "y"},
		Many: []inner{{}, {A: "z"}}, Some: []*inner{nil, {}}, Any: map[string]any{"b": 1.0, "a": []any{nil, int64(3)}},
		Map:    map[string]any{"&": nil, "f": 0.1, "i": int64(math.MinInt64), "m": map[string]any{}, "n": map[string]any(nil), "t": at, "w": word("x"), "u": uint8(3), "\xff": true},
		Counts: map[string]int{"<": 1, "": -2}, Named: counter{"b": 1, "a": 2}, Numbers: map[int]string{10: "x", 9: "y"}, Below: map[string]inner{"x": {A: "y"}},
		Shown: pointerMarshaler{3}, All: []pointerMarshaler{{1}, {2}}, Twice: &pn, Never: "no", hidden: "no"})
	assertMatchesJSON(t, &allFieldKinds{Any: math.NaN()})
	assertMatchesJSON(t, &allFieldKinds{At: time.Date(10000, 1, 1, 0, 0, 0, 0, time.UTC)})
	assertMatchesJSON(t, &allFieldKinds{Raw: json.RawMessage("{")})
}

// Tags that this package does not handle fall back to encoding/json.
func TestAppend_UnsupportedTagsFallBack(t *testing.T) {
	assertMatchesJSON(t, &struct {
		Name string `json:",omitempty"`
	}{"x"})
	assertMatchesJSON(t, &struct {
		Untagged int
	}{3})
	assertMatchesJSON(t, &struct {
		N int `json:"n,string"`
	}{3})
	assertMatchesJSON(t, &struct {
		N int `json:"n,omitzero"`
	}{})
	assertMatchesJSON(t, &struct {
		Hash [2]int `json:"hash,omitempty"`
	}{})
	assertMatchesJSON(t, &struct {
		N json.Number `json:"n"`
	}{"12"})
	assertMatchesJSON(t, &struct {
		inner
		C string `json:"c"`
	}{inner{A: "a"}, "c"})
	assertMatchesJSON(t, &struct {
		M customZero `json:"m,omitzero"`
		T time.Time  `json:"t,omitzero"`
	}{M: customZero{7}})
	assertMatchesJSON(t, &struct {
		M customZero `json:"m,omitzero"`
	}{})
	assertMatchesJSON(t, &struct {
		M inner `json:"m,omitempty"`
	}{})
}

func TestAppend_ConcurrentFirstUse(t *testing.T) {
	type fresh struct {
		Next *fresh  `json:"next,omitempty"`
		All  []fresh `json:"all,omitempty"`
		N    int     `json:"n"`
	}
	v := fresh{Next: &fresh{N: 2}, All: []fresh{{N: 3}, {All: []fresh{{}}}}}
	want, _ := json.Marshal(v)
	var all sync.WaitGroup
	for range 20 {
		all.Go(func() {
			if got, err := wire.Append(nil, &v); err != nil || string(got) != string(want) {
				t.Errorf("appended %s, %v, want %s", got, err, want)
			}
		})
	}
	all.Wait()
	if !reflect.DeepEqual(v.Next, &fresh{N: 2}) {
		t.Error("writing has changed the value")
	}
}
