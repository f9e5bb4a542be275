package docker

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"

	cerrdefs "github.com/containerd/errdefs"
	"github.com/google/go-containerregistry/pkg/authn"
	"github.com/google/go-containerregistry/pkg/name"
	"github.com/moby/moby/api/types/image"
	"github.com/moby/moby/api/types/registry"
	"github.com/moby/moby/client"

	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
)

// digestOf returns the digest part of an artifact reference.
func digestOf(artifact string) string { return artifact[strings.LastIndex(artifact, "@")+1:] }

// retentionTag returns the tag that keeps an artifact's image on the host for the
// environment, even if its other tags are removed.
func (s envScope) retentionTag(artifact string) string {
	return s.retentionRepository() + ":" + strings.TrimPrefix(digestOf(artifact), "sha256:")
}

func (s envScope) retentionRepository() string { return "penstock-release-" + s.shortHash() }

// findImage returns an artifact's image and a reference that the engine resolves to
// it. An image that was never in a registry resolves only by its own digest.
func (s envScope) findImage(ctx context.Context, c *client.Client, artifact string) (string, *image.InspectResponse, error) {
	var missing error
	for _, ref := range slices.Compact([]string{artifact, digestOf(artifact), s.retentionTag(artifact)}) {
		found, err := c.ImageInspect(ctx, ref)
		if err == nil {
			return ref, &found.InspectResponse, nil
		}
		if !cerrdefs.IsNotFound(err) {
			return "", nil, err
		}
		missing = err
	}
	return "", nil, missing
}

// pullImage has the engine pull an image, using the worker's `docker login`
// credentials.
func pullImage(ctx context.Context, c *client.Client, image string) error {
	ref, err := name.ParseReference(image)
	if err != nil {
		return err
	}
	auth, err := registryAuth(ctx, ref)
	if err != nil {
		return err
	}
	response, err := c.ImagePull(ctx, image, client.ImagePullOptions{RegistryAuth: auth})
	if err == nil {
		err = response.Wait(ctx)
	}
	if err != nil {
		return fmt.Errorf("cannot pull image %s: %w%s", image, err, pullHint(ref.Context().RegistryStr(), err))
	}
	return nil
}

// registryAuth returns the worker's credentials for the image's registry, encoded
// for the Docker API, or "" if there are none.
func registryAuth(ctx context.Context, ref name.Reference) (string, error) {
	login, err := authn.Resolve(ctx, authn.DefaultKeychain, ref.Context())
	if err != nil {
		return "", fmt.Errorf("cannot get credentials for registry %s: %w; run docker login %[1]s", ref.Context().RegistryStr(), err)
	}
	if login == authn.Anonymous {
		return "", nil
	}
	a, err := authn.Authorization(ctx, login)
	if err != nil {
		return "", fmt.Errorf("cannot get credentials for registry %s: %w; run docker login %[1]s", ref.Context().RegistryStr(), err)
	}
	text, err := json.Marshal(registry.AuthConfig{Username: a.Username, Password: a.Password, Auth: a.Auth,
		IdentityToken: a.IdentityToken, RegistryToken: a.RegistryToken, ServerAddress: ref.Context().RegistryStr()})
	return base64.URLEncoding.EncodeToString(text), err
}

const imageGoneHint = "the image is no longer in the registry; rebuild it, or roll back to another version with --to"

// pullHint suggests a fix for a failed pull. It matches on the error text because
// the engine returns no error codes.
func pullHint(host string, err error) string {
	message := strings.ToLower(err.Error())
	for _, known := range []struct{ substring, hint string }{
		{"no matching manifest", "the image is not built for the Docker host's platform; build it for that platform too"},
		{"manifest unknown", imageGoneHint},
		{"not found", imageGoneHint},
		{"unknown authority", "the Docker host does not trust the registry's certificate; add its CA to /etc/docker/certs.d/" + host + "/ca.crt on that host"},
		{"http response to https", "the registry uses plain HTTP; add it to insecure-registries in the Docker host's daemon.json"},
		{"unauthorized", "run docker login " + host + " as the worker's user"},
		{"denied", "run docker login " + host + " as the worker's user, with an account that can read the image"},
		{"no basic auth", "run docker login " + host + " as the worker's user"},
		{"no space", "free up disk space on the Docker host (see docker system df)"},
		{"no such host", "the Docker host cannot resolve the registry's name"},
		{"connection refused", "the Docker host cannot reach the registry"},
		{"timeout", "the Docker host cannot reach the registry"},
	} {
		if strings.Contains(message, known.substring) {
			return "; " + known.hint
		}
	}
	return ""
}

