package docker

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/host"
)

// Labels of an instance's container.
const (
	labelName     = "penstock.instance"
	labelAttempt  = "penstock.attempt"
	labelRun      = "penstock.run"
	labelArtifact = "penstock.artifact"
)

// containerRuntime runs instances as containers on their environment's network.
type containerRuntime struct {
	envScope
	engine    *client.Client
	dir       string // the supervisor's data directory
	log       *slog.Logger
	logConfig container.LogConfig
}

var _ host.Instances = (*containerRuntime)(nil)

// rotatingLogConfig returns a log configuration that keeps container logs from
// filling the disk if the engine uses the json-file driver, which has no limit by
// default.
func rotatingLogConfig(ctx context.Context, engine *client.Client) (container.LogConfig, error) {
	info, err := engine.Info(ctx, client.InfoOptions{})
	if err != nil || info.Info.LoggingDriver != "json-file" {
		return container.LogConfig{}, err
	}
	return container.LogConfig{Type: "json-file", Config: map[string]string{"max-size": "10m", "max-file": "3"}}, nil
}

// Verify implements host.Instances.
func (h *containerRuntime) Verify(ctx context.Context, r deploy.Release) error {
	if _, _, err := h.findImage(ctx, h.engine, r.Artifact); err != nil {
		return fmt.Errorf("image %s not found on the Docker host: %w", r.Artifact, err)
	}
	return nil
}

// Prune implements host.Instances.
func (h *containerRuntime) Prune(inUse []string) {
	if err := h.pruneImages(context.Background(), h.engine, inUse, retainedImages); err != nil {
		h.log.Warn("cannot remove old images", "error", err)
	}
}

// Secrets implements host.Instances. Secrets are passed only as files, because the
// engine stores environment variables on disk and shows them to any API client. The
// files are world-readable because the image may run as any user.
func (h *containerRuntime) Secrets() host.Secrets {
	return host.Secrets{Dir: secretsDir, Seen: secretsDir, Perm: 0o644, Only: true}
}

// Start implements host.Instances.
func (h *containerRuntime) Start(ctx context.Context, r deploy.Release, name string, out io.WriteCloser) (host.Instance, error) {
	ref, image, err := h.findImage(ctx, h.engine, r.Artifact)
	if err != nil {
		return nil, startFailure(r, err)
	}
	var set containerOptions
	if err := deploy.Decode(r.Options, &set); err != nil {
		return nil, startFailure(r, err)
	}
	made, err := h.createContainer(ctx, r, set, ref, applicationPort(set, r, image), name)
	if err != nil {
		return nil, startFailure(r, err)
	}
	_, err = h.engine.ContainerStart(ctx, made, client.ContainerStartOptions{})
	if err == nil {
		var in *instance
		if in, err = h.inspectInstance(ctx, made); err == nil {
			go in.streamLogsUntilExit(out, time.Time{})
			return in, nil
		}
	}
	_, removed := h.engine.ContainerRemove(context.WithoutCancel(ctx), made, client.ContainerRemoveOptions{Force: true, RemoveVolumes: true})
	return nil, startFailure(r, errors.Join(err, removed))
}

func startFailure(r deploy.Release, err error) error {
	return &deploy.Failure{Code: "start_failed", Message: fmt.Sprintf("cannot start a container for %s: %v", r.Artifact, err)}
}

// applicationPort returns the port that the application listens on: the configured
// one, the only one that its image exposes, or the default.
func applicationPort(opts containerOptions, r deploy.Release, image *image.InspectResponse) int {
	if opts.ContainerPort != 0 {
		return opts.ContainerPort
	}
	if n, err := strconv.Atoi(r.Settings.Env["PORT"]); err == nil {
		return n
	}
	if image.Config != nil && len(image.Config.ExposedPorts) == 1 {
		for exposed := range image.Config.ExposedPorts {
			if p, err := network.ParsePort(exposed); err == nil && p.Proto() == network.TCP {
				return int(p.Num())
			}
		}
	}
	return defaultPort
}

