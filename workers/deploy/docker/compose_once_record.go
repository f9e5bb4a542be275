package docker

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"strings"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
	"github.com/penstock-cd/penstock/workers/internal/blank"
)

// A run task on a stack is recorded in the labels of two empty volumes: a claim, which
// is created before the container, and a result. Creating a volume that exists returns
// its original labels, so the first writer of each wins.
const (
	roleRun      = "run"
	operationRun = "run"
	labelToken   = "penstock.token" // identifies the writer of a claim
	labelResult  = "penstock.result"
	resultSuffix = "-result"
)

// containerName returns the name of the attempt's container and of its claim.
func (c stackRun) containerName() string {
	sum := sha256.Sum256([]byte(c.request.Attempt))
	return fmt.Sprintf("%s-run-%x", c.resourceName(), sum[:6])
}

func (c stackRun) recordLabels(operation string) map[string]string {
	r := c.request
	return attemptRecord{attempt: r.Attempt, fence: r.Fence, operation: operation, artifact: r.Artifact}.addToLabels(c.roleLabels(roleRun))
}

func (c stackRun) isClaimed(ctx context.Context) (bool, error) {
	_, err := c.engine.VolumeInspect(ctx, c.containerName(), client.VolumeInspectOptions{})
	if cerrdefs.IsNotFound(err) {
		return false, nil
	}
	return err == nil, err
}

// claim reserves the attempt, either to start it or to keep it from starting. It
// returns the labels of the first claim, and whether that is this one.
func (c stackRun) claim(ctx context.Context, start bool) (first map[string]string, won bool, err error) {
	labels := c.recordLabels(operationNone)
	if start {
		labels[labelOperation] = operationRun
	}
	labels[labelToken] = rand.Text()
	created, err := c.engine.VolumeCreate(ctx, client.VolumeCreateOptions{Name: c.containerName(), Labels: labels})
	return created.Volume.Labels, created.Volume.Labels[labelToken] == labels[labelToken], err
}

// recordResult stores the attempt's result without secrets, and returns the first one
// that was stored.
func (c stackRun) recordResult(ctx context.Context, result events.Result) (events.Result, error) {
	secrets := blank.New(c.request.Values)
	result.Outputs = secrets.Values(result.Outputs)
	if result.Error != nil {
		result.Error.Message = secrets.Text(result.Error.Message)
	}
	text, err := json.Marshal(result)
	if err != nil {
		return result, err
	}
	labels := c.recordLabels(operationRun)
	labels[labelResult] = string(text)
	created, err := c.engine.VolumeCreate(ctx, client.VolumeCreateOptions{Name: c.containerName() + resultSuffix, Labels: labels})
	if err != nil || created.Volume.Labels[labelResult] == string(text) {
		return result, err
	}
	return resultFromLabels(created.Volume.Labels), nil
}

func (c stackRun) recordedResult(ctx context.Context) (result events.Result, recorded bool, err error) {
	found, err := c.engine.VolumeInspect(ctx, c.containerName()+resultSuffix, client.VolumeInspectOptions{})
	if cerrdefs.IsNotFound(err) {
		return result, false, nil
	}
	return resultFromLabels(found.Volume.Labels), err == nil, err
}

func resultFromLabels(labels map[string]string) (result events.Result) {
	if json.Unmarshal([]byte(labels[labelResult]), &result) != nil || result.Outcome == "" {
		return driver.ExitUnknown("exit_unknown", "the result on the Docker host is unreadable")
	}
	return result
}

// listRunRecords returns the environment's claims and results, and their latest grant.
// It fails if that is later than the request's.
func (c stackRun) listRunRecords(ctx context.Context) (volumes client.VolumeListResult, latest int64, err error) {
	volumes, err = c.engine.VolumeList(ctx, client.VolumeListOptions{Filters: c.roleFilter(roleRun)})
	for _, v := range volumes.Items {
		latest = max(latest, recordFromLabels(v.Labels).fence.Grant)
	}
	if latest > c.request.Fence.Grant {
		err = &deploy.Failure{Code: "stale_fence", Message: "another run has taken the environment's lock"}
	}
	return volumes, latest, err
}

// removeEarlierRuns removes the containers and records of earlier grants, except the
// records of the latest one, which keep older attempts out.
func (c stackRun) removeEarlierRuns(ctx context.Context) error {
	volumes, latest, err := c.listRunRecords(ctx)
	if err != nil {
		return err
	}
	for _, v := range volumes.Items {
		record := recordFromLabels(v.Labels)
		if record.fence.Grant < c.request.Fence.Grant && !strings.HasSuffix(v.Name, resultSuffix) {
			if err := c.stopAbandoned(ctx, record); err != nil {
				return err
			}
		}
		if record.fence.Grant < latest {
			c.engine.VolumeRemove(ctx, v.Name, client.VolumeRemoveOptions{}) // ignore errors, because the next attempt retries the removal
		}
	}
	return nil
}

// stopAbandoned removes the container of an earlier attempt, if it still has one.
func (c stackRun) stopAbandoned(ctx context.Context, record attemptRecord) error {
	earlier := *c.stackDeployment
	earlier.request.Attempt, earlier.request.Fence = record.attempt, record.fence
	run := stackRun{&earlier}
	if _, err := c.engine.ContainerInspect(ctx, run.containerName(), client.ContainerInspectOptions{}); cerrdefs.IsNotFound(err) {
		run.removeStagedFiles()
		return nil
	}
	if _, err := run.recordResult(ctx, driver.ExitUnknown("stale_fence", "the container was removed because another run took the environment's lock")); err != nil {
		return err
	}
	return c.removeRunContainer(ctx, run.containerName())
}
