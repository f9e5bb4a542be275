package bench

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// serviceDefinitions defines one service. A run builds a commit, deploys it to
// staging, and promotes it to production if the promote input is true.
const serviceDefinitions = `apiVersion: penstock/v1
kind: Environment
metadata: {name: NAME-staging}
spec: {target: {local: {}}}
---
apiVersion: penstock/v1
kind: Environment
metadata: {name: NAME-production}
spec: {target: {local: {}}, promotesFrom: [NAME-staging]}
---
apiVersion: penstock/v1
kind: Workflow
metadata: {name: NAME}
spec:
  inputs: {commit: {type: string}, promote: {type: bool}}
  initial: build
  states:
    build:
      task: build
      with: {repository: /srv/git/NAME, commit: '${{ inputs.commit }}'}
      next: staging
      onFail: failed
    staging:
      deploy: {environment: NAME-staging, strategy: blue-green, artifact: '${{ build.digest }}'}
      transitions: [{when: inputs.promote, to: production}]
      next: done
      onFail: failed
    production:
      deploy: {environment: NAME-production, strategy: blue-green, artifact: '${{ build.digest }}'}
      next: done
      onFail: failed
    done: {final: succeeded}
    failed: {final: failed}
`

// flagDefinition defines the feature flag of a service.
const flagDefinition = `---
apiVersion: penstock/v1
kind: Flag
metadata: {name: NAME-feature}
spec: {shares: {NAME-staging: 100}}
`

const (
	runsPerService  = 20
	unpromotedRuns  = 3 // the last runs of each service stop at staging
	fillConcurrency = 16
)

// installation is an engine with many services, and an administrator's connection to it.
type installation struct {
	*Engine
	admin      *bus.Conn
	console    *http.Client // signed in as the administrator
	url        string
	services   int
	promoteAll bool        // new runs continue to production
	extraRuns  map[int]int // runs after the first runsPerService, by service
}

func serviceName(n int) string { return fmt.Sprint("service", n) }

func fakeCommitHash(service, n int) string {
	return fmt.Sprintf("%x", sha256.Sum256(fmt.Append(nil, service, n)))[:40]
}

// writeServices writes one file of definitions for each service into dir.
func writeServices(dir string, services int, template string) error {
	err := os.MkdirAll(dir, 0o700)
	for n := 0; n < services && err == nil; n++ {
		name := serviceName(n)
		err = os.WriteFile(filepath.Join(dir, name+".yaml"), []byte(strings.ReplaceAll(template+flagDefinition, "NAME", name)), 0o600)
	}
	return err
}

// openInstallation starts an engine and connects to it as a new administrator.
func (o Options) openInstallation(ctx context.Context, data, definitions string, services int) (*installation, error) {
	e, err := o.start(ctx, Setup{Dir: data, Sync: broker.SyncLazy, HTTP: true, Workflows: definitions, Log: o.Log})
	if err != nil {
		return nil, err
	}
	in := &installation{Engine: e, url: e.Info().HTTP, services: services, extraRuns: map[int]int{}}
	credential, err := e.Broker.AddPrincipal(bus.KindAdmin, fmt.Sprint("bench", len(e.Broker.ListPrincipals())), "")
	if err == nil {
		err = in.signIn(credential.Token)
	}
	if err == nil {
		in.admin, err = bus.Connect(ctx, &credential, bus.InProcess(e.Broker.InProcess()), bus.WithLogger(o.Log))
	}
	if err != nil {
		return nil, errors.Join(err, e.Stop())
	}
	return in, nil
}

// newInstallation starts an engine and completes runsPerService runs of each service.
func (o Options) newInstallation(ctx context.Context, dir string, services int) (*installation, error) {
	definitions := filepath.Join(dir, "definitions")
	if err := writeServices(definitions, services, serviceDefinitions); err != nil {
		return nil, err
	}
	in, err := o.openInstallation(ctx, filepath.Join(dir, "data"), definitions, services)
	if err != nil {
		return nil, err
	}
	errs := make([]error, fillConcurrency)
	var work sync.WaitGroup
	for i := range fillConcurrency {
		work.Go(func() {
			for service := i; service < services; service += fillConcurrency {
				for n := 0; n < runsPerService && errs[i] == nil; n++ {
					errs[i] = in.runRelease(ctx, service, n)
				}
			}
		})
	}
	work.Wait()
	if err := cmp.Or(errs...); err != nil {
		return nil, errors.Join(err, in.close())
	}
	return in, nil
}

