package docker

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"net/url"
	"runtime"
	"strconv"
	"strings"
	"sync"
	"time"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/api/pkg/stdcopy"
	"github.com/moby/moby/api/types/container"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/network"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// Labels of the resources that this target creates.
const (
	labelInstallation = "penstock.installation"
	labelEnvironment  = "penstock.environment"
	labelRole         = "penstock.role"
	labelSpec         = "penstock.spec" // on a supervisor: the digest of its supervisorSpec
	labelPort         = "penstock.port" // on a supervisor: its router's published port

	roleSupervisor = "supervisor"
	roleInstance   = "instance"
)

// Paths and ports in a supervisor's container.
const (
	dataDir    = "/data"
	secretsDir = "/run/penstock" // also mounted in instances
	socketPath = "/var/run/docker.sock"
	routerPort = 8080
)

// envScope identifies one environment of one installation on a Docker host.
type envScope struct{ installation, environment string }

// resourceName returns the unique, readable name of the environment's supervisor,
// network and volume.
func (s envScope) resourceName() string {
	return "penstock-" + strings.ReplaceAll(events.Token(s.environment), "=", ".") + "-" + s.shortHash()
}

// secretsVolume returns the name of the tmpfs volume for secrets. The volume is
// empty when none of the environment's containers is running.
func (s envScope) secretsVolume() string { return s.resourceName() + "-secrets" }

func (s envScope) shortHash() string {
	sum := sha256.Sum256([]byte(s.installation + "/" + s.environment))
	return hex.EncodeToString(sum[:3])
}

// candidatePort returns a host port for an environment that has none configured. It
// is deterministic, so a removed and redeployed environment gets the same port, and
// lies below the ephemeral port range.
func (s envScope) candidatePort(try int) int {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %d", s.resourceName(), try))
	return 20000 + int(binary.BigEndian.Uint16(sum[:]))%12000
}

func (s envScope) roleLabels(role string) map[string]string {
	return map[string]string{labelInstallation: s.installation, labelEnvironment: s.environment, labelRole: role}
}

// roleFilter returns a filter for the environment's resources with a role.
func (s envScope) roleFilter(role string) client.Filters {
	f := client.Filters{}
	for name, value := range s.roleLabels(role) {
		f = f.Add("label", name+"="+value)
	}
	return f
}

// dockerHost is a worker's connection to one Docker host of an environment.
type dockerHost struct {
	config          config
	host            string // as written in the target
	getInstallation func(context.Context) (string, error)
	readOnly        bool // never start or replace the supervisor

	mu sync.Mutex // guards the fields below
	envScope
	engine   *client.Client // nil until connected
	endpoint endpoint
	port     string // the router's published port
}

// publishedURL returns the environment's URL as reachable from the worker.
func (s *dockerHost) publishedURL() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	at := s.endpoint.hostname()
	if bind, err := parseBindAddress(s.config.Bind); at == loopback && err == nil && bind.IsValid() && !bind.IsUnspecified() {
		at = bind.String()
	}
	return "http://" + net.JoinHostPort(at, s.port)
}

func (s *dockerHost) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.engine != nil {
		s.engine.Close()
	}
}

// supervisorSpec is the configuration of a supervisor's container. When it changes,
// the container is replaced while the instances keep running.
type supervisorSpec struct {
	Image    string   `json:"image"`
	Socket   string   `json:"socket"`
	Bind     string   `json:"bind"`
	Port     int      `json:"port"`
	Networks []string `json:"networks"`
}

func (s supervisorSpec) digest() string {
	text, _ := json.Marshal(s) // encoding strings and numbers cannot fail
	sum := sha256.Sum256(text)
	return hex.EncodeToString(sum[:8])
}

// desiredSpec returns the spec that the supervisor should have, after making its
// image available.
func (s *dockerHost) desiredSpec(ctx context.Context) (supervisorSpec, error) {
	image, err := s.config.Supervisor, error(nil)
	if image == "" {
		image, err = ensureSupervisorImage(ctx, s.engine)
	} else if _, missing := s.engine.ImageInspect(ctx, image); cerrdefs.IsNotFound(missing) {
		err = pullImage(ctx, s.engine, image)
	}
	return supervisorSpec{image, s.engineSocketPath(), s.config.Bind, s.config.Port, s.config.Networks}, err
}

// engineSocketPath returns the path of the engine's socket on its host.
func (s *dockerHost) engineSocketPath() string {
	if s.config.Socket != "" {
		return s.config.Socket
	}
	if u, err := url.Parse(s.endpoint.host); err == nil && u.Scheme == "unix" && runtime.GOOS == "linux" {
		return u.Path
	}
	return socketPath
}