// retainedImages is how many images are kept in addition to the live and the
// previous one, so that a rollback needs no registry.
const retainedImages = 3

// pruneImages removes the environment's images, except those in use and the keep
// newest others.
func (s envScope) pruneImages(ctx context.Context, c *client.Client, inUse []string, keep int) error {
	list, err := c.ImageList(ctx, client.ImageListOptions{Filters: client.Filters{}.Add("reference", s.retentionRepository())})
	if err != nil {
		return err
	}
	type taggedImage struct {
		tags []string // Podman can list one tag under two registries
		*image.InspectResponse
	}
	var others []taggedImage
	for _, item := range list.Items {
		byShortTag := map[string][]string{}
		for _, tag := range item.RepoTags {
			byShortTag[shortTag(tag)] = append(byShortTag[shortTag(tag)], tag)
		}
		for short, tags := range byShortTag {
			if !strings.HasPrefix(short, s.retentionRepository()+":") || slices.ContainsFunc(inUse, func(a string) bool { return a != "" && short == s.retentionTag(a) }) {
				continue
			}
			if found, err := c.ImageInspect(ctx, tags[0]); err == nil {
				others = append(others, taggedImage{tags, &found.InspectResponse})
			}
		}
	}
	slices.SortFunc(others, func(a, b taggedImage) int { // Podman does not record when an image was tagged
		return cmp.Or(b.Metadata.LastTagTime.Compare(a.Metadata.LastTagTime), strings.Compare(b.Created, a.Created))
	})
	var errs []error
	for _, o := range others[min(keep, len(others)):] {
		var err error
		for _, tag := range o.tags {
			_, removeErr := c.ImageRemove(ctx, tag, client.ImageRemoveOptions{PruneChildren: true})
			err = errors.Join(err, removeErr)
		}
		errs = append(errs, err)
		if err == nil && len(o.RepoTags) == len(o.tags) { // the image has no other tag
			for _, digest := range o.RepoDigests {
				c.ImageRemove(ctx, digest, client.ImageRemoveOptions{PruneChildren: true}) // ignore the error for an image that a container still uses
			}
		}
	}
	return errors.Join(errs...)
}

// Bring implements host.Site. It pulls the artifact's image if the engine does not
// have it, or wraps a file artifact in a new image.
func (s *dockerHost) Bring(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) error {
	ref, _, err := s.findImage(ctx, s.engine, r.Artifact)
	switch {
	case err == nil:
	case !cerrdefs.IsNotFound(err):
		return err
	case strings.Contains(r.Artifact, "@"):
		to.Progress("pulling " + r.Artifact)
		ref, err = r.Artifact, pullImage(ctx, s.engine, r.Artifact)
	default:
		to.Progress("fetching artifact " + r.Artifact)
		ref, err = s.retentionTag(r.Artifact), s.buildImageFromArtifact(ctx, r.Artifact, from)
	}
	if err != nil {
		return err
	}
	if _, img, err := s.findImage(ctx, s.engine, r.Artifact); err == nil && s.config.Compose.mainFile() == "" {
		for _, path := range unmountedVolumes(img, s.config.Volumes) {
			to.Progress(fmt.Sprintf("warning: the image declares VOLUME %s, so each container starts with an empty one; to keep its data, add NAME:%[1]s to the target's volumes", path))
		}
	}
	_, err = s.engine.ImageTag(ctx, client.ImageTagOptions{Source: ref, Target: s.retentionTag(r.Artifact)}) // always retag, to mark the image as the newest
	return err
}

// buildImageFromArtifact builds an image from an artifact that is an executable.
func (s *dockerHost) buildImageFromArtifact(ctx context.Context, digest string, from workers.Artifacts) error {
	f, err := os.CreateTemp("", "penstock-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(from.Get(ctx, digest, f), f.Close()); err != nil {
		return fmt.Errorf("artifact %s: %w", digest, err)
	}
	if static, err := isStatic(f.Name()); err != nil || !static {
		return fmt.Errorf("artifact %s is not a statically linked Linux executable, so it cannot run alone in a container; build an image, or build it with CGO_ENABLED=0", digest)
	}
	return loadScratchImage(ctx, s.engine, s.retentionTag(digest), map[string]string{programPath: f.Name()}, []string{programPath}, s.roleLabels(roleInstance))
}