// defaultPort is the application's port if none is configured or exposed.
const defaultPort = 8080

func (h *containerRuntime) createContainer(ctx context.Context, r deploy.Release, opts containerOptions, ref string, port int, name string) (string, error) {
	config, hostConfig, err := opts.toDockerConfig()
	if err != nil {
		return "", err
	}
	config.Image = ref
	maps.Copy(config.Labels, h.roleLabels(roleInstance))
	maps.Copy(config.Labels, map[string]string{labelName: name, labelAttempt: r.Attempt, labelRun: r.Run, labelArtifact: r.Artifact, labelPort: strconv.Itoa(port)})
	env := maps.Clone(r.Environ)
	maps.Copy(env, r.Settings.Env)
	env["PORT"] = strconv.Itoa(port)
	for _, name := range slices.Sorted(maps.Keys(env)) {
		config.Env = append(config.Env, name+"="+env[name])
	}
	config.Cmd = host.ExpandArgs(r.Settings.Args, config.Env)
	if len(r.Secrets) > 0 {
		hostConfig.Binds = append(slices.Clone(hostConfig.Binds), h.secretsVolume()+":"+secretsDir+":ro,z,nocopy")
	}
	hostConfig.NetworkMode, hostConfig.LogConfig = container.NetworkMode(h.resourceName()), h.logConfig
	made, err := h.createNumbered(ctx, client.ContainerCreateOptions{Config: config, HostConfig: hostConfig})
	if err != nil {
		return "", err
	}
	for _, other := range opts.Networks {
		if _, err := h.engine.NetworkConnect(ctx, other, client.NetworkConnectOptions{Container: made.ID}); err != nil {
			_, removed := h.engine.ContainerRemove(context.WithoutCancel(ctx), made.ID, client.ContainerRemoveOptions{Force: true})
			return "", errors.Join(networkError(other, err), removed)
		}
	}
	return made.ID, nil
}

// createNumbered creates a container whose name ends with the lowest free number.
func (h *containerRuntime) createNumbered(ctx context.Context, o client.ContainerCreateOptions) (client.ContainerCreateResult, error) {
	for n := 1; ; n++ {
		o.Name = fmt.Sprintf("%s-%d", h.resourceName(), n)
		if made, err := createNamedContainer(ctx, h.engine, o); !cerrdefs.IsConflict(err) || n == 1000 {
			return made, err
		}
	}
}

// toDockerConfig converts the options to the Docker API's container and host
// configuration.
func (o containerOptions) toDockerConfig() (*container.Config, *container.HostConfig, error) {
	c := &container.Config{Entrypoint: o.Command, User: o.User, Labels: maps.Clone(o.Labels)}
	if c.Labels == nil {
		c.Labels = map[string]string{}
	}
	if o.StopTimeout > 0 {
		c.StopTimeout = new(int(math.Ceil(time.Duration(o.StopTimeout).Seconds())))
	}
	h := &container.HostConfig{Binds: o.Volumes, ReadonlyRootfs: o.ReadOnly}
	if o.Init { // otherwise the engine's default applies
		h.Init = new(true)
	}
	if o.ReadOnly {
		h.Tmpfs = map[string]string{"/tmp": ""}
	}
	h.NanoCPUs = int64(o.CPUs * 1e9)
	if o.Memory == "" {
		return c, h, nil
	}
	memory, err := units.RAMInBytes(o.Memory)
	if err != nil || memory <= 0 {
		return nil, nil, fmt.Errorf("memory: invalid size %q; use a value like 512m", o.Memory)
	}
	h.Memory = memory
	return c, h, nil
}

