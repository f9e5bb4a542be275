package main

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workflows/parse"
)

func TestAmbiguousContainerPort(t *testing.T) {
	for dockerfile, want := range map[string]string{
		"FROM a\n":                                      "",
		"FROM a\nEXPOSE 3000\n":                         "",
		"FROM a\nexpose 3000/tcp\nEXPOSE 9090\n":        "3000",
		"FROM a\nEXPOSE 53/udp \\\n  80\n":              "80",
		"FROM a\nEXPOSE 5173\nFROM b\nEXPOSE 80\n":      "80",
		"FROM a AS base\nEXPOSE 3000 9090\nFROM base\n": "3000",
		"FROM a\nEXPOSE $PORT $ADMIN_PORT\n":            "",
	} {
		if got := ambiguousContainerPort(dockerfile); got != want {
			t.Errorf("%q: got %q, want %q", dockerfile, got, want)
		}
	}
}

func TestChoosePorts_SkipsUsedPorts(t *testing.T) {
	p := project{Name: "shop"}
	if err := p.choosePorts(nil, func(int) bool { return true }); err != nil {
		t.Fatal(err)
	}
	first := p.ProductionPort
	if err := p.choosePorts(map[int]bool{first + 1: true}, func(port int) bool { return port != first+2 }); err != nil || p.ProductionPort != first+4 || p.StagingPort != first+5 {
		t.Errorf("got ports %d and %d, starting from %d: %v", p.ProductionPort, p.StagingPort, first, err)
	}
	if err := p.choosePorts(nil, func(int) bool { return false }); err == nil {
		t.Error("no error although no port is free")
	}
}

func TestDockerPorts(t *testing.T) {
	set, _ := parse.Files([]parse.File{{Name: "environments.yaml", Content: []byte(
		"apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: cart}\nspec: {target: {docker: {port: 12000}}}\n")}})
	if got := (&runningServer{catalog: set.Catalog()}).dockerPorts(); len(got) != 1 || !got[12000] {
		t.Errorf("got %v, want port 12000", got)
	}
}

func TestDeclaredVolumes(t *testing.T) {
	got := declaredVolumes("FROM a\nVOLUME /data\nvolume [\"/var/lib/shop/\",\"/data\"]\nVOLUME $HOME\n# VOLUME /unused\n")
	if want := "data:/data var-lib-shop:/var/lib/shop/"; strings.Join(got, " ") != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