// inspectSupervisor returns the supervisor's container, or nil if there is none.
func (s *dockerHost) inspectSupervisor(ctx context.Context) (*container.InspectResponse, error) {
	found, err := s.engine.ContainerInspect(ctx, s.resourceName(), client.ContainerInspectOptions{})
	if cerrdefs.IsNotFound(err) {
		return nil, nil
	}
	return &found.Container, err
}

// ensureSupervisor returns the supervisor's container, after starting or replacing
// it if it is not running or does not match the environment's target.
func (s *dockerHost) ensureSupervisor(ctx context.Context) (*container.InspectResponse, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if err := s.connectLocked(ctx); err != nil {
		return nil, err
	}
	if s.readOnly {
		existing, err := s.inspectSupervisor(ctx)
		if err == nil && (existing == nil || !existing.State.Running) {
			err = fmt.Errorf("environment %q is not running on the Docker host", s.environment)
		}
		return existing, err
	}
	for try := 0; try < 5; try++ {
		want, err := s.desiredSpec(ctx)
		if err != nil {
			return nil, err
		}
		existing, err := s.inspectSupervisor(ctx)
		if err != nil {
			return nil, err
		}
		same := existing != nil && existing.Config.Labels[labelSpec] == want.digest()
		if same && existing.State.Running {
			s.port = existing.Config.Labels[labelPort]
			return existing, nil
		}
		if same {
			_, err = s.engine.ContainerStart(ctx, existing.ID, client.ContainerStartOptions{})
		} else {
			err = s.replaceSupervisor(ctx, existing, want)
		}
		if err != nil && (try == 3 || !cerrdefs.IsConflict(err) && !cerrdefs.IsNotFound(err)) { // retry if another worker created or removed something concurrently
			return nil, err
		}
	}
	return nil, s.crashLoopError()
}

func (s *dockerHost) crashLoopError() error {
	return fmt.Errorf("the environment's supervisor keeps exiting; run `docker logs %s` on the Docker host to see why", s.resourceName())
}

// connectLocked connects to the engine if needed. The caller must hold s.mu.
func (s *dockerHost) connectLocked(ctx context.Context) (err error) {
	if s.engine != nil {
		return nil
	}
	if s.installation, err = s.getInstallation(ctx); err == nil {
		s.engine, s.endpoint, err = connectEngine(ctx, s.host)
	}
	return err
}

// replaceSupervisor replaces the old supervisor with a new one. If the new one fails
// to start, the old one is restarted.
func (s *dockerHost) replaceSupervisor(ctx context.Context, old *container.InspectResponse, want supervisorSpec) error {
	if err := s.ensureNetwork(ctx); err != nil {
		return err
	}
	next := s.resourceName() + "-next"
	if err := removeContainer(ctx, s.engine, next); err != nil { // remove any container left by a worker that died during a replacement
		return err
	}
	chosen := want.Port
	if chosen == 0 && old != nil {
		chosen, _ = strconv.Atoi(old.Config.Labels[labelPort])
	}
	for try := 0; ; try++ {
		port := chosen
		if port == 0 {
			port = s.candidatePort(try)
		}
		id, err := s.createSupervisor(ctx, next, want, port)
		if err != nil {
			return err
		}
		if err = s.swapContainers(ctx, old, id); err == nil {
			return s.promoteContainer(context.WithoutCancel(ctx), old, id)
		}
		_, removed := s.engine.ContainerRemove(context.WithoutCancel(ctx), id, client.ContainerRemoveOptions{Force: true})
		if !isPortInUse(err) || removed != nil {
			return errors.Join(err, removed)
		}
		if want.Port != 0 || try == 20 {
			return &deploy.Failure{Code: "port_unavailable", Retryable: true,
				Message: fmt.Sprintf("port %d on the Docker host is in use%s; free it, or give the environment another port", port, s.describePortOwner(ctx, port))}
		}
		chosen = 0
	}
}

func isPortInUse(err error) bool {
	return strings.Contains(err.Error(), "port is already allocated") || strings.Contains(err.Error(), "address already in use")
}

// describePortOwner returns a phrase that names the container using a port, or "".
func (s *dockerHost) describePortOwner(ctx context.Context, port int) string {
	list, err := s.engine.ContainerList(ctx, client.ContainerListOptions{Filters: client.Filters{}.Add("publish", strconv.Itoa(port))})
	if err != nil || len(list.Items) == 0 {
		return ""
	}
	return fmt.Sprintf(" by container %s", strings.TrimPrefix(list.Items[0].Names[0], "/"))
}