// Adopt implements host.Instances.
func (h *containerRuntime) Adopt(ctx context.Context, keep []deploy.Release, out func(string) (io.WriteCloser, error)) (map[string][]host.Instance, error) {
	list, err := h.engine.ContainerList(ctx, client.ContainerListOptions{All: true, Filters: h.roleFilter(roleInstance)})
	if err != nil {
		return nil, err
	}
	adopted := map[string][]host.Instance{}
	for _, c := range list.Items {
		of := slices.IndexFunc(keep, func(r deploy.Release) bool { return r.Attempt == c.Labels[labelAttempt] })
		if of >= 0 && len(adopted[keep[of].Attempt]) < keep[of].Settings.Instances {
			in, err := h.adoptContainer(ctx, c, keep[of], out)
			if err == nil {
				adopted[keep[of].Attempt] = append(adopted[keep[of].Attempt], in)
				continue
			}
			h.log.Warn("cannot adopt container, replacing it", "container", c.Names, "error", err)
		}
		if err := removeContainer(ctx, h.engine, c.ID); err != nil {
			return nil, err
		}
	}
	return adopted, nil
}

// adoptContainer takes over an instance from the previous supervisor. A stopped
// container, as after a host reboot, is restarted unless it lost its in-memory
// secrets.
func (h *containerRuntime) adoptContainer(ctx context.Context, c container.Summary, r deploy.Release, open func(string) (io.WriteCloser, error)) (*instance, error) {
	if c.State != container.StateRunning {
		if _, err := os.Stat(filepath.Join(secretsDir, c.Labels[labelName])); err != nil && len(r.Secrets) > 0 {
			return nil, errors.New("the container's in-memory secrets were lost")
		}
		if _, err := h.engine.ContainerStart(ctx, c.ID, client.ContainerStartOptions{}); err != nil {
			return nil, err
		}
	}
	in, err := h.inspectInstance(ctx, c.ID)
	if err != nil {
		return nil, err
	}
	read := time.Now()
	if info, err := os.Stat(filepath.Join(h.dir, "logs", in.name+".log")); err == nil {
		read = info.ModTime()
	}
	out, err := open(in.name)
	if err != nil {
		return nil, err
	}
	go in.streamLogsUntilExit(out, read)
	return in, nil
}

// instance is a running container.
type instance struct {
	engine        *client.Client
	log           *slog.Logger
	id            string
	name          string // the supervisor's name for the instance
	containerName string
	address       string
	started       time.Time
	done          chan struct{}
	exitReason    string // valid after done is closed
	exitCode      *int   // valid after done is closed; nil if unknown
}

func (h *containerRuntime) inspectInstance(ctx context.Context, id string) (*instance, error) {
	found, err := h.engine.ContainerInspect(ctx, id, client.ContainerInspectOptions{})
	if err != nil {
		return nil, err
	}
	c := found.Container
	in := &instance{engine: h.engine, log: h.log, id: id, name: c.Config.Labels[labelName], containerName: strings.TrimPrefix(c.Name, "/"), done: make(chan struct{})}
	in.started, _ = time.Parse(time.RFC3339Nano, c.State.StartedAt)
	if at := c.NetworkSettings.Networks[h.resourceName()]; at != nil && at.IPAddress.IsValid() { // the address is invalid if the container has already exited
		in.address = net.JoinHostPort(at.IPAddress.String(), c.Config.Labels[labelPort])
	}
	return in, nil
}

// streamLogsUntilExit copies the container's logs from since onward to out until the
// container exits, and then removes it.
func (in *instance) streamLogsUntilExit(out io.WriteCloser, since time.Time) {
	ctx := context.Background()
	defer close(in.done)
	defer out.Close()
	go in.removeIfRestarted(ctx)
	for {
		copied := make(chan struct{})
		go func() {
			defer close(copied)
			in.copyLogs(ctx, out, since)
		}()
		ended := in.waitForExit(ctx)
		since = time.Now()
		if ended {
			<-copied
			break
		}
		time.Sleep(time.Second) // the engine is unreachable, but its containers may still be running
	}
	if err := removeContainer(ctx, in.engine, in.id); err != nil {
		in.log.Warn("cannot remove exited container", "container", in.containerName, "error", err)
	}
}

