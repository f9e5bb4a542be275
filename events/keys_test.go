package events_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestKeysOnce_ReportsDuplicateKey(t *testing.T) {
	for _, once := range []string{``, `7`, `"a"`, `[]`, `{}`, `{"a":{"a":[{"a":1},{"a":2}]},"b":"a","c":"b\",\"a\":\"","":0}`, `[{"a":1},{"a":1},"a","a"]`, `{"a":1,"A":2}`} {
		if err := events.KeysOnce([]byte(once)); err != nil {
			t.Errorf("%s: %v", once, err)
		}
	}
	for twice, want := range map[string]string{
		`{"a":1,"b":2,"a":1}`:                                `line 1: duplicate key "a"; remove one`,
		"{\"x\":[{\"b\":{},\n\"to\":{\"c\":1},\n\"to\":2}]}": `line 3: duplicate key "to"; remove one`,
		`{"a\"":1,"b":{"z":1},"\u0061\"":2}`:                 `line 1: duplicate key "a\""; remove one`,
		`{"x":{"x":1,"x":1},"y":1,"y":1}`:                    `line 1: duplicate key "x"; remove one`,
	} {
		if err := events.KeysOnce([]byte(twice)); err == nil || err.Error() != want {
			t.Errorf("%s: %v, want %s", twice, err, want)
		}
		if err := events.KeysOnce(encodeUTF16(twice, true)); err == nil || err.Error() != want {
			t.Errorf("%s as UTF-16: %v, want %s", twice, err, want)
		}
	}
}

func BenchmarkKeysOnce(b *testing.B) {
	p := []byte(`{"id":"x1","run":"aa747xbff6g5cnr7","task":"b7","worker":"w1","result":{"outcome":"succeeded","outputs":{"list":[` + strings.Repeat(`{"a":1,"b":"x"},`, 20) + `{}]}}}`)
	b.ReportAllocs()
	for b.Loop() {
		if err := events.KeysOnce(p); err != nil {
			b.Fatal(err)
		}
	}
}
