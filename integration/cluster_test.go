package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/moby/moby/api/types/container"
	dockernet "github.com/moby/moby/api/types/network"
	moby "github.com/moby/moby/client"
	"github.com/testcontainers/testcontainers-go"
	"github.com/testcontainers/testcontainers-go/network"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// clusterDefinitions defines workflows that run in FROM scratch containers. Each
// task uses the penstock binary to send a request to the test's ledger, which counts
// it. If a worker is lost during a task, the run ends in the state "unclear".
const clusterDefinitions = `
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: harbour}
spec: {}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: road}
spec:
  inputs: {change: {type: string}}
  triggers:
    - {event: com.example.change.merged, inputs: {change: '${{ event.data.change }}'}}
  initial: build
  states:
    build:
      task: command
      with: {run: [/penstock, healthcheck, --url, 'LEDGER/${{ run.id }}/build']}
      next: approve
      onFail: broken
      onInconclusive: unclear
    approve:
      approval: {quorum: [{role: releaser, count: 2}], expires: 1h}
      next: ship
      onFail: broken
    ship:
      task: command
      environment: harbour
      with: {run: [/penstock, healthcheck, --url, 'LEDGER/${{ run.id }}/ship']}
      next: done
      onFail: broken
      onInconclusive: unclear
    done: {final: succeeded}
    broken: {final: failed}
    unclear: {final: failed}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: hold}
spec:
  initial: ask
  states:
    ask:
      approval: {quorum: [{role: releaser, count: 1}], expires: 1h}
      next: done
      onFail: broken
    done: {final: succeeded}
    broken: {final: failed}
`

// node is a container in the cluster.
type node struct {
	name      string
	id        string
	container testcontainers.Container
}

// cluster is three NATS servers, engines, and workers, each in a container. Clients
// connect from the host.
type cluster struct {
	t                         *testing.T
	docker                    *testcontainers.DockerClient
	busNetwork, routesNetwork string // one network for all containers, and one between the NATS servers
	nats, engines, workers    []*node
	password                  string
	url                       string // NATS server URLs, as seen from the host
	mu                        sync.Mutex
	effects                   map[string]int // number of executions by "run/state"
	natsImage, image          string
}

// newCluster starts all containers and waits until the cluster is ready.
func newCluster(t *testing.T, engines, workers int) *cluster {
	t.Helper()
	c := &cluster{t: t, docker: dockerClient(t), password: "p" + randomName(), effects: map[string]int{}}
	c.busNetwork = newPrivateNetwork(t)
	routes, err := network.New(t.Context(), network.WithInternal())
	requireNoError(t, err)
	testcontainers.CleanupNetwork(t, routes)
	c.routesNetwork = routes.Name
	home := []layerFile{{"tmp/", 0o1777, nil}, {"data/", 0o700, nil}}
	c.natsImage = loadImage(t, c.docker, "nats", []string{"/nats-server"}, append(home, layerFileFromBuild(t, buildNATS, "nats-server"),
		layerFileFromRepo(t, "deployments/nats.conf", "nats.conf"), layerFileFromRepo(t, "deployments/compose/cluster.conf", "cluster.conf"))...)
	definitions := rolesYAML + strings.ReplaceAll(clusterDefinitions, "LEDGER", c.startLedgerServer())
	c.image = loadImage(t, c.docker, "penstock", []string{"/penstock"}, append(home, layerFileFromBuild(t, buildPenstock, "penstock"),
		layerFile{"definitions/", 0o755, nil}, layerFile{"definitions/all.yaml", 0o644, []byte(definitions)},
		layerFileFromRepo(t, "deployments/compose/external.json", "external.json"), layerFileFromRepo(t, "deployments/compose/worker.json", "worker.json"))...)
	c.startNATS()
	for i := range engines {
		c.engines = append(c.engines, c.startEngine(fmt.Sprint("engine-", i+1)))
	}
	for _, n := range c.engines {
		c.waitEngineReady(n)
	}
	for i := range workers {
		c.workers = append(c.workers, c.startContainer(fmt.Sprint("worker-", i+1), testcontainers.ContainerRequest{Image: c.image,
			Cmd: []string{"worker", "--kinds", "command", "--credential", "/worker.json"},
			Env: map[string]string{"NATS_URL": "nats://nats:4222", "NATS_PASSWORD": c.password}}))
	}
	return c
}

