package registry

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/pem"
	"io"
	"maps"
	"os"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"golang.org/x/crypto/x509roots/fallback/bundle"
)

// defaultUser is the user for images whose base does not set one.
const defaultUser = "65532:65532"

// Program is the executable that an image runs on one platform.
type Program struct {
	File, Name string
	Platform   v1.Platform
}

// Pack builds an image from programs, one per platform, pushes it, and returns
// its digest. Without a base, the image also contains CA certificates and /tmp.
// The same programs always produce the same image.
func Pack(ctx context.Context, to, base Reference, programs []Program, labels map[string]string, created time.Time) (digest string, err error) {
	var images []v1.Image
	for _, p := range programs {
		img, err := pack(ctx, base, p, labels, created)
		if err != nil {
			return "", err
		}
		images = append(images, img)
	}
	var made interface {
		remote.Taggable
		Digest() (v1.Hash, error)
	} = images[0]
	if len(images) > 1 {
		index := mutate.IndexMediaType(empty.Index, types.DockerManifestList)
		for i, img := range images {
			index = mutate.AppendManifests(index, mutate.IndexAddendum{Add: img, Descriptor: v1.Descriptor{Platform: &programs[i].Platform}})
		}
		made = index
	}
	if err := remote.Push(to.Repository.Tag(to.Tag), made, Options(ctx, to.Repository.Registry)...); err != nil {
		return "", Failed(to, err)
	}
	hash, err := made.Digest()
	return hash.String(), err
}

func pack(ctx context.Context, base Reference, p Program, labels map[string]string, created time.Time) (v1.Image, error) {
	img, err := baseImage(ctx, base, p.Platform)
	if err != nil {
		return nil, err
	}
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		r, w := io.Pipe()
		go func() { w.CloseWithError(writeLayer(w, p, base.Name == "", created)) }()
		return r, nil
	})
	if err != nil {
		return nil, err
	}
	if img, err = mutate.AppendLayers(img, layer); err != nil {
		return nil, err
	}
	config, err := img.ConfigFile()
	if err != nil {
		return nil, err
	}
	config = config.DeepCopy()
	config.OS, config.Architecture, config.Variant, config.Created = p.Platform.OS, p.Platform.Architecture, p.Platform.Variant, v1.Time{Time: created.UTC()}
	config.Config.Entrypoint, config.Config.Cmd = []string{"/" + p.Name}, nil
	config.Config.User = cmp.Or(config.Config.User, defaultUser)
	if config.Config.Labels == nil {
		config.Config.Labels = map[string]string{}
	}
	maps.Copy(config.Config.Labels, labels)
	return mutate.ConfigFile(img, config)
}

// baseImage returns the base image for a platform, or an empty image if base
// has no name.
func baseImage(ctx context.Context, base Reference, platform v1.Platform) (v1.Image, error) {
	if base.Name == "" {
		return empty.Image, nil
	}
	found, err := Find(ctx, base)
	if err == nil {
		err = found.Needs(base.String(), []string{platform.String()})
	}
	if err != nil {
		return nil, err
	}
	img, err := remote.Image(base.Repository.Digest(base.Digest), append(Options(ctx, base.Repository.Registry), remote.WithPlatform(platform))...)
	if err != nil {
		return nil, Failed(base, err)
	}
	return img, nil
}

// writeLayer writes the image's layer as a tar archive.
func writeLayer(to io.Writer, p Program, noBase bool, created time.Time) error {
	w := tar.NewWriter(to)
	if noBase {
		certificates := rootCertificates()
		for _, h := range []*tar.Header{
			{Typeflag: tar.TypeDir, Name: "tmp/", Mode: 0o1777},
			{Typeflag: tar.TypeDir, Name: "etc/", Mode: 0o755}, {Typeflag: tar.TypeDir, Name: "etc/ssl/", Mode: 0o755}, {Typeflag: tar.TypeDir, Name: "etc/ssl/certs/", Mode: 0o755},
			{Typeflag: tar.TypeReg, Name: "etc/ssl/certs/ca-certificates.crt", Mode: 0o644, Size: int64(len(certificates))},
		} {
			h.ModTime = created
			if err := w.WriteHeader(h); err != nil {
				return err
			}
		}
		if _, err := w.Write(certificates); err != nil {
			return err
		}
	}
	if err := WriteProgram(w, p.Name, p.File, created); err != nil {
		return err
	}
	return w.Close()
}

// WriteProgram adds an executable file to a layer under the given name.
func WriteProgram(to *tar.Writer, name, file string, changed time.Time) error {
	f, err := os.Open(file)
	if err != nil {
		return err
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	if err := to.WriteHeader(&tar.Header{Typeflag: tar.TypeReg, Name: name, Mode: 0o755, Size: info.Size(), ModTime: changed}); err != nil {
		return err
	}
	_, err = io.Copy(to, f)
	return err
}

// rootCertificates returns the trusted root certificates in PEM format.
func rootCertificates() []byte {
	var out bytes.Buffer
	for root := range bundle.Roots() {
		if root.Constraint == nil {
			_ = pem.Encode(&out, &pem.Block{Type: "CERTIFICATE", Bytes: root.Certificate})
		}
	}
	return out.Bytes()
}
