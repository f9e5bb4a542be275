package kubernetes

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"math/rand/v2"
	"reflect"
	"testing"
)

func secretWith(key, text string) *object {
	return &object{Object: map[string]any{"data": map[string]any{key: text}}}
}

func TestRecord_StoresEqualObjectsOnce(t *testing.T) {
	noise := make([]byte, 300_000)
	rand.NewChaCha8([32]byte{}).Read(noise)
	large := objectKey{"v1", "ConfigMap", "shop", "large"}.newObject()
	setField(large.Object, base64.StdEncoding.EncodeToString(noise), "data", "noise")
	record := environmentRecord{Releases: map[string]*release{}}
	for _, name := range []string{"a", "b", "c", "d"} {
		record.Releases[name] = &release{Run: name, Objects: []*object{objectKey{"v1", "ConfigMap", "shop", name}.newObject(), large}}
	}
	text, err := encodeRecord(record)
	if size := base64.StdEncoding.DecodedLen(len(text)); err != nil || size > 2*len(noise) {
		t.Fatalf("the record has %d bytes: %v", size, err)
	}
	if got, err := decodeRecord(secretWith(recordDataKey, text)); err != nil || !reflect.DeepEqual(got, record) {
		t.Errorf("the record changed: %v", err)
	}
}

// The pods of a release in the first format have the track label, although its stored
// objects do not. Losing it would restart them.
func TestRecord_MigratesFirstFormat(t *testing.T) {
	var packed bytes.Buffer
	z := gzip.NewWriter(&packed)
	z.Write([]byte(`{"fence": {"grant": 3, "version": 1}, "now": {"live": "a"}, "releases": {"a": {"artifact": "shop@sha256:1", "ran": true, "objects": [
		{"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": {"spec": {"containers": [{"image": "shop@sha256:1"}]}}}},
		{"apiVersion": "apps/v1", "kind": "Deployment", "spec": {"template": {"spec": {"containers": [{"image": "redis"}]}}}}]}}}`))
	z.Close()
	record, err := decodeRecord(secretWith(legacyRecordDataKey, base64.StdEncoding.EncodeToString(packed.Bytes())))
	if err != nil {
		t.Fatal(err)
	}
	r := record.Releases[record.Now.Live]
	if record.Fence.Grant != 3 || !r.hasArtifact("shop@sha256:1") || trackOf(r.Objects[0]) != trackLive || trackOf(r.Objects[1]) != "" {
		t.Errorf("%+v", r)
	}
	if _, err := decodeRecord(secretWith("record.v3", "")); err == nil {
		t.Error("a record in an unknown format was accepted")
	}
}