// startLedgerServer starts the in-process HTTP server to which tasks report, by
// requesting /RUN/STATE. Containers reach it at the host's gateway address.
func (c *cluster) startLedgerServer() (url string) {
	c.t.Helper()
	found, err := c.docker.NetworkInspect(c.t.Context(), c.busNetwork, moby.NetworkInspectOptions{})
	requireNoError(c.t, err)
	host := found.Network.IPAM.Config[0].Gateway.String()
	l, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	requireNoError(c.t, err)
	s := &http.Server{Handler: http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.effects[strings.Trim(r.URL.Path, "/")]++
	})}
	go s.Serve(l)
	c.t.Cleanup(func() { s.Close() })
	return "http://" + l.Addr().String()
}

func (c *cluster) startNATS() {
	c.t.Helper()
	var urls []string
	for i := range 3 {
		name := fmt.Sprint("nats-", i+1)
		_, port, err := net.SplitHostPort(freeAddress(c.t))
		requireNoError(c.t, err)
		env := map[string]string{"PENSTOCK_SERVER_NAME": name, "PENSTOCK_STORE_DIR": "/data"}
		for _, who := range natsUsers {
			env["PENSTOCK_"+who+"_PASSWORD"] = c.password
		}
		c.nats = append(c.nats, c.startContainer(name, testcontainers.ContainerRequest{Image: c.natsImage, Cmd: []string{"-c", "/cluster.conf", "-m", "8222"}, Env: env,
			ExposedPorts: []string{"4222/tcp", "8222/tcp"}, Networks: []string{c.routesNetwork},
			NetworkAliases: map[string][]string{c.busNetwork: {"nats"}, c.routesNetwork: {name + ".routes"}}}, port))
		urls = append(urls, "nats://127.0.0.1:"+port)
	}
	c.url = strings.Join(urls, ",")
	for _, n := range c.nats {
		c.waitHealthy(n, "8222/tcp", "/healthz")
	}
}

func (c *cluster) startEngine(name string) *node {
	c.t.Helper()
	return c.startContainer(name, testcontainers.ContainerRequest{Image: c.image,
		Cmd: []string{"server", "--no-remember", "--data", "/data", "--nats", "/external.json", "--replicas", "3", "--workflows", "/definitions", "--http", "0.0.0.0:8420"},
		Env: map[string]string{"PENSTOCK_ENGINE_PASSWORD": c.password}, ExposedPorts: []string{"8420/tcp"},
		NetworkAliases: map[string][]string{c.busNetwork: {name}},
	})
}

// startContainer creates and starts a container. If natsPort is given, the
// container's NATS port is bound to that host port, also across restarts.
func (c *cluster) startContainer(name string, r testcontainers.ContainerRequest, natsPort ...string) *node {
	c.t.Helper()
	r.Networks = append([]string{c.busNetwork}, r.Networks...)
	r.HostConfigModifier = func(h *container.HostConfig) {
		h.CapDrop = []string{"ALL"}
		h.SecurityOpt = []string{"no-new-privileges:true"}
		h.RestartPolicy = container.RestartPolicy{Name: container.RestartPolicyUnlessStopped} // use the same restart policy as docker-compose.yml
		for _, port := range natsPort {
			h.PortBindings = dockernet.PortMap{dockernet.MustParsePort("4222/tcp"): {{HostPort: port}}, dockernet.MustParsePort("8222/tcp"): {{}}}
		}
	}
	made, err := testcontainers.GenericContainer(c.t.Context(), testcontainers.GenericContainerRequest{ContainerRequest: r, Started: true})
	testcontainers.CleanupContainer(c.t, made)
	if err != nil {
		c.t.Fatalf("container %s: %v\n%s", name, err, containerLogs(made))
	}
	c.t.Cleanup(func() {
		if !c.t.Failed() {
			return
		}
		logs, enough := containerLogs(made), 6000
		if strings.HasPrefix(name, "engine") {
			enough = 60_000
		}
		c.t.Logf("%s said: %s", name, logs[max(0, len(logs)-enough):])
	})
	return &node{name, made.GetContainerID(), made}
}

// The fault injectors below run outside the test goroutine, so they must not call
// t.Fatal.

func (c *cluster) kill(n *node, signal string) {
	_, err := c.docker.ContainerKill(c.t.Context(), n.id, moby.ContainerKillOptions{Signal: signal})
	c.checkFaultError(n, "kill "+signal, err)
}

func (c *cluster) start(n *node) {
	_, err := c.docker.ContainerStart(c.t.Context(), n.id, moby.ContainerStartOptions{})
	c.checkFaultError(n, "start", err)
}

