// Command peers compares Penstock with Temporal on PostgreSQL. It alternates between
// them, measuring no-op tasks per second in workflows of five sequential tasks.
package main

import (
	"context"
	"encoding/json"
	"fmt"
	"log"
	"log/slog"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"go.temporal.io/api/workflowservice/v1"
	"go.temporal.io/sdk/client"
	sdklog "go.temporal.io/sdk/log"
	"go.temporal.io/sdk/worker"
	"go.temporal.io/sdk/workflow"
	"go.temporal.io/server/common/cluster"
	"go.temporal.io/server/common/config"
	"go.temporal.io/server/common/headers"
	serverlog "go.temporal.io/server/common/log"
	"go.temporal.io/server/common/membership/static"
	"go.temporal.io/server/common/persistence/sql/sqlplugin/postgresql"
	"go.temporal.io/server/common/primitives"
	"go.temporal.io/server/common/testing/freeport"
	"go.temporal.io/server/temporal"
	"go.temporal.io/server/tools/common/schema"
	"go.temporal.io/server/tools/sql"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"
)

const (
	inFlight         = 100
	tasksPerWorkflow = 5
	queue            = "bench"
	rounds           = 5

	// Temporal's shard count and database connection limit. On two cores, using 4 or 512
	// shards or 50 connections was not clearly faster.
	shards      = 64
	connections = 20

	measureDuration = 10 * time.Second // length of one measurement; the warmup before it takes a quarter as long
)

