package docker

import (
	"archive/tar"
	"cmp"
	"context"
	"crypto/sha256"
	"debug/elf"
	"encoding/hex"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/google/go-containerregistry/pkg/compression"
	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/workers/internal/registry"
)

// supervisorImage is the repository of the images built from the current executable.
const supervisorImage = "penstock-supervisor"

// programPath is the path of the executable in an image built from it.
const programPath = "/penstock"

// currentExecutable returns the path and digest of the running executable. On Linux
// the path stays valid even if an upgrade replaces the file.
var currentExecutable = sync.OnceValues(func() (executable, error) {
	path, err := os.Executable()
	if runtime.GOOS == "linux" {
		path = fmt.Sprintf("/proc/%d/exe", os.Getpid())
	}
	if err != nil {
		return executable{}, err
	}
	f, err := os.Open(path)
	if err != nil {
		return executable{}, err
	}
	defer f.Close()
	h := sha256.New()
	_, err = io.Copy(h, f)
	return executable{path, hex.EncodeToString(h.Sum(nil))}, err
})

type executable struct{ path, digest string }

// ensureSupervisorImage loads an image of the current executable into the engine if
// it is missing, and removes unused images of earlier versions.
func ensureSupervisorImage(ctx context.Context, c *client.Client) (string, error) {
	p, err := currentExecutable()
	if err != nil {
		return "", fmt.Errorf("cannot build the supervisor image: %w", err)
	}
	tag := supervisorImage + ":" + p.digest[:12]
	if _, err := c.ImageInspect(ctx, tag); err == nil || !cerrdefs.IsNotFound(err) {
		return tag, err
	}
	engine, err := c.ServerVersion(ctx, client.ServerVersionOptions{})
	if err != nil {
		return "", err
	}
	if engine.Os != runtime.GOOS || engine.Arch != runtime.GOARCH {
		return "", fmt.Errorf("the Docker engine runs on %s/%s but this worker runs on %s/%s; set a Penstock image for the engine's platform in the environment's target (docker: {supervisor: IMAGE})",
			engine.Os, engine.Arch, runtime.GOOS, runtime.GOARCH)
	}
	files, err := sharedLibraries(p.path)
	if err != nil {
		return "", fmt.Errorf("cannot build the supervisor image: %w", err)
	}
	files[programPath] = p.path
	if err := loadScratchImage(ctx, c, tag, files, []string{programPath}, nil); err != nil {
		return "", fmt.Errorf("cannot build the supervisor image: %w", err)
	}
	return tag, pruneSupervisorImages(ctx, c, tag)
}

// pruneSupervisorImages removes the unused supervisor images other than tag.
func pruneSupervisorImages(ctx context.Context, c *client.Client, tag string) error {
	list, err := c.ImageList(ctx, client.ImageListOptions{Filters: client.Filters{}.Add("reference", supervisorImage)})
	if err != nil {
		return err
	}
	for _, image := range list.Items {
		for _, t := range image.RepoTags {
			if short := shortTag(t); short != tag && strings.HasPrefix(short, supervisorImage+":") {
				c.ImageRemove(ctx, t, client.ImageRemoveOptions{PruneChildren: true}) // ignore the error for an image that is still in use
			}
		}
	}
	return nil
}

// sharedLibraries returns the ELF interpreter and shared libraries that ldd lists
// for a dynamically linked executable.
func sharedLibraries(path string) (map[string]string, error) {
	files := map[string]string{}
	if static, err := isStatic(path); err != nil || static {
		return files, err
	}
	out, err := exec.Command("ldd", path).Output()
	if err != nil {
		return nil, fmt.Errorf("the executable is dynamically linked and ldd cannot list its libraries (%w); build it with CGO_ENABLED=0", err)
	}
	for line := range strings.Lines(string(out)) { // lines look like "libc.so.6 => /lib/libc.so.6 (0x…)" or "/lib64/ld-linux.so.2 (0x…)"
		for _, field := range strings.Fields(line) {
			if filepath.IsAbs(field) {
				files[field] = field
			}
		}
	}
	return files, nil
}

// isStatic reports whether an executable is statically linked.
func isStatic(path string) (bool, error) {
	f, err := elf.Open(path)
	if err != nil {
		return false, err
	}
	defer f.Close()
	return !slices.ContainsFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP }), nil
}

// loadScratchImage loads a FROM scratch image into the engine, with command as its
// entrypoint. files maps paths in the image to local paths.
func loadScratchImage(ctx context.Context, c *client.Client, tag string, files map[string]string, command []string, labels map[string]string) error {
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) {
		out, in := io.Pipe()
		go func() { in.CloseWithError(writeLayer(in, files)) }()
		return out, nil
	}, tarball.WithCompression(compression.None))
	if err != nil {
		return err
	}
	image, err := mutate.AppendLayers(empty.Image, layer)
	if err != nil {
		return err
	}
	image, err = mutate.ConfigFile(image, imageConfig(image, command, labels))
	if err != nil {
		return err
	}
	ref, err := name.NewTag(tag, name.WithDefaultRegistry(""))
	if err != nil {
		return err
	}
	out, in := io.Pipe()
	defer out.Close()
	go func() { in.CloseWithError(tarball.Write(ref, image, in)) }()
	loaded, err := c.ImageLoad(ctx, out)
	if err != nil {
		return err
	}
	defer loaded.Close()
	response, err := io.ReadAll(loaded)
	if err != nil {
		return err
	}
	if _, err := c.ImageInspect(ctx, tag); err != nil {
		return fmt.Errorf("the Docker engine did not load the image: %s", cmp.Or(lastLine(string(response)), err.Error()))
	}
	return nil
}

func imageConfig(image v1.Image, command []string, labels map[string]string) *v1.ConfigFile {
	config, err := image.ConfigFile()
	if err != nil {
		config = &v1.ConfigFile{} // unreachable: the image is in memory
	}
	config = config.DeepCopy()
	config.OS, config.Architecture = "linux", runtime.GOARCH
	config.Config.Entrypoint, config.Config.Labels = command, labels
	return config
}

// writeLayer writes files as a reproducible tar layer.
func writeLayer(w io.Writer, files map[string]string) error {
	out := tar.NewWriter(w)
	for _, at := range slices.Sorted(maps.Keys(files)) {
		if err := registry.WriteProgram(out, strings.TrimPrefix(at, "/"), files[at], time.Time{}); err != nil {
			return err
		}
	}
	return out.Close()
}