// restart stops a container gracefully and starts it again.
func (c *cluster) restart(n *node) {
	_, err := c.docker.ContainerStop(c.t.Context(), n.id, moby.ContainerStopOptions{Timeout: new(40)})
	c.checkFaultError(n, "stop", err)
	c.start(n)
}

// pause freezes a container for d. To its processes, this looks like SIGSTOP.
func (c *cluster) pause(n *node, d time.Duration) {
	_, err := c.docker.ContainerPause(c.t.Context(), n.id, moby.ContainerPauseOptions{})
	c.checkFaultError(n, "pause", err)
	time.Sleep(d) // keep the container paused for the length of the fault
	_, err = c.docker.ContainerUnpause(c.t.Context(), n.id, moby.ContainerUnpauseOptions{})
	c.checkFaultError(n, "unpause", err)
}

// disconnectFor takes a container off a network for d.
func (c *cluster) disconnectFor(n *node, networkName string, d time.Duration, aliases ...string) {
	_, err := c.docker.NetworkDisconnect(c.t.Context(), networkName, moby.NetworkDisconnectOptions{Container: n.id, Force: true})
	c.checkFaultError(n, "disconnect", err)
	time.Sleep(d) // keep the container disconnected for the length of the fault
	_, err = c.docker.NetworkConnect(c.t.Context(), networkName, moby.NetworkConnectOptions{Container: n.id, EndpointConfig: &dockernet.EndpointSettings{Aliases: aliases}})
	c.checkFaultError(n, "connect", err)
}

func (c *cluster) checkFaultError(n *node, what string, err error) {
	if err != nil && c.t.Context().Err() == nil {
		c.t.Errorf("%s %s: %v", what, n.name, err)
	}
}

// connectClient returns a client for the cluster.
func (c *cluster) connectClient() *client {
	c.t.Helper()
	as := func(kind, name string) *bus.Conn { return connectFromHost(c.t, c.url, kind, name, c.password) }
	return &client{t: c.t, source: "ci", retryInternal: true, allowInconclusive: true, loadInterval: 50 * time.Millisecond, admin: as(bus.KindAdmin, "admin"), marta: as(bus.KindUser, "marta"), li: as(bus.KindUser, "li"), git: as(bus.KindPublisher, "ci")}
}

// waitEngineReady waits until an engine has joined the cluster.
func (c *cluster) waitEngineReady(n *node) { c.waitHealthy(n, "8420/tcp", "/readyz") }

// healthClient has a short timeout, because a container's port accepts connections
// before its process listens, and those connections never get a response.
var healthClient = &http.Client{Timeout: 5 * time.Second}

// waitHealthy waits until a container's health endpoint returns 200.
func (c *cluster) waitHealthy(n *node, port, path string) {
	c.t.Helper()
	eventually(c.t, n.name+" is ready", func() (bool, error) {
		url, err := n.container.PortEndpoint(c.t.Context(), port, "http") // the host port changes with each start
		if err != nil {
			return false, err
		}
		r, err := healthClient.Get(url + path)
		if err != nil {
			return false, err
		}
		defer r.Body.Close()
		return r.StatusCode == http.StatusOK, errors.New(r.Status)
	})
}

// measureTakeover starts n waiting runs, calls fault, and returns the time until all
// of them have been canceled.
func (c *cluster) measureTakeover(p *client, n int, fault func()) time.Duration {
	c.t.Helper()
	var runs []string
	for range n {
		p.loadCount++
		runs = append(runs, p.startWaitingRun(fmt.Sprint("waits-", p.loadCount)))
	}
	began := time.Now()
	fault()
	var asked sync.WaitGroup
	for _, run := range runs {
		asked.Go(func() {
			ctx, cancel := context.WithTimeout(c.t.Context(), testTimeout)
			defer cancel()
			if _, err := p.requestContext(ctx, p.li, events.VerbCancel, events.CancelRun{ID: "away", Run: run}, nil); err != nil {
				c.t.Errorf("run %s cannot be cancelled: %v", run, err)
				return
			}
			p.recordAck(run, "li:away")
			p.mu.Lock()
			p.canceledRuns = append(p.canceledRuns, run)
			p.mu.Unlock()
		})
	}
	asked.Wait()
	return time.Since(began)
}

