package git

import (
	"cmp"
	"fmt"
	"os"
	"regexp"
	"strings"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

var (
	// imagePrefixPattern matches what may precede an image in a value: the name that it
	// overrides, as in an Argo CD Application, or a scheme.
	imagePrefixPattern = regexp.MustCompile(`^(?:[\w./:-]+=)?(?:oci://|docker://)?`)
	// versionedImagePattern matches an image reference with a tag or a digest.
	versionedImagePattern = regexp.MustCompile(`^[\w.-]+(:\d+)?(/[\w.-]+)*(:[\w.-]+|(:[\w.-]+)?@sha256:\w*)$`)
	// tagAndDigestPattern matches a digest that follows an optional single word.
	tagAndDigestPattern = regexp.MustCompile(`^([\w.-]*)@(sha256:\w*)$`)
	versionTagPattern   = regexp.MustCompile(`^(v?\d|latest$)`)
	digestHexPattern    = regexp.MustCompile(`^[0-9a-f]{64}$`)
)

// keyEndsWith reports whether the last key of a YAML path ends with a lowercase word,
// in any case.
func keyEndsWith(path, word string) bool {
	return strings.HasSuffix(strings.ToLower(strings.TrimSuffix(path, `"]`)), word)
}

// cutTag splits a value such as 1.4.0@sha256:… into its tag, which may be empty, and
// its digest. ok is false for other values, including an image such as shop@sha256:….
func (p place) cutTag(value string) (tag, digest string, ok bool) {
	m := tagAndDigestPattern.FindStringSubmatch(value)
	if m == nil {
		return "", "", false
	}
	if m[1] != "" && (p.At == "" || keyEndsWith(p.At, "image") || m[1] == baseName(driver.Untagged(p.image))) {
		return "", "", false
	}
	return m[1], m[2], m[1] == "" || keyEndsWith(p.At, "tag") || keyEndsWith(p.At, "version") || versionTagPattern.MatchString(m[1])
}

// valueOf is the setter that writes a location's artifact. It returns the expanded
// Value template if there is one, and otherwise the artifact in the form of the current
// value.
func (x *change) valueOf(p place, path, was string) (string, error) {
	if p.Value != "" {
		return p.expand("value", p.Value, x.variables(p, storedValue(was)))
	}
	name, digest := cutImage(p.artifact)
	prefix := imagePrefixPattern.FindString(was)
	oldTag, _, isTag := p.cutTag(was)
	switch tag := strings.TrimPrefix(name[len(driver.Untagged(name)):], ":"); {
	case isTag && oldTag == "":
		return "@" + digest, nil
	case isTag && tag == "":
		return "", p.noValueError(fmt.Sprintf("%s has a tag and a digest, but the artifact has no tag; set value, such as $VERSION@$PENSTOCK_DIGEST", path))
	case isTag:
		return tag + "@" + digest, nil
	case keyEndsWith(path, "digest") && digestHexPattern.MatchString(was):
		return strings.TrimPrefix(digest, "sha256:"), nil
	case keyEndsWith(path, "digest"), strings.HasPrefix(was, "sha256:"):
		return digest, nil
	case keyEndsWith(path, "image"), versionedImagePattern.MatchString(was[len(prefix):]):
		if name = cmp.Or(name, driver.Untagged(storedValue(was[len(prefix):]))); name != "" {
			return prefix + name + "@" + digest, nil
		}
	}
	return "", p.noValueError(fmt.Sprintf("%q is neither a digest nor an image with a version, so value must specify what to write", was))
}

// rejectSplitImage wraps a setter so that it does not add a digest to an image name
// whose tag is in a neighboring key. A chart would append the tag to the digest.
func (x *change) rejectSplitImage(file []byte, to setter) setter {
	return func(p place, path, was string) (string, error) {
		now, err := to(p, path, was)
		parent, isImage := strings.CutSuffix(path, "image")
		if err != nil || !isImage || was == "" || was == absent || was != driver.Untagged(was) || !strings.Contains(now, "@") {
			return now, err
		}
		if path == anyImage && len(x.readValues(file, "kind")) > 0 { // in a manifest, a tag key at any depth is unrelated
			return now, nil
		}
		for _, key := range []string{"tag", "imageTag"} {
			if len(x.readValues(file, parent+key)) > 0 {
				return "", p.noValueError(fmt.Sprintf("the image %s has its version in the key %s; set that key with at and value", was, key))
			}
		}
		return now, nil
	}
}

// expand substitutes variables in the template of a setting. It rejects a template
// whose variables are all empty, and a result that lacks the tag of an image.
func (p place) expand(setting, template string, variables map[string]string) (string, error) {
	text, err := driver.Expand(template, variables)
	if err != nil {
		return "", err
	}
	var empty []string
	used := 0
	os.Expand(template, func(name string) string {
		if used++; strings.TrimSpace(variables[name]) == "" {
			empty = append(empty, "$"+name)
		}
		return ""
	})
	if len(empty) > 0 && (len(empty) == used || strings.HasPrefix(text, "@") || strings.HasSuffix(text, ":") || strings.Contains(text, ":@")) {
		return "", p.noValueError(fmt.Sprintf("%s %q is incomplete because %s is empty; set it with env in the state", setting, template, empty[0]))
	}
	return text, nil
}

// artifactOf returns the artifact that a value at the location refers to, or "" if the
// value has no digest.
func (p place) artifactOf(value string) string {
	name, digest := cutImage(value[len(imagePrefixPattern.FindString(value)):])
	if tag, _, ok := p.cutTag(value); ok {
		name = ""
		if tag != "" && p.image != "" {
			name = driver.Untagged(p.image) + ":" + tag
		}
	}
	if keyEndsWith(p.At, "digest") && digestHexPattern.MatchString(value) {
		name, digest = "", "sha256:"+value
	}
	if hex, ok := strings.CutPrefix(digest, "sha256:"); !ok || len(hex) != 64 || p.Value != "" {
		return ""
	}
	if name = cmp.Or(name, driver.Untagged(p.image)); name != "" {
		name += "@"
	}
	return name + digest
}
