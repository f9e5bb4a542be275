package kubernetes

import (
	"bytes"
	"compress/gzip"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
)

// Keys of the record in its Secret. A worker that knows only the first format finds no
// record under its key and fails, rather than mistaking a release for empty.
const (
	legacyRecordDataKey = "record"
	recordDataKey       = "record.v2"
)

// storedRecord is an environmentRecord in which equal objects are stored once.
type storedRecord struct {
	environmentRecord
	Pool  []json.RawMessage `json:"pool,omitempty"`
	Lists map[string][]int  `json:"lists,omitempty"` // indexes into Pool for the objects of each release
}

// encodeRecord encodes a record as gzipped JSON in base64, for a Secret.
func encodeRecord(record environmentRecord) (string, error) {
	stored := storedRecord{environmentRecord: record, Lists: map[string][]int{}}
	stored.Releases = map[string]*release{}
	indexes := map[string]int{}
	for _, name := range slices.Sorted(maps.Keys(record.Releases)) {
		r := *record.Releases[name]
		for _, o := range r.Objects {
			text, err := json.Marshal(o)
			if err != nil {
				return "", err
			}
			if _, known := indexes[string(text)]; !known {
				indexes[string(text)], stored.Pool = len(stored.Pool), append(stored.Pool, text)
			}
			stored.Lists[name] = append(stored.Lists[name], indexes[string(text)])
		}
		r.Objects = nil
		stored.Releases[name] = &r
	}
	var out bytes.Buffer
	z := gzip.NewWriter(&out)
	err := errors.Join(json.NewEncoder(z).Encode(stored), z.Close())
	return base64.StdEncoding.EncodeToString(out.Bytes()), err
}

// decodeRecord reads the record in a Secret, in either format.
func decodeRecord(secret *object) (environmentRecord, error) {
	var stored storedRecord
	text, legacy := stringField(secret, "data", recordDataKey), false
	if text == "" {
		text, legacy = stringField(secret, "data", legacyRecordDataKey), true
	}
	if text == "" {
		return environmentRecord{}, errors.New("it has an unknown format; upgrade this worker")
	}
	if err := decodeGzippedJSON(text, &stored); err != nil {
		return environmentRecord{}, err
	}
	for name, r := range stored.Releases {
		if r == nil {
			return environmentRecord{}, fmt.Errorf("release %s is empty", name)
		}
		for _, i := range stored.Lists[name] {
			o := &object{}
			if i < 0 || i >= len(stored.Pool) || o.UnmarshalJSON(stored.Pool[i]) != nil {
				return environmentRecord{}, fmt.Errorf("an object of release %s is missing or damaged", name)
			}
			r.Objects = append(r.Objects, o)
		}
		if legacy {
			r.migrate()
		}
	}
	return stored.environmentRecord, nil
}

// migrate converts a release of the first format, which had one artifact and added the
// track label only when it applied a Deployment.
func (r *release) migrate() {
	if r.Artifact == "" {
		return
	}
	r.Artifacts = []deployedArtifact{{Ref: r.Artifact}}
	for _, o := range r.Objects {
		normalize(o)
		if o.GetKind() == "Deployment" && r.isArtifactWorkload(o) {
			setTrack(o, trackLive)
		}
	}
}

// maxDecodedSize limits the decompressed size of a stored record or Helm release.
const maxDecodedSize = 100 << 20

func decodeGzippedJSON(base64Text string, v any) error {
	packed, err := base64.StdEncoding.DecodeString(base64Text)
	if err != nil {
		return err
	}
	z, err := gzip.NewReader(bytes.NewReader(packed))
	if err != nil {
		return err
	}
	return json.NewDecoder(io.LimitReader(z, maxDecodedSize)).Decode(v)
}
