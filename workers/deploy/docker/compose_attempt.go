package docker

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/events"
)

// attemptRecord is the record of an attempt on a stack's Docker host. It is stored
// as labels on the containers that the attempt created, and on an empty volume that
// is created before any change and outlives the containers. A later attempt's volume
// replaces it.
type attemptRecord struct {
	attempt   string
	fence     events.Fence
	operation string
	artifact  string      // the artifact being deployed or removed
	previous  string      // the artifact that was live before
	plan      servicePlan // zero in records written by earlier releases
}

// servicePlan lists the services that an attempt changes.
type servicePlan struct {
	Replaces  []string          `json:"replaces,omitempty"`
	Drops     []string          `json:"drops,omitempty"`
	Keeps     []string          `json:"keeps,omitempty"`     // services whose artifacts are in Request.Keep; their containers are not touched
	Before    map[string]string `json:"before,omitempty"`    // by service, the short ID of a container from before the attempt
	Followers []string          `json:"followers,omitempty"` // the long-running services that get the images of Replaces
	// Inherited means that the stack had containers but no release before the attempt.
	Inherited bool                      `json:"inherited,omitempty"`
	Adopts    map[string]adoptedService `json:"adopts,omitempty"`
	// Commits has the commit of the stack's files, followed by those that it replaced.
	Commits []deployedCommit `json:"commits,omitempty"`
}

// The operations of an attempt.
const (
	operationDeploy = "bring"
	operationRemove = "remove"
	operationNone   = "nothing" // the attempt was fenced off before it reached the host
)

// Labels of an attemptRecord, in addition to those of an instance.
const (
	labelFence        = "penstock.fence"
	labelOperation    = "penstock.does"
	labelPrevious     = "penstock.previous"
	labelPlan         = "penstock.plan"
	labelPrimary      = "penstock.primary" // the attempt's primary artifact; each container's own artifact is in labelArtifact
	labelArtifactName = "penstock.name"
	labelLeader       = "penstock.leader" // on a follower or job: the service whose image it gets

	roleAttempt  = "attempt"
	roleStack    = "stack"    // a service that the target names
	roleFollower = "follower" // a service with the same image
	roleJob      = "job"      // a follower that runs to completion before other services start
)

func (m attemptRecord) addToLabels(labels map[string]string) map[string]string {
	labels[labelAttempt], labels[labelFence], labels[labelOperation] = m.attempt, fmt.Sprintf("%d.%d", m.fence.Grant, m.fence.Version), m.operation
	labels[labelArtifact], labels[labelPrevious] = m.artifact, m.previous
	text, _ := json.Marshal(m.plan) // encoding strings cannot fail
	labels[labelPlan], labels[labelPrimary] = string(text), m.artifact
	return labels
}

func recordFromLabels(labels map[string]string) attemptRecord {
	m := attemptRecord{attempt: labels[labelAttempt], operation: labels[labelOperation], artifact: cmp.Or(labels[labelPrimary], labels[labelArtifact]), previous: labels[labelPrevious]}
	_ = json.Unmarshal([]byte(labels[labelPlan]), &m.plan) // earlier releases did not write this label
	fmt.Sscanf(labels[labelFence], "%d.%d", &m.fence.Grant, &m.fence.Version)
	return m
}

// errStale means that a newer attempt has reached the environment.
var errStale = errors.New("superseded by a newer deployment to the environment")

// listAttempts returns the environment's attempt records, oldest first.
func (s *composeStack) listAttempts(ctx context.Context) ([]attemptRecord, error) {
	volumes, err := s.engine.VolumeList(ctx, client.VolumeListOptions{Filters: s.roleFilter(roleAttempt)})
	if err != nil {
		return nil, err
	}
	var list []attemptRecord
	for _, v := range volumes.Items {
		list = append(list, recordFromLabels(v.Labels))
	}
	containers, err := s.deployedContainers(ctx)
	for _, x := range containers {
		list = append(list, recordFromLabels(x.Config.Labels))
	}
	slices.SortStableFunc(list, func(a, b attemptRecord) int {
		switch {
		case a.fence.Before(b.fence):
			return -1
		case b.fence.Before(a.fence):
			return 1
		}
		return 0
	})
	return list, err
}

// checkFence returns errStale if the environment has a fence newer than f.
func (s *composeStack) checkFence(ctx context.Context, f events.Fence) error {
	list, err := s.listAttempts(ctx)
	if err == nil && len(list) > 0 && f.Before(list[len(list)-1].fence) {
		err = errStale
	}
	return err
}

// saveAttempt stores m and deletes older records.
func (s *composeStack) saveAttempt(ctx context.Context, m attemptRecord) error {
	sum := sha256.Sum256([]byte(m.attempt))
	name := fmt.Sprintf("%s-%d.%d-%x", s.resourceName(), m.fence.Grant, m.fence.Version, sum[:4])
	if _, err := s.engine.VolumeCreate(ctx, client.VolumeCreateOptions{Name: name, Labels: m.addToLabels(s.roleLabels(roleAttempt))}); err != nil {
		return err
	}
	volumes, err := s.engine.VolumeList(ctx, client.VolumeListOptions{Filters: s.roleFilter(roleAttempt)})
	for _, v := range volumes.Items {
		if recordFromLabels(v.Labels).fence.Before(m.fence) {
			s.engine.VolumeRemove(ctx, v.Name, client.VolumeRemoveOptions{}) // ignore errors, because the next attempt retries the removal
		}
	}
	return errors.Join(err, s.checkFence(ctx, m.fence)) // another attempt may have started concurrently
}