// signIn starts a console session.
func (in *installation) signIn(token string) error {
	jar, err := cookiejar.New(nil)
	if err != nil {
		return err
	}
	in.console = &http.Client{Jar: jar, Transport: &http.Transport{}}
	res, err := in.console.PostForm(in.url+"/signin", url.Values{"token": {token}})
	if err != nil {
		return err
	}
	return res.Body.Close()
}

// getPage returns the status and the uncompressed content of a console page.
func (in *installation) getPage(ctx context.Context, path string) (status int, page string, err error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, in.url+path, nil)
	if err != nil {
		return 0, "", err
	}
	res, err := in.console.Do(req)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	return res.StatusCode, string(body), err
}

// loadPage loads a console page, which must contain want.
func (in *installation) loadPage(ctx context.Context, path, want string) error {
	status, page, err := in.getPage(ctx, path)
	if err == nil && (status != http.StatusOK || !strings.Contains(page, want)) {
		return fmt.Errorf("page %s has status %d and must contain %q", path, status, want)
	}
	return err
}

// awaitOutbox waits until the tasks and events of all records are stored.
func (in *installation) awaitOutbox(ctx context.Context) error {
	for in.Behind() > 0 {
		if err := sleepContext(ctx, time.Millisecond); err != nil {
			return err
		}
	}
	return nil
}

func (in *installation) close() error {
	in.console.CloseIdleConnections()
	in.admin.Close()
	return in.Stop()
}

// runRelease completes the run for the nth commit of a service.
func (in *installation) runRelease(ctx context.Context, service, n int) error {
	id, commit := record.Derive("bench", "release", service, n), fakeCommitHash(service, n)
	start := &record.Start{Run: id, Workflow: serviceName(service), Inputs: record.Values{"commit": commit, "promote": n < runsPerService-unpromotedRuns || in.promoteAll}}
	if a := in.Partition.Do(ctx, record.Run, id, record.Input{ID: id, Kind: record.InStart, By: "bench", Admin: true, Start: start}); a.Status != events.StatusApplied {
		return fmt.Errorf("cannot start run: %s %s %s", a.Status, a.Code, a.Reason)
	}
	ancestry := events.CommitAncestry{Depth: n + 1}
	for earlier := n - 1; earlier >= 0; earlier-- {
		ancestry.Ancestors += fakeCommitHash(service, earlier)[:events.AncestorDigits]
	}
	digest := func(n int) string { return fmt.Sprintf("sha256:%x", sha256.Sum256([]byte(fakeCommitHash(service, n)))) }
	deployed := events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"artifact": digest(n), "previous": "", "instances": 1, "url": "", "durationMs": 1}}
	if n > 0 {
		deployed.Outputs["previous"] = digest(n - 1)
	}
	return in.completeRun(ctx, id, map[string]events.Result{"deploy": deployed, "build": {Outcome: events.Succeeded,
		Outputs: map[string]any{"digest": digest(n), "size": 1, "durationMs": 1, "name": "app", "commit": commit, "sbom": "", "sbomComponents": 0},
		Facts:   map[string]any{"commit": commit, "branch": "main", events.FactAncestry: ancestry}}})
}

// completeRun simulates workers until the run succeeds or waits for an approval.
// results is keyed by task kind.
func (in *installation) completeRun(ctx context.Context, id string, results map[string]events.Result) error {
	ctx, cancel := context.WithTimeout(ctx, 2*time.Minute)
	defer cancel()
	for {
		state, _, err := in.Partition.State(ctx, record.Run, id)
		s, _ := state.(*run.State)
		switch {
		case err != nil || s == nil:
			return errors.Join(fmt.Errorf("cannot read run %s", id), err)
		case s.Done() && s.Outcome == events.Succeeded, s.Open != nil:
			return nil
		case s.Done():
			return fmt.Errorf("run %s ended with outcome %s", id, s.Outcome)
		case len(s.Tasks) == 0 || s.Tasks[0].ID == "": // the run is waiting for a lock
			if err := sleepContext(ctx, time.Millisecond); err != nil {
				return fmt.Errorf("run %s is stuck: %w", id, err)
			}
			continue
		}
		t := s.Tasks[0]
		input := record.Input{Kind: record.InAttemptStart, By: "worker:bench", Attempt: &record.Attempt{Task: t.ID, Worker: "bench", Pool: t.Pool}}
		if _, running := s.Running()[t.ID]; running {
			input.Kind, input.Attempt.Result = record.InAttemptFinish, new(results[t.Kind])
		}
		input.ID = t.ID + "/" + input.Kind
		if a := in.Partition.Do(ctx, record.Run, id, input); a.Status != events.StatusApplied {
			return fmt.Errorf("cannot advance run %s: %s %s %s", id, a.Status, a.Code, a.Reason)
		}
	}
}
