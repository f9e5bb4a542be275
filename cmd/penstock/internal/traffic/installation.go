package traffic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"time"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

const (
	environmentName = "bench"
	badWorkflow     = "break"
	runTimeout      = 5 * time.Minute
)

// installation is an in-process engine and deploy worker with one environment.
type installation struct {
	target        Target
	admin, worker *bus.Conn
	requests      int
	stops         []func() error
}

// benchDefinitions returns the YAML for the environment, one workflow for each
// strategy, and a workflow that deploys the version to roll back from. The workflows
// for the strategies keep the default bake and drain times.
func benchDefinitions(t Target) []byte {
	target, _ := json.Marshal(map[string]any{t.Name: t.Settings}) // cannot fail: the settings are JSON values
	text := fmt.Appendf(nil, "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: %s}\nspec: {target: %s}\n", environmentName, target)
	workflow := func(name, strategy string, bake deploy.Span) {
		if strategy == "canary" {
			strategy += ", steps: [{weight: 10}, {weight: 100}]"
		}
		text = fmt.Appendf(text, `---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: %s}
spec:
  inputs: {artifact: {type: string}}
  initial: release
  states:
    release:
      deploy: {environment: %s, artifact: '${{ inputs.artifact }}', strategy: %s, with: {bake: %s, sticky: true, preview: '%s: yes'}}
      next: done
      onFail: failed
    done: {final: succeeded}
    failed: {final: failed}
`, name, environmentName, strategy, bake, headerPreview)
	}
	for _, strategy := range RollbackStrategies {
		workflow(strategy, strategy, deploy.DefaultBake)
	}
	workflow(badWorkflow, "blue-green", deploy.Span(10*time.Millisecond))
	return text
}

func startInstallation(ctx context.Context, t Target, dir string) (*installation, error) {
	in := &installation{target: t}
	if err := in.start(ctx, dir); err != nil {
		return nil, errors.Join(err, in.stop())
	}
	return in, nil
}

func (in *installation) start(ctx context.Context, dir string) error {
	data, workflows, log := filepath.Join(dir, "data"), filepath.Join(dir, "definitions"), slog.New(slog.DiscardHandler)
	if err := errors.Join(os.MkdirAll(workflows, 0o700), os.WriteFile(filepath.Join(workflows, "bench.yaml"), benchDefinitions(in.target), 0o600)); err != nil {
		return err
	}
	e, err := engine.New(engine.Options{Dir: data, Listen: "127.0.0.1:0", HTTP: "none", Workflows: []string{workflows}, Log: log})
	if err != nil {
		return err
	}
	select {
	case <-e.Ready():
	case <-in.startComponent(ctx, e.Run):
		return cmp.Or(ctx.Err(), errors.New("the engine did not start"))
	}
	if in.admin, err = in.connect(ctx, filepath.Join(data, engine.AdminFile), log); err != nil {
		return err
	}
	if in.worker, err = in.connect(ctx, filepath.Join(data, engine.WorkerFile), log); err != nil {
		return err
	}
	handler := deploy.New(map[string]deploy.Driver{in.target.Name: in.target.Driver})
	w, err := workers.New(workers.Options{Conn: workers.OnBus(in.worker), Kinds: map[string]workers.Handler{deploy.Kind: handler},
		Dir: filepath.Join(dir, "work"), Name: "bench", Version: engine.Version(), Log: log})
	if err == nil {
		in.startComponent(ctx, w.Run)
	}
	return err
}

// startComponent calls run in a goroutine until the installation is stopped. The
// returned channel is closed when run returns.
func (in *installation) startComponent(ctx context.Context, run func(context.Context) error) <-chan struct{} {
	ctx, cancel := context.WithCancel(ctx)
	var err error
	done := make(chan struct{})
	go func() {
		defer close(done)
		err = run(ctx)
	}()
	in.stops = append(in.stops, func() error {
		cancel()
		if <-done; errors.Is(err, context.Canceled) {
			return nil
		}
		return err
	})
	return done
}

func (in *installation) connect(ctx context.Context, file string, log *slog.Logger) (*bus.Conn, error) {
	credential, err := bus.ReadCredential(file)
	if err != nil {
		return nil, err
	}
	conn, err := bus.Connect(ctx, credential, bus.WithLogger(log))
	if err == nil {
		in.stops = append(in.stops, func() error { conn.Close(); return nil })
	}
	return conn, err
}

// stop stops all components in reverse start order.
func (in *installation) stop() (err error) {
	for i := len(in.stops) - 1; i >= 0; i-- {
		err = errors.Join(err, in.stops[i]())
	}
	return err
}

func (in *installation) nextID() string {
	in.requests++
	return fmt.Sprint("bench-", in.requests)
}

// awaitRun waits for the end of a run, and returns an error unless it succeeded.
func (in *installation) awaitRun(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, runTimeout)
	defer cancel()
	for ; ; time.Sleep(100 * time.Millisecond) {
		var run events.RunView
		switch _, err := in.admin.Request(ctx, events.VerbGet, events.GetRun{Run: id}, &run); {
		case err != nil:
			return fmt.Errorf("waiting for run %s: %w", id, err)
		case run.Outcome == events.Succeeded:
			return nil
		case run.Outcome != "":
			return fmt.Errorf("run %s of %s ended %s: %s", id, run.Workflow, run.Outcome, run.Short)
		}
	}
}
