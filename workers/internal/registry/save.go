package registry

import (
	"archive/tar"
	"context"
	"errors"
	"io"
	"os"
	"path"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// Save writes an image to archive as docker save does, and extracts its
// executable to program. That file is empty if the image has no such
// executable.
func Save(ctx context.Context, r Reference, archive, program string) error {
	found, err := Find(ctx, r)
	if err != nil {
		return err
	}
	options := Options(ctx, r.Repository.Registry)
	if len(found.Platforms) > 0 {
		if platform, err := v1.ParsePlatform(found.Platforms[0]); err == nil {
			options = append(options, remote.WithPlatform(*platform))
		}
	}
	at := r.Repository.Digest(found.Digest)
	img, err := remote.Image(at, options...)
	if err != nil {
		return Failed(r, err)
	}
	if err := tarball.WriteToFile(archive, at, img); err != nil {
		return Failed(r, err)
	}
	if img, err = tarball.ImageFromPath(archive, nil); err != nil {
		return err
	}
	return extractProgram(img, program)
}

// extractProgram writes the image's executable to a file.
func extractProgram(img v1.Image, to string) error {
	out, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	defer out.Close()
	config, err := img.ConfigFile()
	if err != nil {
		return err
	}
	flattened := mutate.Extract(img)
	index, err := indexFiles(flattened)
	flattened.Close()
	if err != nil {
		return err
	}
	name := index.findProgram(config.Config)
	if name == "" {
		return nil
	}
	files := mutate.Extract(img)
	defer files.Close()
	for all := tar.NewReader(files); ; {
		h, err := all.Next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		if h.Typeflag == tar.TypeReg && path.Join("/", h.Name) == name {
			_, err := io.Copy(out, all)
			return errors.Join(err, out.Close())
		}
	}
}
