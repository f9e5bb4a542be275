package git

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// anyImage is the YAML path that matches every image field in a manifest.
const anyImage = "..image"

// place is the location of one artifact's value on the branch.
type place struct {
	File  string `json:"file,omitempty"`
	At    string `json:"at,omitempty"`
	Value string `json:"value,omitempty"`
	Live  *live  `json:"live,omitempty"`

	name     string // the artifact's key under artifacts; "" for the target's top-level location
	artifact string // the desired artifact; "" if a rollback removes it
	image    string // the image name that is expected at this location; "" if the artifact is a file
}

// locationFor returns the location of the artifact with the given name. If artifact
// is empty, the image name is taken from other, the artifact being rolled back.
func (c config) locationFor(name, artifact, other string) place {
	p := place{At: c.At, Value: c.Value}
	if name != "" {
		p = c.Artifacts[name]
	}
	p.File, p.Live, p.name, p.artifact = cmp.Or(p.File, c.File), cmp.Or(p.Live, c.Live), name, artifact
	p.image, _ = cutImage(cmp.Or(artifact, other))
	return p
}

// version returns the artifacts that r sets, by location name.
func (c config) version(r deploy.Request) driver.Version {
	if len(c.Artifacts) == 0 {
		return driver.Unnamed(r.Artifact)
	}
	return driver.Listed(r)
}

// locationsOf returns the locations of the artifacts that r sets, sorted by name.
func (c config) locationsOf(r deploy.Request) (places []place) {
	version := c.version(r)
	if len(version) == 0 && len(c.Artifacts) == 0 {
		return []place{c.locationFor("", "", r.Undo)}
	}
	for _, name := range version.Names() {
		places = append(places, c.locationFor(name, version[name], r.Undo))
	}
	return places
}

// keptLocations returns the locations of the named artifacts that r leaves
// unchanged.
func (c config) keptLocations(r deploy.Request) (places []place) {
	for _, name := range r.Keep {
		if _, ok := c.Artifacts[name]; ok {
			places = append(places, c.locationFor(name, r.Artifacts[name], ""))
		}
	}
	return places
}

// primary returns the location of the main artifact, which is the one reported in
// the task's result.
func (x *change) primary() place {
	name := ""
	if len(x.Artifacts) > 0 {
		name = driver.Primary(x.request)
	}
	return x.locationFor(name, x.request.Artifact, x.request.Undo)
}

// paths returns the YAML paths at which the location's value may be found, most
// specific first.
func (p place) paths() ([]string, error) {
	if p.At != "" {
		return []string{p.At}, nil
	}
	name := driver.Untagged(p.image)
	if name == "" {
		return nil, p.noValueError("cannot infer which value to set because the artifact is not an image")
	}
	return []string{
		"images[newName=" + name + "].digest", "images[name=" + name + "].digest", // image entries in a Kustomization
		"images[name=" + name[strings.LastIndexByte(name, '/')+1:] + "].digest", anyImage,
	}, nil
}

// setter returns the new value for a YAML path of location p, given the current
// value was.
type setter func(p place, path, was string) (string, error)

// keepValue is a setter that returns the current value unchanged. It is used to read
// values.
func keepValue(_ place, _, was string) (string, error) { return was, nil }

// setValue returns the file with the values at a location replaced. All values that
// match must be equal beforehand.
func (x *change) setValue(file []byte, p place, to setter) (changed []byte, was, now string, err error) {
	paths, err := p.paths()
	if err != nil {
		return nil, "", "", err
	}
	for _, path := range paths {
		found := false
		changed, err = x.editYAML(file, path, func(value string) (string, error) {
			if path == anyImage && p.At == "" && driver.Untagged(value) != driver.Untagged(p.image) {
				return value, nil
			}
			if found && value != was {
				return "", p.noValueError(fmt.Sprintf("found conflicting values %q and %q", was, value))
			}
			next, err := to(p, path, value)
			if err == nil && strings.ContainsFunc(value+next, unicode.IsControl) {
				err = p.noValueError(fmt.Sprintf("a value must not contain line breaks: %q, %q", value, next))
			}
			found, was, now = true, value, next
			return next, err
		})
		if f, ok := errors.AsType[*deploy.Failure](err); ok {
			err = f
		} else if err != nil {
			err = p.noValueError(err.Error())
		}
		if err != nil || found {
			return changed, was, now, err
		}
	}
	return nil, "", "", x.missingValueError(file, p, paths)
}

// missingValueError returns the error for a file that has none of the YAML paths. If
// an image entry lacks only its digest field, the error says so.
func (x *change) missingValueError(file []byte, p place, paths []string) error {
	for _, path := range paths {
		above, ok := strings.CutSuffix(path, "].digest")
		there := false
		if ok {
			_, _ = x.editYAML(file, above+"].name", func(name string) (string, error) { there = true; return name, nil }) // the error is ignored because an equivalent path was already parsed
		}
		if there {
			return &deploy.Failure{Code: codeNoValue, Message: fmt.Sprintf("%s: %s] has no digest field; add digest: '' to it", p.File, above)}
		}
	}
	return p.noValueError("no value found at " + strings.Join(paths, ", "))
}

const codeNoValue = "no_value"

// noValueError returns an error that explains why the location has no value that can
// be set.
func (p place) noValueError(why string) error {
	if p.name != "" {
		why = "artifact " + p.name + ": " + why
	}
	return &deploy.Failure{Code: codeNoValue, Message: fmt.Sprintf("%s: %s; set at to the value's path, such as images[name=shop].digest or spec.template.spec.containers[name=shop].image", p.File, why)}
}

// isDigest reports whether a value is, or should be, a bare digest.
func isDigest(path, value string) bool {
	return strings.HasPrefix(value, "sha256:") || strings.HasSuffix(path, "igest")
}

// valueOf is the setter that writes a location's artifact. It returns the expanded
// Value template if there is one, and otherwise the digest or the full image
// reference.
func (x *change) valueOf(p place, path, was string) (string, error) {
	name, digest := cutImage(p.artifact)
	switch {
	case p.Value != "":
		return driver.Expand(p.Value, x.variables(p, was))
	case isDigest(path, was):
		return digest, nil
	case strings.HasSuffix(path, "mage") || strings.ContainsAny(was, "/:@"):
		return cmp.Or(name, driver.Untagged(was)) + "@" + digest, nil
	}
	return "", p.noValueError(fmt.Sprintf("%q is neither a digest nor an image, so value must specify what to write", was))
}

// artifactOf returns the artifact that a value at the location refers to, or "" if the
// value has no digest.
func (p place) artifactOf(value string) string {
	name, digest := cutImage(value)
	if hex, ok := strings.CutPrefix(digest, "sha256:"); !ok || len(hex) != 64 || p.Value != "" {
		return ""
	}
	if name = cmp.Or(name, p.image); name != "" {
		name += "@"
	}
	return name + digest
}
