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
	File   string       `json:"file,omitempty"`
	At     string       `json:"at,omitempty"`
	Value  string       `json:"value,omitempty"`
	Live   *live        `json:"live,omitempty"`
	Create bool         `json:"create,omitempty"`
	Also   []extraValue `json:"also,omitempty"`

	extra    bool   // whether the location is an entry of another location's Also
	name     string // the artifact's key under artifacts; "" for the target's top-level location
	artifact string // the desired artifact; "" if a rollback removes it
	image    string // the image name that is expected at this location; "" if the artifact is a file
}

// locationFor returns the location of the artifact with the given name. If artifact
// is empty, the image name is taken from other, the artifact being rolled back.
func (c config) locationFor(name, artifact, other string) place {
	p := place{At: c.At, Value: c.Value, Create: c.Create, Also: c.Also}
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

// setter returns the new value for a YAML path of location p, given the current
// value was.
type setter func(p place, path, was string) (string, error)

// keepValue is a setter that returns the current value unchanged. It is used to read
// values.
func keepValue(_ place, _, was string) (string, error) { return was, nil }

// absent is the value of a key that is not in the file. A setter that replaces it adds
// the key, and a setter that returns it removes the key.
const absent = "(not set)"

// setValue returns the file with the values at a location replaced. All values that
// match must be equal beforehand.
func (x *change) setValue(file []byte, p place, to setter) (changed []byte, was, now string, err error) {
	path, create, err := x.findPath(file, p)
	if err != nil {
		return nil, "", "", err
	}
	if p.Value == "" {
		to = x.rejectSplitImage(file, to)
	}
	found := false
	next := func(value string) (string, error) {
		if path == anyImage && p.At == "" && !sameImage(value, p.image) {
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
	}
	changed, err = x.options.Edit(file, path, next)
	editsKeys := x.options.AddKey != nil && x.options.RemoveKey != nil
	switch {
	case err != nil:
	case !found && create && editsKeys:
		if _, err = next(absent); err == nil && now != absent {
			changed, err = x.options.AddKey(file, path, now)
		}
	case !found && p.At != "":
		err = p.noValueError("no value found at " + path + "; check the path, or set create: true to add the key")
	case !found:
		err = p.noValueError("no value found for the image " + driver.Untagged(p.image))
	case now == absent && was != absent && editsKeys:
		changed, err = x.options.RemoveKey(file, path)
	case now == absent && was != absent:
		err = p.noValueError("this worker cannot remove " + path)
	}
	if f, ok := errors.AsType[*deploy.Failure](err); ok {
		err = f
	} else if err != nil {
		err = p.noValueError(err.Error())
	}
	return changed, was, now, err
}

const codeNoValue = "no_value"

// noValueError returns an error that explains why the location has no value that can
// be set.
func (p place) noValueError(why string) error {
	if p.name != "" {
		why = "artifact " + p.name + ": " + why
	}
	if p.At == "" {
		why += "; set at to the value's path, such as images[name=shop].digest or spec.template.spec.containers[name=shop].image"
	}
	return &deploy.Failure{Code: codeNoValue, Message: p.File + ": " + why}
}