func main() {
	log.SetFlags(0)
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if err := compareThroughput(ctx, os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

// compareThroughput alternates between the systems and prints the medians. dir
// contains the penstock binary, and PostgreSQL's socket in pg.
func compareThroughput(ctx context.Context, dir string) error {
	t, err := startTemporal(ctx, filepath.Join(dir, "pg"))
	if err != nil {
		return fmt.Errorf("temporal: %w", err)
	}
	if _, err := t.measureRate(ctx); err != nil { // warm up, because the first workflows are slow
		return fmt.Errorf("temporal: %w", err)
	}
	var ours, theirs []float64
	for round := range rounds {
		a, err := measurePenstock(ctx, dir)
		if err != nil {
			return fmt.Errorf("penstock bench: %w", err)
		}
		b, err := t.measureRate(ctx)
		if err != nil {
			return fmt.Errorf("temporal: %w", err)
		}
		log.Printf("round %d of %d: Penstock %.0f, Temporal %.0f", round+1, rounds, a, b)
		ours, theirs = append(ours, a), append(theirs, b)
	}
	slices.Sort(ours)
	slices.Sort(theirs)
	a, b := ours[rounds/2], theirs[rounds/2]
	fmt.Printf("durable task round trips a second, %d workflows in flight\n", inFlight)
	fmt.Printf("  %-16s %6.0f\n  %-16s %6.0f\n  %-16s %6.0f\n", "Penstock", a, "Temporal "+headers.ServerVersion, b, "factor", a/b)
	return nil
}

// measurePenstock returns the task round trips per second that penstock bench
// reports.
func measurePenstock(ctx context.Context, dir string) (float64, error) {
	cmd := exec.CommandContext(ctx, filepath.Join(dir, "penstock"), "bench", "--only", "B1", "--inflight", strconv.Itoa(inFlight),
		"--rounds", "1", "--seconds", fmt.Sprint(measureDuration.Seconds()), "-o", "json")
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return 0, err
	}
	var report struct{ Results []struct{ Value float64 } }
	if err := json.Unmarshal(out, &report); err != nil || len(report.Results) != 1 {
		return 0, fmt.Errorf("no result in %s", out)
	}
	return report.Results[0].Value, nil
}

// temporalServer is an in-process Temporal server with a worker.
type temporalServer struct {
	client client.Client
	trips  atomic.Int64
}

// startTemporal starts a server with all services in this process, and a worker.
func startTemporal(ctx context.Context, socket string) (*temporalServer, error) {
	cfg, hosts, err := configureTemporal(socket)
	if err != nil {
		return nil, err
	}
	server, err := temporal.NewServer(temporal.WithConfig(cfg), temporal.ForServices(temporal.DefaultServices),
		temporal.WithLogger(serverlog.NewZapLogger(serverlog.BuildZapLogger(serverlog.Config{Level: "fatal"}))), temporal.WithStaticHosts(hosts))
	if err != nil {
		return nil, err
	}
	if err := server.Start(); err != nil {
		return nil, err
	}
	p := &temporalServer{}
	logger := sdklog.NewStructuredLogger(slog.New(slog.NewTextHandler(os.Stderr, &slog.HandlerOptions{Level: slog.LevelError})))
	if p.client, err = client.DialContext(ctx, client.Options{HostPort: cfg.PublicClient.HostPort, Logger: logger}); err != nil {
		return nil, err
	}
	if _, err = p.client.WorkflowService().RegisterNamespace(ctx, &workflowservice.RegisterNamespaceRequest{
		Namespace: client.DefaultNamespace, WorkflowExecutionRetentionPeriod: durationpb.New(24 * time.Hour)}); err != nil {
		return nil, err
	}
	pollers := worker.NewPollerBehaviorAutoscaling(worker.PollerBehaviorAutoscalingOptions{})
	w := worker.New(p.client, queue, worker.Options{WorkflowTaskPollerBehavior: pollers, ActivityTaskPollerBehavior: pollers})
	w.RegisterActivity(noopActivity)
	w.RegisterWorkflow(p.runWorkflow)
	return p, w.Start()
}

// noopActivity is the Temporal activity that the benchmark runs as its task. It does
// nothing.
func noopActivity(context.Context) error { return nil }

// runWorkflow is the benchmark's workflow. A round trip ends when the workflow
// learns that its task is done.
func (p *temporalServer) runWorkflow(ctx workflow.Context) error {
	ctx = workflow.WithActivityOptions(ctx, workflow.ActivityOptions{StartToCloseTimeout: time.Minute})
	for range tasksPerWorkflow {
		if err := workflow.ExecuteActivity(ctx, noopActivity).Get(ctx, nil); err != nil {
			return err
		}
		if !workflow.IsReplaying(ctx) {
			p.trips.Add(1)
		}
	}
	return nil
}

// measureRate keeps workflows in flight and returns their task round trips per
// second.
func (p *temporalServer) measureRate(ctx context.Context) (rate float64, err error) {
	ctx, cancel := context.WithTimeout(ctx, 10*measureDuration)
	defer cancel()
	var ending atomic.Bool
	group, ctx := errgroup.WithContext(ctx)
	for range inFlight {
		group.Go(func() error {
			for !ending.Load() {
				run, err := p.client.ExecuteWorkflow(ctx, client.StartWorkflowOptions{TaskQueue: queue}, p.runWorkflow)
				if err != nil {
					return err
				}
				if err := run.Get(ctx, nil); err != nil {
					return err
				}
			}
			return nil
		})
	}
	sleepContext(ctx, measureDuration/4)
	before, began := p.trips.Load(), time.Now()
	sleepContext(ctx, measureDuration)
	rate = float64(p.trips.Load()-before) / time.Since(began).Seconds()
	ending.Store(true)
	return rate, group.Wait()
}

func sleepContext(ctx context.Context, d time.Duration) {
	select {
	case <-ctx.Done():
	case <-time.After(d):
	}
}

// configureTemporal creates the databases and returns a server configuration.
func configureTemporal(socket string) (*config.Config, map[primitives.ServiceName]static.Hosts, error) {
	quiet := serverlog.NewNoopLogger()
	stores := map[string]config.DataStore{}
	for _, name := range []string{"temporal", "visibility"} {
		db := config.SQL{PluginName: postgresql.PluginNamePGX, ConnectAddr: "localhost", ConnectProtocol: "tcp", User: "temporal", DatabaseName: name,
			ConnectAttributes: map[string]string{"host": socket}, MaxConns: connections, MaxIdleConns: connections, MaxConnLifetime: time.Hour}
		stores[name] = config.DataStore{SQL: &db}
		create := db
		if err := sql.DoCreateDatabase(&create, "postgres", quiet); err != nil {
			return nil, nil, err
		}
		conn, err := sql.NewConnection(&db, quiet)
		if err != nil {
			return nil, nil, err
		}
		defer conn.Close()
		if err := schema.NewSetupSchemaTask(conn, &schema.SetupConfig{InitialVersion: "0.0"}, quiet).Run(); err != nil {
			return nil, nil, err
		}
		if err := schema.NewUpdateSchemaTask(conn, &schema.UpdateConfig{SchemaName: "postgresql/v12/" + name}, quiet).Run(); err != nil {
			return nil, nil, err
		}
	}
	services, hosts := map[string]config.Service{}, map[primitives.ServiceName]static.Hosts{}
	for _, name := range temporal.DefaultServices {
		port := freeport.MustGetFreePort()
		services[name] = config.Service{RPC: config.RPC{GRPCPort: port, BindOnLocalHost: true}}
		hosts[primitives.ServiceName(name)] = static.SingleLocalHost(fmt.Sprintf("127.0.0.1:%d", port))
	}
	frontend := fmt.Sprintf("127.0.0.1:%d", services["frontend"].RPC.GRPCPort)
	return &config.Config{
		Persistence: config.Persistence{DefaultStore: "temporal", VisibilityStore: "visibility", NumHistoryShards: shards, DataStores: stores},
		ClusterMetadata: &cluster.Config{FailoverVersionIncrement: 10, MasterClusterName: "active", CurrentClusterName: "active",
			ClusterInformation: map[string]cluster.ClusterInformation{"active": {Enabled: true, InitialFailoverVersion: 1, RPCAddress: frontend}}},
		DCRedirectionPolicy: config.DCRedirectionPolicy{Policy: "noop"},
		Services:            services,
		PublicClient:        config.PublicClient{HostPort: frontend},
	}, hosts, nil
}
