//go:build unix

package local_test

import (
	"fmt"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/penstock-cd/penstock/workers/deploy/internal/conformance"
)

func TestTheTargetConforms(t *testing.T) {
	t.Parallel()
	conformance.Run(t, newConformanceSite)
}

func TestRunOnce(t *testing.T) {
	t.Parallel()
	site := newConformanceSite(t)
	site.Target["env"] = map[string]any{"GREETING": "hello"}
	conformance.RunOnce(t, site)
}

func newConformanceSite(t *testing.T) *conformance.Site {
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	b := newFixture(t)
	return &conformance.Site{Driver: b.driver, Kind: "local", Target: b.target, Artifacts: b.artifacts, HealthCommand: []string{"true"},
		Artifact: func(version, mode string) string {
			digest, _, err := b.artifacts.Put(t.Context(), version, strings.NewReader(fmt.Sprintf("#!/bin/sh\nHOST=127.0.0.1 exec '%s' conform %s %s \"$@\"\n", self, version, mode)))
			if err != nil {
				t.Fatal(err)
			}
			return digest
		},
		Running: func() []string {
			list := []string{}
			for _, g := range b.status().Groups {
				for range g.Instances {
					list = append(list, g.Artifact)
				}
			}
			return list
		},
		Kill: func() {
			supervisor := b.status().Supervisor
			syscall.Kill(supervisor, syscall.SIGKILL)
			eventually(t, "the supervisor has ended", func() bool { return !alive(supervisor) })
		},
	}
}
