package driver

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/internal/registry"
)

const codeArtifactUnavailable = "artifact_unavailable"

// ArtifactGone is the failure for an artifact that no longer exists in a place,
// such as "the artifact store".
func ArtifactGone(artifact, place string) *deploy.Failure {
	return &deploy.Failure{Code: codeArtifactUnavailable, Message: fmt.Sprintf("artifact %s not found in %s, so nothing was changed; "+
		"rebuild its commit and deploy that, or roll back to another version with --to", events.ShortArtifact(artifact), place)}
}

// ArtifactUnavailable is the failure for an artifact that could not be fetched.
func ArtifactUnavailable(artifact string, err error) *deploy.Failure {
	if f, ok := errors.AsType[*deploy.Failure](err); ok {
		return f
	}
	if errors.Is(err, workers.ErrNoArtifact) {
		return ArtifactGone(artifact, "the artifact store")
	}
	return &deploy.Failure{Code: codeArtifactUnavailable, Message: err.Error(), Retryable: true}
}

// registryTimeout is the longest that CheckImages delays a rollback.
const registryTimeout = 3 * time.Second

// CheckImages returns a failure if a registry reports that an image of a rollback or
// restart no longer exists. It is for targets that pull images themselves. They may
// have access that the worker lacks, so any other response is no error.
func CheckImages(ctx context.Context, r deploy.Request) error {
	if r.Redeploy == "" || r.Undo != "" {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, registryTimeout)
	defer cancel()
	version := Listed(r)
	for _, name := range version.Names() {
		image, err := registry.Parse(version[name])
		host := image.Repository.RegistryStr()
		if err != nil || image.Digest == "" || !strings.HasPrefix(image.Name, host+"/") { // the target chooses the default registry
			continue
		}
		_, err = remote.Get(image.Repository.Digest(image.Digest), registry.Options(ctx, image.Repository.Registry)...)
		response, ok := errors.AsType[*transport.Error](err)
		if ok && slices.ContainsFunc(response.Errors, func(d transport.Diagnostic) bool { return d.Code == transport.ManifestUnknownErrorCode }) {
			return ArtifactGone(version[name], "registry "+host)
		}
	}
	return nil
}
