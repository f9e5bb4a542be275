package integration_test

import (
	"archive/tar"
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	moby "github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"
)

// disableReaper turns off the testcontainers reaper, whose image cannot be pulled
// here. The tests remove their own containers.
var disableReaper = sync.OnceFunc(func() { os.Setenv("TESTCONTAINERS_RYUK_DISABLED", "true") })

// dockerClient connects to Docker, or skips the test if it is unavailable.
func dockerClient(t testing.TB) *testcontainers.DockerClient {
	t.Helper()
	if runtime.GOOS != "linux" {
		skipMissingDependency(t, "docker", "the images are built for the Linux engine on this host")
	}
	disableReaper()
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	cli, err := testcontainers.NewDockerClientWithOpts(ctx)
	if err != nil {
		skipMissingDependency(t, "docker", err.Error())
	}
	t.Cleanup(func() { cli.Close() })
	info, err := cli.Info(ctx, moby.InfoOptions{})
	if err != nil {
		skipMissingDependency(t, "docker", err.Error())
	}
	overrideHostIfLocal(info.Info.Name)
	return cli
}

// overrideHostIfLocal tells testcontainers to use localhost if Docker runs on this
// host. Inside a container, testcontainers would otherwise assume that Docker runs
// outside it.
func overrideHostIfLocal(engineHost string) {
	const override = "TESTCONTAINERS_HOST_OVERRIDE"
	if host, err := os.Hostname(); err == nil && host == engineHost && os.Getenv(override) == "" {
		os.Setenv(override, "localhost")
	}
}

// layerFile is a file or directory in an image, owned by imageUser.
type layerFile struct {
	name    string // no leading slash; a trailing slash marks a directory
	mode    int64
	content []byte
}

const imageUser = 65532

// loadImage builds a FROM scratch image from files and loads it into Docker under a
// unique tag. The image is removed when the test ends.
func loadImage(t testing.TB, cli *testcontainers.DockerClient, title string, entrypoint []string, files ...layerFile) string {
	t.Helper()
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(buildTar(t, files))), nil })
	if err != nil {
		t.Fatal(err)
	}
	img, err := mutate.AppendLayers(empty.Image, layer)
	if err != nil {
		t.Fatal(err)
	}
	config, err := img.ConfigFile()
	if err != nil {
		t.Fatal(err)
	}
	config = config.DeepCopy()
	config.OS, config.Architecture = "linux", runtime.GOARCH
	config.Config.Entrypoint, config.Config.User, config.Config.StopSignal = entrypoint, "65532:65532", "SIGTERM"
	if img, err = mutate.ConfigFile(img, config); err != nil {
		t.Fatal(err)
	}
	tag, err := name.NewTag("penstock-test/"+title+":"+randomName(), name.WithDefaultRegistry(""))
	if err != nil {
		t.Fatal(err)
	}
	var packed bytes.Buffer
	if err := tarball.Write(tag, img, &packed); err != nil {
		t.Fatal(err)
	}
	result, err := cli.ImageLoad(t.Context(), &packed)
	if err != nil {
		t.Fatal(err)
	}
	defer result.Close()
	if said, err := io.ReadAll(result); err != nil || strings.Contains(string(said), `"error"`) {
		t.Fatalf("the Docker engine does not load the image %s: %v\n%s", tag, err, said)
	}
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
		defer cancel()
		if _, err := cli.ImageRemove(ctx, tag.String(), moby.ImageRemoveOptions{Force: true}); err != nil {
			t.Errorf("the image %s stays: %v", tag, err)
		}
	})
	return tag.String()
}

func buildTar(t testing.TB, files []layerFile) []byte {
	t.Helper()
	var packed bytes.Buffer
	w := tar.NewWriter(&packed)
	for _, f := range files {
		h := &tar.Header{Name: f.name, Mode: f.mode, Size: int64(len(f.content)), Uid: imageUser, Gid: imageUser, Typeflag: tar.TypeReg}
		if strings.HasSuffix(f.name, "/") {
			h.Typeflag, h.Size = tar.TypeDir, 0
		}
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(f.content); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return packed.Bytes()
}

// layerFileFromRepo reads a repository file for use in an image.
func layerFileFromRepo(t testing.TB, path, as string) layerFile {
	t.Helper()
	return layerFileFromPath(t, filepath.Join(repoRoot(t), filepath.FromSlash(path)), as, 0o644)
}

func layerFileFromPath(t testing.TB, path, as string, mode int64) layerFile {
	t.Helper()
	p, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return layerFile{as, mode, p}
}

// layerFileFromBuild builds an executable for use in an image.
func layerFileFromBuild(t testing.TB, build func() (string, error), as string) layerFile {
	t.Helper()
	path, err := build()
	if err != nil {
		t.Fatal(err)
	}
	return layerFileFromPath(t, path, as, 0o755)
}

func randomName() string {
	var b [6]byte
	rand.Read(b[:])
	return "t" + hex.EncodeToString(b[:])
}