// swapContainers stops the old container and starts container id.
func (s *dockerHost) swapContainers(ctx context.Context, old *container.InspectResponse, id string) error {
	ctx = context.WithoutCancel(ctx) // a cancellation must not leave both containers stopped
	if old != nil {
		if _, err := s.engine.ContainerStop(ctx, old.ID, client.ContainerStopOptions{}); err != nil {
			return err
		}
	}
	if _, err := s.engine.ContainerStart(ctx, id, client.ContainerStartOptions{}); err != nil {
		if old != nil {
			_, restartErr := s.engine.ContainerStart(ctx, old.ID, client.ContainerStartOptions{})
			err = errors.Join(err, restartErr)
		}
		return err
	}
	return nil
}

// promoteContainer removes the old container and gives its name to the running
// container id.
func (s *dockerHost) promoteContainer(ctx context.Context, old *container.InspectResponse, id string) error {
	if old != nil {
		if err := removeContainer(ctx, s.engine, old.ID); err != nil {
			return err
		}
	}
	_, err := s.engine.ContainerRename(ctx, id, client.ContainerRenameOptions{NewName: s.resourceName()})
	return err
}

func (s *dockerHost) ensureNetwork(ctx context.Context) error {
	_, err := s.engine.NetworkInspect(ctx, s.resourceName(), client.NetworkInspectOptions{})
	if cerrdefs.IsNotFound(err) {
		_, err = s.engine.NetworkCreate(ctx, s.resourceName(), client.NetworkCreateOptions{Driver: "bridge", Labels: s.roleLabels(roleSupervisor)})
	}
	return err
}

// ensureVolumes creates the environment's volumes if they are missing. Podman ignores
// the options of a volume that a mount creates, and would keep the secrets on disk.
func (s *dockerHost) ensureVolumes(ctx context.Context) error {
	labels := s.roleLabels(roleSupervisor)
	if _, err := s.engine.VolumeCreate(ctx, client.VolumeCreateOptions{Name: s.resourceName(), Labels: labels}); err != nil {
		return err
	}
	_, err := s.engine.VolumeCreate(ctx, client.VolumeCreateOptions{Name: s.secretsVolume(), Labels: labels,
		Driver: "local", DriverOpts: map[string]string{"type": "tmpfs", "device": "tmpfs", "o": "mode=0755,nosuid,nodev,noexec"}})
	return err
}

// createSupervisor creates a supervisor's container, which mounts only the engine's
// socket and the environment's volumes. Stopping it kills it immediately, so its
// instances keep running for the next supervisor to adopt.
func (s *dockerHost) createSupervisor(ctx context.Context, name string, want supervisorSpec, port int) (string, error) {
	labels := s.roleLabels(roleSupervisor)
	labels[labelSpec], labels[labelPort] = want.digest(), strconv.Itoa(port)
	exposed := network.MustParsePort(strconv.Itoa(routerPort) + "/tcp")
	bind, err := parseBindAddress(want.Bind)
	if err != nil {
		return "", err
	}
	limits, err := rotatingLogConfig(ctx, s.engine)
	if err != nil {
		return "", err
	}
	if err := s.ensureVolumes(ctx); err != nil {
		return "", err
	}
	made, err := createNamedContainer(ctx, s.engine, client.ContainerCreateOptions{Name: name,
		Config: &container.Config{
			Image: want.Image, Labels: labels, User: "0:0", StopSignal: "SIGKILL", ExposedPorts: network.PortSet{exposed: {}},
			Cmd: []string{"supervise", "docker", "--installation", s.installation, "--environment", s.environment},
		},
		HostConfig: &container.HostConfig{
			RestartPolicy: container.RestartPolicy{Name: container.RestartPolicyAlways},
			PortBindings:  network.PortMap{exposed: {{HostIP: bind, HostPort: strconv.Itoa(port)}}},
			NetworkMode:   container.NetworkMode(s.resourceName()),
			LogConfig:     limits,
			Mounts: []mount.Mount{
				{Type: mount.TypeBind, Source: want.Socket, Target: socketPath},
				{Type: mount.TypeVolume, Source: s.resourceName(), Target: dataDir},
				{Type: mount.TypeVolume, Source: s.secretsVolume(), Target: secretsDir, VolumeOptions: &mount.VolumeOptions{NoCopy: true}},
			},
			ReadonlyRootfs: true, Tmpfs: map[string]string{"/tmp": ""}, CapDrop: []string{"ALL"},
			SecurityOpt: []string{"no-new-privileges", "label=disable"}, // SELinux would otherwise deny access to the socket
			UsernsMode:  "host",
		}})
	if err != nil {
		return "", fmt.Errorf("cannot create the environment's supervisor container: %w", err)
	}
	for _, other := range want.Networks {
		if _, err := s.engine.NetworkConnect(ctx, other, client.NetworkConnectOptions{Container: made.ID, EndpointConfig: &network.EndpointSettings{Aliases: []string{s.resourceName()}}}); err != nil {
			_, removed := s.engine.ContainerRemove(context.WithoutCancel(ctx), made.ID, client.ContainerRemoveOptions{Force: true})
			return "", errors.Join(networkError(other, err), removed)
		}
	}
	return made.ID, nil
}