// waitForExit waits for the container to exit. It returns false if the engine fails
// to report the exit.
func (in *instance) waitForExit(ctx context.Context) bool {
	waited := in.engine.ContainerWait(ctx, in.id, client.ContainerWaitOptions{Condition: container.WaitConditionNotRunning})
	select {
	case end := <-waited.Result:
		in.exitReason = in.describeExit(ctx, int(end.StatusCode))
		if end.Error == nil {
			in.exitCode = new(int(end.StatusCode))
		}
		return true
	case err := <-waited.Error:
		in.exitReason = "the container was removed"
		return cerrdefs.IsNotFound(err)
	}
}

func (in *instance) describeExit(ctx context.Context, code int) string {
	found, err := in.engine.ContainerInspect(ctx, in.id, client.ContainerInspectOptions{})
	switch {
	case err == nil && found.Container.State.OOMKilled:
		return "killed: out of memory"
	case err == nil && found.Container.State.Error != "":
		return found.Container.State.Error
	case code > 128:
		return fmt.Sprintf("exit status %d (signal %d)", code, code-128)
	}
	return fmt.Sprintf("exit status %d", code)
}

func (in *instance) copyLogs(ctx context.Context, out io.Writer, since time.Time) {
	o := client.ContainerLogsOptions{ShowStdout: true, ShowStderr: true, Follow: true}
	if !since.IsZero() {
		o.Since = since.UTC().Format(time.RFC3339Nano)
	}
	logs, err := in.engine.ContainerLogs(ctx, in.id, o)
	if err != nil {
		if !cerrdefs.IsNotFound(err) {
			fmt.Fprintln(out, "cannot read the container's logs:", err)
		}
		return
	}
	defer logs.Close()
	demultiplex(out, out, logs)
}

// These methods implement host.Instance.

func (in *instance) Name() string          { return in.name }
func (in *instance) String() string        { return "container " + in.containerName }
func (in *instance) PID() int              { return 0 }
func (in *instance) Address() string       { return in.address }
func (in *instance) Started() time.Time    { return in.started }
func (in *instance) Done() <-chan struct{} { return in.done }
func (in *instance) Exit() string          { return in.exitReason }
func (in *instance) Unlucky() bool         { return false }

// ExitCode implements host.ExitCoder.
func (in *instance) ExitCode() (int, bool) {
	if in.exitCode == nil {
		return 0, false
	}
	return *in.exitCode, true
}

// Check implements host.Instance.
func (in *instance) Check(ctx context.Context, command []string) error {
	made, err := in.engine.ExecCreate(ctx, in.id, client.ExecCreateOptions{Cmd: command, AttachStdout: true, AttachStderr: true})
	if err != nil {
		return err
	}
	attached, err := in.engine.ExecAttach(ctx, made.ID, client.ExecAttachOptions{})
	if err != nil {
		return err
	}
	defer attached.Close()
	defer context.AfterFunc(ctx, attached.Close)()
	var output bytes.Buffer
	if err := demultiplex(&output, &output, attached.Reader); err != nil {
		return cmp.Or(context.Cause(ctx), err)
	}
	result, err := in.engine.ExecInspect(ctx, made.ID, client.ExecInspectOptions{})
	if err == nil && result.ExitCode != 0 {
		err = fmt.Errorf("%s: exit status %d %s", command[0], result.ExitCode, lastLine(output.String()))
	}
	return err
}

// Stop implements host.Instance.
func (in *instance) Stop() {
	for {
		_, err := in.engine.ContainerStop(context.Background(), in.id, client.ContainerStopOptions{})
		if err != nil && !cerrdefs.IsNotFound(err) {
			in.log.Warn("cannot stop container", "container", in.containerName, "error", err)
		}
		select {
		case <-in.done:
			return
		case <-time.After(5 * time.Second): // retry in case the engine was unreachable
		}
	}
}
