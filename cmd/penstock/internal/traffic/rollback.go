package traffic

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events"
)

// RollbackStrategies are the strategies whose deployments MeasureRollbacks restores.
var RollbackStrategies = []string{"recreate", "rolling", "blue-green", "canary"}

// RollbackResult holds the worst times of several rollbacks to a version deployed
// with one strategy.
type RollbackResult struct {
	Strategy string
	Switch   time.Duration // from the first passed health check until the version serves all traffic
	Total    time.Duration // from the rollback request until the version serves all traffic
	Floor    time.Duration // baseline: the Switch time of a bare reverse proxy
}

// MeasureRollbacks times rollbacks of a target under load. It starts an engine and a
// worker that store their data in dir.
func MeasureRollbacks(ctx context.Context, t Target, dir string, rounds int, progress func(string)) (results []RollbackResult, err error) {
	in, err := startInstallation(ctx, t, dir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, in.stop()) }()
	good, err1 := in.prepareArtifact(ctx, goodVersion)
	bad, err2 := in.prepareArtifact(ctx, badVersion)
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	for _, strategy := range RollbackStrategies {
		if err := in.deploy(ctx, strategy, good); err != nil {
			return nil, err
		}
		r := RollbackResult{Strategy: strategy}
		for round := range rounds {
			progress(fmt.Sprintf("B10 on %s: rolling back to a %s deployment, round %d of %d", t.Name, strategy, round+1, rounds))
			if err := in.deploy(ctx, badWorkflow, bad); err != nil {
				return nil, err
			}
			measured, err := in.rollBack(ctx)
			if err != nil {
				return nil, fmt.Errorf("rolling back to a %s deployment on %s: %w", strategy, t.Name, err)
			}
			floor, err := measureBaseline(ctx)
			if err != nil {
				return nil, err
			}
			r.Switch, r.Total, r.Floor = max(r.Switch, measured.sinceHealthy), max(r.Total, measured.total), max(r.Floor, floor.sinceHealthy)
		}
		results = append(results, r)
	}
	return results, nil
}

// prepareArtifact returns a deployable artifact for version, uploading it to the
// artifact store unless it is an image.
func (in *installation) prepareArtifact(ctx context.Context, version string) (string, error) {
	artifact, err := in.target.Artifact(version)
	if err != nil || strings.Contains(artifact, "@") {
		return artifact, err
	}
	var content bytes.Buffer
	if err := in.target.Artifacts.Get(ctx, artifact, &content); err != nil {
		return "", err
	}
	artifact, _, err = in.worker.Artifacts().Put(ctx, version, &content)
	return artifact, err
}

func (in *installation) deploy(ctx context.Context, workflow, artifact string) error {
	var run events.RunView
	start := events.StartRun{ID: in.nextID(), Workflow: workflow, Inputs: map[string]any{"artifact": artifact}}
	if _, err := in.admin.Request(ctx, events.VerbStart, start, &run); err != nil {
		return err
	}
	return in.awaitRun(ctx, run.ID)
}

// rollBack times one rollback of the live version.
func (in *installation) rollBack(ctx context.Context) (switchTimes, error) {
	var history events.History
	if _, err := in.admin.Request(ctx, events.VerbEnvHistory, events.ReadHistory{Environment: environmentName, Limit: 1}, &history); err != nil {
		return switchTimes{}, err
	}
	if len(history.Deployments) == 0 {
		return switchTimes{}, errors.New("the history has no live deployment")
	}
	return measureSwitch(ctx, history.Deployments[0].URL, func() error {
		var started events.Redeployment
		if _, err := in.admin.Request(ctx, events.VerbEnvRollback, events.RollbackEnvironment{ID: in.nextID(), Environment: environmentName}, &started); err != nil {
			return err
		}
		return in.awaitRun(ctx, started.Run.ID)
	})
}
