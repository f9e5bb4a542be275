package driver

import (
	"encoding/json"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// Version is a set of artifacts by name. An artifact without a name has the key "".
// In JSON it is an object, or a string if it has no names.
type Version map[string]string

// Unnamed returns the version with one artifact, or the empty version for "".
func Unnamed(artifact string) Version {
	if artifact == "" {
		return nil
	}
	return Version{"": artifact}
}

// Requested returns the version that r asks for.
func Requested(r deploy.Request) Version {
	if len(r.Artifacts) > 0 {
		return r.Artifacts
	}
	return Unnamed(r.Artifact)
}

// Names returns the sorted keys.
func (v Version) Names() []string { return slices.Sorted(maps.Keys(v)) }

// Named returns the artifacts if they have names, and otherwise nil.
func (v Version) Named() map[string]string {
	if len(v) == 0 || v[""] != "" {
		return nil
	}
	return v
}

// NameOf returns the first name that has an artifact.
func (v Version) NameOf(artifact string) (name string, ok bool) {
	for _, name := range v.Names() {
		if Same(v[name], artifact) {
			return name, true
		}
	}
	return "", false
}

// Has reports whether any name has an artifact.
func (v Version) Has(artifact string) bool {
	_, ok := v.NameOf(artifact)
	return ok
}

// Pick returns the artifact with a name, or else the first one, or "".
func (v Version) Pick(name string) string {
	if artifact := v[name]; artifact != "" || len(v) == 0 {
		return artifact
	}
	return v[v.Names()[0]]
}

// Equal reports whether two versions have the same digests under the same names. An
// artifact without a name matches a single artifact with any name.
func (v Version) Equal(o Version) bool {
	if len(v) == 1 && len(o) == 1 && (v.Named() == nil || o.Named() == nil) {
		return Same(v.Pick(""), o.Pick(""))
	}
	return maps.EqualFunc(v, o, Same)
}

// String abbreviates the version for messages.
func (v Version) String() string {
	if len(v) == 0 {
		return "nothing"
	}
	var parts []string
	for _, name := range v.Names() {
		parts = append(parts, strings.TrimSpace(name+" "+events.ShortArtifact(v[name])))
	}
	return strings.Join(parts, ", ")
}

// MarshalJSON implements json.Marshaler.
func (v Version) MarshalJSON() ([]byte, error) {
	if named := v.Named(); named != nil {
		return json.Marshal(named)
	}
	return json.Marshal(v[""])
}

// UnmarshalJSON implements json.Unmarshaler. It drops names without an artifact.
func (v *Version) UnmarshalJSON(text []byte) error {
	var artifact string
	if json.Unmarshal(text, &artifact) == nil {
		*v = Unnamed(artifact)
		return nil
	}
	var named map[string]string
	err := json.Unmarshal(text, &named)
	maps.DeleteFunc(named, func(name, artifact string) bool { return name == "" || artifact == "" })
	*v = named
	return err
}
