package main

import (
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/text/encoding/unicode"
)

func TestParseRemoteURL_StripsSecrets(t *testing.T) {
	for origin, want := range map[string][2]string{
		"https://ana:secret@git.acme.example/acme/shop.git": {"https://git.acme.example/acme/shop.git", "acme/shop"},
		"ssh://git:secret@git.acme.example:2222/acme/shop":  {"ssh://git@git.acme.example:2222/acme/shop", "acme/shop"},
		"git@git.acme.example:acme/shop.git":                {"git@git.acme.example:acme/shop.git", "acme/shop"},
		"http://git.acme.example/acme/shop":                 {}, // builds reject plain HTTP
		"/srv/git/shop.git":                                 {},
		"../shop":                                           {},
		"":                                                  {},
	} {
		if address, id := parseRemoteURL(origin); address != want[0] || id != want[1] {
			t.Errorf("%q: %q, %q", origin, address, id)
		}
	}
}

func TestToDefinitionName(t *testing.T) {
	for folder, want := range map[string]string{"My Shop": "my-shop", "2048": "app-2048", "3d-viewer": "3d-viewer", "Résumé": "resume", "null": "app-null", "-": ""} {
		if got := toDefinitionName(folder); got != want {
			t.Errorf("%q: %q, want %q", folder, got, want)
		}
	}
}

func TestDetectType_FileEncodings(t *testing.T) {
	for want, files := range map[string]map[string]string{
		"the Go module shop":    {"go.mod": "\ufeffmodule shop\n", "main.go": "\ufeffpackage main\r\n"},
		"the Node package shop": {"package.json": "\ufeff" + `{"name": "shop", "scripts": {"start": "node ."}}`},
	} {
		dir := t.TempDir()
		for name, content := range files {
			if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		var p project
		if p.detectType(dir); p.About != want || p.Sort == "node" && !p.Starts {
			t.Errorf("%+v, want %s", p, want)
		}
	}
}

func TestReadSecretFile_FileEncodings(t *testing.T) {
	const secret = "0123456789abcdef"
	powershell, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(secret + "\r\n")
	if err != nil {
		t.Fatal(err)
	}
	for name, text := range map[string]string{"plain": secret + "\n", "Notepad": "\ufeff" + secret + "\r\n", "PowerShell": powershell} {
		file := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		if got, err := readSecretFile("--webhook-secret", file); got != secret {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
}