// checkLedger compares the stored records with the ledger of task executions. It is
// the cluster's counterpart of client.checkLedger.
func (c *cluster) checkLedger(p *client) {
	c.t.Helper()
	unclear := 0
	for _, run := range p.drivenRuns {
		v := p.waitForRun(run, "done", func(v events.RunView) bool {
			p.unlockStuckEnvironments(v)
			return isDone(v)
		})
		p.verifyRun(run)
		c.mu.Lock()
		build, ship := c.effects[run+"/build"], c.effects[run+"/ship"]
		c.mu.Unlock()
		p.totals.Effects += build + ship
		if v.State == "unclear" {
			unclear++
		} else if v.Outcome != events.Succeeded || build == 0 || ship == 0 {
			p.totals.Missing++
			c.t.Errorf("run %s ended %s in %s; build had %d effects, ship %d", run, v.Outcome, v.State, build, ship)
		}
		if build > 1 || ship > 1 {
			p.totals.Twice++
			c.t.Errorf("run %s: build was done %d times, ship %d times", run, build, ship)
		}
	}
	p.checkCanceledRuns()
	c.t.Logf("%s; %d unclear because a worker was lost", p.totals, unclear)
}

// clusterEngines is the number of engines: $PENSTOCK_ENGINES, or 3 by default.
var clusterEngines = func() int {
	if n, err := strconv.Atoi(os.Getenv("PENSTOCK_ENGINES")); err == nil {
		return n
	}
	return 3
}()

// The test kills, pauses, and disconnects containers, and then does a rolling
// restart, while users start, approve, and cancel runs. The ledger must show that
// nothing was lost or executed twice.
func TestCluster_SurvivesFaultsWithoutDataLoss(t *testing.T) {
	skipUnlessLong(t)
	random, rounds := seededRand(t, 4)
	c := newCluster(t, clusterEngines, 2)
	p := c.connectClient()
	p.driveChange("first")

	if len(c.engines) > 1 {
		graceful := c.measureTakeover(p, 64, func() { c.kill(c.engines[0], "TERM") })
		eventually(t, "the engine has stopped", func() (bool, error) {
			s, err := c.engines[0].container.State(t.Context())
			return err == nil && !s.Running, err
		})
		c.start(c.engines[0])
		c.waitEngineReady(c.engines[0])
		killed := c.measureTakeover(p, 64, func() { c.kill(c.engines[1], "KILL") })
		c.kill(c.nats[2], "TERM") // start an engine while a NATS server is down
		c.start(c.engines[1])
		c.waitEngineReady(c.engines[1])
		c.start(c.nats[2])
		t.Logf("an engine was asked to stop: everything was answered %v later; one was killed: %v later", graceful, killed)
		if killed > testTimeout/2 {
			t.Errorf("what a killed engine had was taken over after %v", killed)
		}
	}

	leave := p.startBackgroundLoad(4)
	faults := make(chan string)
	go func() {
		defer close(faults)
		for range rounds {
			time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond) // inject the fault at a random time
			faults <- c.injectFault(random.IntN(7), random.IntN(3))
		}
		for _, n := range append(append([]*node{}, c.nats...), c.engines...) { // restart every NATS server and engine, one at a time
			c.restart(n)
			time.Sleep(time.Second) // stagger the restarts
		}
		faults <- "rolling restart"
	}()
	for what := range faults {
		t.Log(what)
		p.driveChange(fmt.Sprint("change-", p.changeCount()))
	}
	leave()
	c.checkLedger(p)
}

// injectFault breaks one container, restores it, and returns a description.
func (c *cluster) injectFault(kind, index int) string {
	n, e, w := c.nats[index], c.engines[index%len(c.engines)], c.workers[index%len(c.workers)]
	switch kind {
	case 0:
		c.kill(n, "KILL")
		c.start(n)
		return n.name + " killed"
	case 1:
		c.kill(e, "KILL")
		c.start(e)
		return e.name + " killed"
	case 2:
		c.pause(n, 8*time.Second)
		return n.name + " paused"
	case 3:
		c.pause(e, 10*time.Second) // pause for longer than the heartbeat timeout, so that other engines take over
		return e.name + " paused"
	case 4:
		c.disconnectFor(n, c.routesNetwork, 12*time.Second, n.name+".routes")
		return n.name + " cut off from the others"
	case 5:
		c.disconnectFor(e, c.busNetwork, 10*time.Second, e.name)
		return e.name + " cut off"
	default:
		c.kill(w, "KILL")
		c.start(w)
		return w.name + " killed"
	}
}
