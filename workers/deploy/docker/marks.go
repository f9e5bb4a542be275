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

// mark is what the Docker host of a stack remembers of an attempt. It is kept as
// labels: of the containers that the attempt has made, and of an empty volume, which
// is there before anything changes and stays when the containers go. A volume of a
// later attempt replaces it.
type mark struct {
	attempt  string
	fence    events.Fence
	does     string
	artifact string // that it brings, or takes away
	previous string // what was live before
	plan     plan   // zero in marks of earlier releases
}

// plan says which services an attempt changes.
type plan struct {
	Replaces []string          `json:"replaces,omitempty"`
	Drops    []string          `json:"drops,omitempty"`
	Keeps    []string          `json:"keeps,omitempty"`  // of kept names; their containers are left alone
	Before   map[string]string `json:"before,omitempty"` // a container of each service that had one, by its short ID
}

// What an attempt does.
const (
	doesBring  = "bring"
	doesRemove = "remove"
	doesNone   = "nothing" // it was refused before it came
)

// Labels of a mark, beside those of an instance.
const (
	labelFence        = "penstock.fence"
	labelDoes         = "penstock.does"
	labelPrevious     = "penstock.previous"
	labelPlan         = "penstock.plan"
	labelPrimary      = "penstock.primary" // the artifact of the attempt; a container has its own in labelArtifact
	labelArtifactName = "penstock.name"

	roleMark  = "attempt"
	roleStack = "stack"
)

func (m mark) addTo(labels map[string]string) map[string]string {
	labels[labelAttempt], labels[labelFence], labels[labelDoes] = m.attempt, fmt.Sprintf("%d.%d", m.fence.Grant, m.fence.Version), m.does
	labels[labelArtifact], labels[labelPrevious] = m.artifact, m.previous
	text, _ := json.Marshal(m.plan) // strings always encode
	labels[labelPlan], labels[labelPrimary] = string(text), m.artifact
	return labels
}

func markOf(labels map[string]string) mark {
	m := mark{attempt: labels[labelAttempt], does: labels[labelDoes], artifact: cmp.Or(labels[labelPrimary], labels[labelArtifact]), previous: labels[labelPrevious]}
	_ = json.Unmarshal([]byte(labels[labelPlan]), &m.plan) // earlier releases wrote none
	fmt.Sscanf(labels[labelFence], "%d.%d", &m.fence.Grant, &m.fence.Version)
	return m
}

// errStale says that a later attempt has come to the environment.
var errStale = errors.New("a later deployment has come to the environment")

// marks are those of the environment, the newest last.
func (s *stack) marks(ctx context.Context) ([]mark, error) {
	volumes, err := s.engine.VolumeList(ctx, client.VolumeListOptions{Filters: s.filter(roleMark)})
	if err != nil {
		return nil, err
	}
	var list []mark
	for _, v := range volumes.Items {
		list = append(list, markOf(v.Labels))
	}
	containers, err := s.service(ctx)
	for _, x := range containers {
		list = append(list, markOf(x.Config.Labels))
	}
	slices.SortStableFunc(list, func(a, b mark) int {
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

// current returns errStale unless f is the newest fence.
func (s *stack) current(ctx context.Context, f events.Fence) error {
	list, err := s.marks(ctx)
	if err == nil && len(list) > 0 && f.Before(list[len(list)-1].fence) {
		err = errStale
	}
	return err
}

// put keeps m, and forgets older ones.
func (s *stack) put(ctx context.Context, m mark) error {
	sum := sha256.Sum256([]byte(m.attempt))
	name := fmt.Sprintf("%s-%d.%d-%x", s.name(), m.fence.Grant, m.fence.Version, sum[:4])
	if _, err := s.engine.VolumeCreate(ctx, client.VolumeCreateOptions{Name: name, Labels: m.addTo(s.labels(roleMark))}); err != nil {
		return err
	}
	volumes, err := s.engine.VolumeList(ctx, client.VolumeListOptions{Filters: s.filter(roleMark)})
	for _, v := range volumes.Items {
		if markOf(v.Labels).fence.Before(m.fence) {
			s.engine.VolumeRemove(ctx, v.Name, client.VolumeRemoveOptions{}) // the next one tries again
		}
	}
	return errors.Join(err, s.current(ctx, m.fence)) // another attempt may have come at the same time
}
