package docker

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy/internal/conformance"
)

// TestMain runs the test binary as one of the helper programs if its first argument
// names one.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 {
		switch os.Args[1] {
		case "supervise":
			os.Exit(Main(os.Args[3:]))
		case "conform":
			conformance.Main(os.Args[2:])
		case "inspect": // appends its variables and the file /conf/app to /data/log
			conf, _ := os.ReadFile("/conf/app")
			line := os.Getenv("DB") + " " + os.Getenv("MODE") + " " + string(conf) + "\n"
			earlier, _ := os.ReadFile("/data/log")
			if os.WriteFile("/data/log", append(earlier, line...), 0o644) != nil {
				os.Exit(1)
			}
			os.Exit(0)
		case "dial":
			dialStdio(os.Args[2])
		case "careless":
			leakyAppMain()
		case "healthy":
			os.Exit(0)
		case "worker":
			workerMain(os.Args[2], os.Args[3])
		}
	}
	code := conformance.Tests(m)
	if err := unpinSupervisorImage(); err != nil {
		fmt.Fprintln(os.Stderr, err)
		code = 1
	}
	os.Exit(code)
}

// pinSupervisorImage creates a stopped container from the supervisor image, so that
// one test's cleanup does not remove the image that the next test needs.
// unpinSupervisorImage removes both.
var pinSupervisorImage = sync.OnceValue(func() error {
	ctx := context.Background()
	c, _, err := connectEngine(ctx, "")
	if err != nil {
		return err
	}
	defer c.Close()
	image, err := ensureSupervisorImage(ctx, c)
	if err != nil {
		return err
	}
	made, err := c.ContainerCreate(ctx, client.ContainerCreateOptions{Image: image})
	if err != nil {
		return err
	}
	unpinSupervisorImage = func() error {
		c, _, err := connectEngine(ctx, "")
		if err != nil {
			return err
		}
		defer c.Close()
		return errors.Join(removeContainer(ctx, c, made.ID), pruneSupervisorImages(ctx, c, ""))
	}
	return nil
})

var unpinSupervisorImage = func() error { return nil }

// requireDocker connects to the local Docker engine, or skips the test.
func requireDocker(t *testing.T) *client.Client {
	t.Helper()
	c, _, err := connectEngine(t.Context(), "")
	if err == nil && runtime.GOOS != "linux" {
		err = errors.New("the test images contain this executable, which must be built for Linux")
	}
	if err != nil {
		if slices.Contains(strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ","), "docker") {
			t.Fatal(err)
		}
		t.Skip("no Docker engine: ", err)
	}
	if err := pinSupervisorImage(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

// newTestDriver returns a Driver for a new installation, whose containers, networks,
// volumes and images are removed when the test ends.
func newTestDriver(t *testing.T) *Driver {
	t.Helper()
	name := "test-" + strings.ToLower(rand.Text()[:8])
	d := New(Options{Dir: t.TempDir()})
	d.Greet(events.ServerInfo{Installation: name})
	t.Cleanup(func() {
		ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
		defer cancel()
		if err := d.Down(ctx); err != nil {
			t.Error(err)
		}
	})
	return d
}

// listContainers returns an environment's running containers with a role.
func listContainers(t *testing.T, c *client.Client, s envScope, role string) []container.Summary {
	t.Helper()
	filters := client.Filters{}
	for name, value := range s.roleLabels(role) {
		filters = filters.Add("label", name+"="+value)
	}
	list, err := c.ContainerList(t.Context(), client.ContainerListOptions{Filters: filters})
	if err != nil {
		t.Fatal(err)
	}
	return list.Items
}

// buildTestImage returns an artifact that runs the test binary with args.
func buildTestImage(t *testing.T, d *Driver, args ...string) string {
	t.Helper()
	artifact, err := d.Program(t.Context(), args...)
	if err != nil {
		t.Fatal(err)
	}
	return artifact
}
