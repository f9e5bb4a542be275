package git

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"time"
)

// extraValue is a further value that changes together with an artifact.
type extraValue struct {
	File   string `json:"file,omitempty"` // defaults to the artifact's file
	At     string `json:"at,omitempty"`
	Value  string `json:"value,omitempty"`
	Create bool   `json:"create,omitempty"`
}

// validate checks the settings of a location. prefix is its path in the target.
func (p place) validate(prefix string) error {
	var errs []error
	if p.Create && p.At == "" {
		errs = append(errs, errors.New(prefix+"create requires at, which names the key to add"))
	}
	for i, v := range p.Also {
		if v.At == "" {
			errs = append(errs, fmt.Errorf("%salso[%d]: at is required; set it to the value's path, such as image.tag", prefix, i))
		}
	}
	return errors.Join(errs...)
}

// key identifies the location in the values of a commitRecord.
func (p place) key() string {
	if !p.extra {
		return p.name
	}
	return p.name + "+" + url.QueryEscape(p.File) + "+" + url.QueryEscape(p.At)
}

// editedLocations returns the locations of the deployment, followed by their extra
// values.
func (x *change) editedLocations() []place {
	all := slices.Clone(x.locations)
	for _, p := range x.locations {
		if slices.Contains(x.request.Keep, p.name) {
			continue
		}
		for _, v := range p.Also {
			all = append(all, place{File: cmp.Or(v.File, p.File), At: v.At, Value: v.Value, Create: v.Create, extra: true, name: p.name, artifact: p.artifact, image: p.image})
		}
	}
	return all
}

// planExtraUndo wraps the setter of a rollback so that it restores extra values from
// the commit being undone.
func (x *change) planExtraUndo(ctx context.Context, to setter) (setter, error) {
	if len(x.editedLocations()) == len(x.locations) {
		return to, nil
	}
	all, err := x.readRecords(ctx, time.Time{})
	i := slices.IndexFunc(all, func(m commitRecord) bool { return m.Version.Without(x.request.Keep).Has(x.request.Undo) })
	return func(p place, path, is string) (string, error) {
		switch {
		case !p.extra:
			return to(p, path, is)
		case i < 0 && p.Value == "" && p.artifact != "":
			return x.valueOf(p, path, is)
		case i < 0:
			return "", x.noCommitError()
		}
		was, now := all[i].Was[p.key()], all[i].Now[p.key()]
		switch {
		case was == now, is == was, x.deployedByEarlierRun(all[i], p):
			return is, nil
		case is != now:
			return "", x.notOursError(p, is)
		}
		return was, nil
	}, err
}
