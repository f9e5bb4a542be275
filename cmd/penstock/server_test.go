package main

import "testing"

func TestByteSize_Set(t *testing.T) {
	for text, want := range map[string]int64{"20000000": 20_000_000, "1GB": 1e9, "20GiB": 20 << 30, "1.5 gib": 3 << 29, "512m": 512e6, "0": 0, "-1": 0, "much": 0, "": 0} {
		var b byteSize
		if err := b.Set(text); int64(b) != want || (err != nil) != (want == 0) {
			t.Errorf("%q is %d, %v; want %d", text, b, err, want)
		}
	}
}
