package git

import (
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/registry"
)

// findPath returns the YAML path of a location's value, and whether its key may be
// added if it is missing.
func (x *change) findPath(file []byte, p place) (path string, create bool, err error) {
	if p.At != "" {
		return p.At, p.Create, nil
	}
	name := driver.Untagged(p.image)
	if name == "" {
		return "", false, p.noValueError("cannot infer which value to set because the artifact is not an image")
	}
	var entries []string // the entries of a Kustomization that may be for the image, most specific first
	for _, key := range []string{"newName", "name"} {
		for _, spelling := range imageSpellings(name) {
			entries = append(entries, "images["+key+"="+spelling+"]")
		}
	}
	entries = append(entries, "images[name="+baseName(name)+"]")
	var mismatch error
	withoutDigest := ""
	for _, entry := range entries {
		count := max(len(x.readValues(file, entry+".name")), len(x.readValues(file, entry+".newName")))
		if count == 0 {
			continue
		}
		newNames, digests := x.readValues(file, entry+".newName"), len(x.readValues(file, entry+".digest"))
		switch i := slices.IndexFunc(newNames, func(n string) bool { return n != "" && !sameImage(n, name) }); {
		case i >= 0:
			mismatch = p.noValueError(fmt.Sprintf("%s is for the image %s, not %s", entry, newNames[i], name))
		case digests >= count:
			return entry + ".digest", false, nil
		case digests > 0:
			return "", false, p.noValueError(fmt.Sprintf("only some entries at %s have a digest; add digest: '' to the others", entry))
		case withoutDigest == "":
			withoutDigest = entry + ".digest"
		}
	}
	isOurs := func(image string) bool { return sameImage(image, name) }
	switch {
	case slices.ContainsFunc(x.readValues(file, anyImage), isOurs):
		if slices.ContainsFunc(x.readValues(file, anyImage+".repository"), isOurs) {
			return "", false, p.noValueError("the image also appears as a mapping with a repository key, which would keep the old version")
		}
	case withoutDigest != "":
		return withoutDigest, true, nil
	case mismatch != nil:
		return "", false, mismatch
	}
	return anyImage, false, nil
}

// readValues returns the scalars at a YAML path. It ignores errors, which the edit that
// follows reports if they matter.
func (x *change) readValues(file []byte, path string) (values []string) {
	_, _ = x.options.Edit(file, path, func(value string) (string, error) {
		values = append(values, value)
		return value, nil
	})
	return values
}

// imageSpellings returns the equivalent names of an image, starting with name. Only
// Docker Hub images have more than one.
func imageSpellings(name string) []string {
	short := registry.ShortName(name)
	if host, _, ok := strings.Cut(short, "/"); ok && (strings.ContainsAny(host, ".:") || host == "localhost") {
		return []string{name}
	}
	paths, names := []string{short}, []string{name}
	if !strings.Contains(short, "/") {
		paths = append(paths, "library/"+short)
	}
	shortHost, longHost := registry.DefaultHosts()
	for _, path := range paths {
		names = append(names, path, shortHost+"/"+path, longHost+"/"+path)
	}
	return names
}

// sameImage reports whether two image references name the same repository.
func sameImage(a, b string) bool {
	return slices.Contains(imageSpellings(driver.Untagged(a)), driver.Untagged(b))
}

// baseName returns the last path element of an image name.
func baseName(name string) string { return name[strings.LastIndexByte(name, '/')+1:] }
