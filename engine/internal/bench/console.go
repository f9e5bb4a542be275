package bench

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"path/filepath"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// waitingRuns is the number of services that have a run waiting for approval.
const waitingRuns = 100

// approvalDefinitions is serviceDefinitions with an approval before production.
var approvalDefinitions = strings.NewReplacer("to: production}]", "to: approve}]", "    production:\n", `    approve:
      approval: {environments: [NAME-production], quorum: [{role: release-manager, count: 1}], expires: 30d}
      next: production
      onFail: failed
    production:
`).Replace(serviceDefinitions)

const consoleRoles = `apiVersion: penstock/v1
kind: Roles
metadata: {name: people}
spec:
  roles: {release-manager: {users: [marta]}}
  permissions:
    - {roles: [release-manager], allow: [run.read, run.start, run.approve, run.retry, run.cancel, environment.hold]}
`

// Console is the web console of a large installation, as a release manager sees it. The
// installation has the services and runs of B11, and waitingRuns runs that wait for her.
type Console struct {
	in *installation

	FinishedRun, WaitingRun string // IDs of runs of service0
	Commit                  string // a commit of service0 that is live in staging but not in production
}

// OpenConsole starts an engine with a copy in dir of the installation in fixture. It
// builds the fixture first if necessary, which takes minutes.
func OpenConsole(ctx context.Context, start Start, fixture, dir string) (*Console, error) {
	o, complete := Options{start: start, Log: slog.New(slog.DiscardHandler)}, filepath.Join(fixture, "complete")
	if _, err := os.Stat(complete); err != nil {
		if err := o.buildConsoleFixture(ctx, fixture); err != nil {
			return nil, err
		}
		if err := os.WriteFile(complete, nil, 0o600); err != nil {
			return nil, err
		}
	}
	if err := os.CopyFS(dir, os.DirFS(filepath.Join(fixture, "data"))); err != nil {
		return nil, err
	}
	in, err := o.openInstallation(ctx, dir, filepath.Join(fixture, "definitions"), scaleServices)
	if err != nil {
		return nil, err
	}
	credential, err := in.Broker.AddPrincipal(bus.KindUser, "marta", "")
	if err == nil {
		in.console.CloseIdleConnections()
		err = in.signIn(credential.Token)
	}
	if err != nil {
		return nil, errors.Join(err, in.close())
	}
	return &Console{in, record.Derive("bench", "release", 0, 10), record.Derive("bench", "release", 0, runsPerService), fakeCommitHash(0, runsPerService-1)}, nil
}

func (o Options) buildConsoleFixture(ctx context.Context, dir string) error {
	if entries, _ := os.ReadDir(dir); len(entries) > 0 {
		return errors.New(dir + " is not empty and has no complete installation; use another directory")
	}
	in, err := o.newInstallation(ctx, dir, scaleServices)
	if err != nil {
		return err
	}
	definitions := filepath.Join(dir, "definitions")
	if err := errors.Join(in.awaitOutbox(ctx), in.close(), writeServices(definitions, scaleServices, approvalDefinitions),
		os.WriteFile(filepath.Join(definitions, "roles.yaml"), []byte(consoleRoles), 0o600)); err != nil {
		return err
	}
	if in, err = o.openInstallation(ctx, filepath.Join(dir, "data"), definitions, scaleServices); err != nil {
		return err
	}
	in.promoteAll = true
	for service := 0; service < waitingRuns && err == nil; service++ {
		err = in.runRelease(ctx, service, runsPerService)
	}
	for pending := true; pending && err == nil; { // a server that has been running has stored the metrics of its runs
		var m events.Measures
		_, err = in.admin.Request(ctx, events.VerbMeasures, events.ReadMeasures{}, &m)
		pending = m.Pending > 0
	}
	return errors.Join(err, in.awaitOutbox(ctx), in.close())
}

// Get returns the status and the uncompressed content of a page.
func (c *Console) Get(ctx context.Context, path string) (status int, page string, err error) {
	return c.in.getPage(ctx, path)
}

// Close stops the engine.
func (c *Console) Close() error { return c.in.close() }
