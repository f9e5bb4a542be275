package registry

import (
	"archive/tar"
	"bytes"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
)

// layerOf returns a layer with executable files. "-> PATH" is a symbolic link, and
// "=> PATH" is a hard link.
func layerOf(t *testing.T, files map[string]string) v1.Layer {
	var b bytes.Buffer
	w := tar.NewWriter(&b)
	for name, content := range files {
		h := &tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}
		for prefix, kind := range map[string]byte{"-> ": tar.TypeSymlink, "=> ": tar.TypeLink} {
			if target, ok := strings.CutPrefix(content, prefix); ok {
				h.Typeflag, h.Linkname, h.Size = kind, target, 0
			}
		}
		if err := w.WriteHeader(h); err != nil {
			t.Fatal(err)
		}
		io.WriteString(w, content[:h.Size])
	}
	w.Close()
	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(b.Bytes())), nil })
	if err != nil {
		t.Fatal(err)
	}
	return layer
}

func TestExtractProgram(t *testing.T) {
	image, err := mutate.AppendLayers(empty.Image,
		layerOf(t, map[string]string{"bin": "-> usr/bin", "usr/bin/tini": "tini", "usr/bin/gosu": "gosu", "usr/bin/python": "python", "usr/bin/migrate": "migrate", "usr/local/bin/shop": "old shop"}),
		layerOf(t, map[string]string{"usr/local/bin/shop": "shop", "opt/v2/server": "server", "opt/current": "-> /opt/v2", "usr/bin/relative": "-> ../../opt/current/server",
			"app/hard": "=> opt/v2/server", "loop": "-> loop", "entrypoint.sh": "#!/bin/sh\nmigrate up\nexec gosu migrate \"$@\"\n", "start.sh": "#!/bin/sh\nexec \\\n  /opt/v2/server \"$@\"\n",
			"other.py": "#!/usr/bin/python\nprint()\n"}))
	if err != nil {
		t.Fatal(err)
	}
	words := strings.Fields
	for _, c := range []struct {
		config v1.Config
		want   string
	}{
		{v1.Config{Cmd: words("shop migrate")}, "shop"},
		{v1.Config{Cmd: words("server"), Env: words("PATH=/usr/bin:/opt/current")}, "server"},
		{v1.Config{Cmd: words("./hard"), WorkingDir: "/app"}, "server"},
		{v1.Config{Entrypoint: words("/bin/relative")}, "server"},
		{v1.Config{Entrypoint: words("tini -g --"), Cmd: words("/usr/local/bin/shop")}, "shop"},
		{v1.Config{Entrypoint: words("/entrypoint.sh"), Cmd: words("shop")}, "shop"},
		{v1.Config{Entrypoint: words("/bin/sh /start.sh"), Cmd: words("migrate")}, "server"},
		{v1.Config{Cmd: []string{"/bin/sh", "-c", "migrate up && PORT=80 shop --serve"}}, "shop"},
		{v1.Config{Cmd: words("python app.py migrate")}, "python"},
		{v1.Config{Cmd: words("/other.py migrate")}, ""},
		{v1.Config{Cmd: words("/loop")}, ""},
		{v1.Config{}, ""},
	} {
		configured, err := mutate.Config(image, c.config)
		if err != nil {
			t.Fatal(err)
		}
		file := filepath.Join(t.TempDir(), "program")
		err = extractProgram(configured, file)
		if got, _ := os.ReadFile(file); err != nil || string(got) != c.want {
			t.Errorf("%q %q: got %q, %v; want %q", c.config.Entrypoint, c.config.Cmd, got, err, c.want)
		}
	}
}

func FuzzFindProgram(f *testing.F) {
	f.Add("sh -c /script", "exec /link \"$@\"", "/shop")
	f.Fuzz(func(t *testing.T, command, script, link string) {
		files := imageFiles{"/shop": {executable: true}, "/link": {link: link}, "/script": {script: true, handoff: scriptHandoff(script)}}
		found := files.findProgram(v1.Config{Cmd: strings.Fields(command)})
		if file, ok := files[found]; found != "" && (!ok || file.script || file.link != "") {
			t.Errorf("found %q, which is not a program", found)
		}
	})
}
