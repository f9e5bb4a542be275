package registry

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
)

// Image describes an image in a registry.
type Image struct {
	Digest    string
	Tag       string            // the tag that points to the digest; empty if none
	Size      int64             // download size for one platform
	Platforms []string          // such as linux/amd64
	Labels    map[string]string // labels of one platform, plus the index's annotations
}

// Find looks up an image in its registry. The tag defaults to latest. If both a
// tag and a digest are given, the tag is omitted from the result when it now
// points to another image.
func Find(ctx context.Context, r Reference) (*Image, error) {
	found, err := find(ctx, r)
	if err != nil {
		return nil, Failed(r, err)
	}
	return found, nil
}

func find(ctx context.Context, r Reference) (*Image, error) {
	from, err := remote.NewPuller(Options(ctx, r.Repository.Registry)...)
	if err != nil {
		return nil, err
	}
	var at name.Reference
	out := &Image{Tag: r.Tag, Labels: map[string]string{}}
	if r.Digest == "" {
		out.Tag = cmp.Or(r.Tag, name.DefaultTag)
		at = r.Repository.Tag(out.Tag)
	} else {
		at = r.Repository.Digest(r.Digest)
		if r.Tag != "" {
			if now, err := from.Head(ctx, r.Repository.Tag(r.Tag)); err != nil || now.Digest.String() != r.Digest {
				out.Tag = ""
			}
		}
	}
	d, err := from.Get(ctx, at)
	if err != nil {
		return nil, err
	}
	out.Digest = d.Digest.String()
	if !d.MediaType.IsIndex() {
		img, err := d.Image()
		if err != nil {
			return nil, err
		}
		return out, out.read(img)
	}
	index, err := d.ImageIndex()
	if err != nil {
		return nil, err
	}
	return out, out.readIndex(index)
}

// readIndex fills in i from a multi-platform index.
func (i *Image) readIndex(index v1.ImageIndex) error {
	list, err := index.IndexManifest()
	if err != nil {
		return err
	}
	var first *v1.Descriptor
	var platforms []string
	for _, m := range list.Manifests {
		if m.Platform == nil || m.Platform.OS == "unknown" { // skip attestations, which have no real platform
			continue
		}
		platforms = append(platforms, m.Platform.String())
		if first == nil {
			first = &m
		}
	}
	if first == nil {
		return fmt.Errorf("the index lists no image")
	}
	img, err := index.Image(first.Digest)
	if err != nil {
		return err
	}
	if err := i.read(img); err != nil {
		return err
	}
	i.Platforms = platforms
	for key, text := range list.Annotations {
		i.Labels[key] = cmp.Or(i.Labels[key], text)
	}
	return nil
}

// read fills in i from a single-platform image.
func (i *Image) read(img v1.Image) error {
	manifest, err := img.Manifest()
	if err != nil {
		return err
	}
	config, err := img.ConfigFile()
	if err != nil {
		return err
	}
	maps.Copy(i.Labels, config.Config.Labels)
	i.Platforms = []string{}
	if p := config.Platform(); p != nil {
		i.Platforms = append(i.Platforms, p.String())
	}
	i.Size = manifest.Config.Size
	for _, layer := range manifest.Layers {
		i.Size += layer.Size
	}
	return nil
}

// Needs returns an error unless the image supports all of the platforms.
func (i *Image) Needs(image string, platforms []string) error {
	for _, text := range platforms {
		want, err := v1.ParsePlatform(text)
		if err != nil || want.OS == "" || want.Architecture == "" {
			return fail("bad_inputs", false, "invalid platform %q; use a value like linux/arm64", text)
		}
		if !slices.ContainsFunc(i.Platforms, func(p string) bool {
			have, err := v1.ParsePlatform(p)
			return err == nil && have.Satisfies(*want)
		}) {
			return fail(CodeNoPlatform, false, "%s is built for %s, not %s; build it for that platform too", image, cmp.Or(strings.Join(i.Platforms, ", "), "no platform"), text)
		}
	}
	return nil
}