func networkError(name string, err error) error {
	if cerrdefs.IsNotFound(err) {
		return fmt.Errorf("network %q not found on the Docker host; create it with: docker network create %s", name, name)
	}
	return fmt.Errorf("network %q: %w", name, err)
}

func parseBindAddress(text string) (netip.Addr, error) {
	if text == "" {
		return netip.Addr{}, nil
	}
	a, err := netip.ParseAddr(text)
	if err != nil {
		return a, fmt.Errorf("bind: invalid IP address %q; use a value like 127.0.0.1", text)
	}
	return a, nil
}

// Dial implements host.Site. It runs a command in the supervisor's container that
// proxies to the control socket. It retries while the engine restarts the container.
func (s *dockerHost) Dial(ctx context.Context) (net.Conn, error) {
	for until := time.Now().Add(supervisorStartTimeout); ; {
		c, err := s.dialOnce(ctx)
		if !cerrdefs.IsConflict(err) && !errors.Is(err, errNoHandshake) || ctx.Err() != nil {
			return c, err
		}
		if time.Now().After(until) {
			return nil, s.crashLoopError()
		}
		time.Sleep(100 * time.Millisecond)
	}
}

func (s *dockerHost) dialOnce(ctx context.Context) (net.Conn, error) {
	supervisor, err := s.ensureSupervisor(ctx)
	if err != nil {
		return nil, err
	}
	command := append(supervisor.Config.Entrypoint[:len(supervisor.Config.Entrypoint):len(supervisor.Config.Entrypoint)], "supervise", "docker", "--talk")
	made, err := s.engine.ExecCreate(ctx, supervisor.ID, client.ExecCreateOptions{Cmd: command, AttachStdin: true, AttachStdout: true, AttachStderr: true})
	if err != nil {
		return nil, err
	}
	attached, err := s.engine.ExecAttach(ctx, made.ID, client.ExecAttachOptions{})
	if err != nil { // the engine returns an untyped error if the container has just exited
		return nil, fmt.Errorf("%w: %w", errNoHandshake, err)
	}
	c := newExecConn(attached.HijackedResponse)
	defer context.AfterFunc(ctx, func() { c.Close() })()
	first := make([]byte, 1)
	if _, err := io.ReadFull(c, first); err != nil || first[0] != handshakeByte {
		c.Close()
		return nil, errNoHandshake
	}
	return c, nil
}

// errNoHandshake means that the supervisor's container exited before the connection
// was established.
var errNoHandshake = errors.New("the environment's supervisor is not responding")

// execConn is a connection through a command in a container, whose stdout and stderr
// are multiplexed in one stream.
type execConn struct {
	net.Conn
	stdout *io.PipeReader
}

func newExecConn(r client.HijackedResponse) *execConn {
	out, in := io.Pipe()
	go func() {
		var stderr strings.Builder
		err := demultiplex(in, &stderr, r.Reader)
		if err == nil && stderr.Len() > 0 {
			err = errors.New("environment supervisor: " + lastLine(stderr.String()))
		}
		in.CloseWithError(err)
	}()
	return &execConn{r.Conn, out}
}

func (t *execConn) Read(p []byte) (int, error) { return t.stdout.Read(p) }

func (t *execConn) Close() error {
	t.stdout.Close()
	return t.Conn.Close()
}

// demultiplex splits a Docker stream into stdout and stderr.
func demultiplex(out, errors io.Writer, both io.Reader) error {
	_, err := stdcopy.StdCopy(out, errors, both)
	return err
}

func lastLine(text string) string {
	lines := strings.Split(strings.TrimSpace(text), "\n")
	return strings.TrimSpace(lines[len(lines)-1])
}
