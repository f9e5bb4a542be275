package docker

import (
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

// digestOf is the part of an artifact that says what is in it.
func digestOf(artifact string) string { return artifact[strings.LastIndex(artifact, "@")+1:] }

// kept is the name under which an image stays on the host for an environment,
// whatever else is removed there.
func (s scope) kept(artifact string) string {
	return s.keptImages() + ":" + strings.TrimPrefix(digestOf(artifact), "sha256:")
}

func (s scope) keptImages() string { return "penstock-release-" + s.id() }

// find gives the image of an artifact and a name that the engine knows it by.
// An image that was never in a registry is known by its own digest only.
func (s scope) find(ctx context.Context, c *client.Client, artifact string) (string, *image.InspectResponse, error) {
	var missing error
	for _, ref := range slices.Compact([]string{artifact, digestOf(artifact), s.kept(artifact)}) {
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

// pull lets the engine fetch an image, with what `docker login` left on this host.
func pull(ctx context.Context, c *client.Client, image string) error {
	ref, err := name.ParseReference(image)
	if err != nil {
		return err
	}
	auth, err := credentials(ctx, ref)
	if err != nil {
		return err
	}
	answer, err := c.ImagePull(ctx, image, client.ImagePullOptions{RegistryAuth: auth})
	if err == nil {
		err = answer.Wait(ctx)
	}
	if err != nil {
		return fmt.Errorf("image %s cannot be pulled: %w%s", image, err, pullAdvice(ref.Context().RegistryStr(), err))
	}
	return nil
}

// credentials are those of the worker for the image's registry, as the engine
// takes them; "" for none.
func credentials(ctx context.Context, ref name.Reference) (string, error) {
	login, err := authn.Resolve(ctx, authn.DefaultKeychain, ref.Context())
	if err != nil {
		return "", fmt.Errorf("the credentials of registry %s: %w; docker login %[1]s makes new ones", ref.Context().RegistryStr(), err)
	}
	if login == authn.Anonymous {
		return "", nil
	}
	a, err := authn.Authorization(ctx, login)
	if err != nil {
		return "", fmt.Errorf("the credentials of registry %s: %w; docker login %[1]s makes new ones", ref.Context().RegistryStr(), err)
	}
	text, err := json.Marshal(registry.AuthConfig{Username: a.Username, Password: a.Password, Auth: a.Auth,
		IdentityToken: a.IdentityToken, RegistryToken: a.RegistryToken, ServerAddress: ref.Context().RegistryStr()})
	return base64.URLEncoding.EncodeToString(text), err
}

const imageGoneAdvice = "the registry no longer has it; build it again, or roll back to another version with --to"

// pullAdvice is what a person can do about an image that does not come. The
// engine tells its reasons in words only.
func pullAdvice(host string, err error) string {
	said := strings.ToLower(err.Error())
	for _, known := range []struct{ words, advice string }{
		{"no matching manifest", "the image is not built for the platform of the Docker host; build it for that one too"},
		{"manifest unknown", imageGoneAdvice},
		{"not found", imageGoneAdvice},
		{"unknown authority", "the Docker host does not trust the registry's certificate; put its CA into /etc/docker/certs.d/" + host + "/ca.crt there"},
		{"http response to https", "the registry speaks plain HTTP, which the Docker host allows only to those in insecure-registries of its daemon.json"},
		{"unauthorized", "run docker login " + host + " as the worker's user"},
		{"denied", "run docker login " + host + " as the worker's user, with an account that may read it"},
		{"no basic auth", "run docker login " + host + " as the worker's user"},
		{"no space", "free space on the Docker host: docker system df"},
		{"no such host", "the Docker host does not find the registry"},
		{"connection refused", "the Docker host does not reach the registry"},
		{"timeout", "the Docker host does not reach the registry"},
	} {
		if strings.Contains(said, known.words) {
			return "; " + known.advice
		}
	}
	return ""
}

// keepImages is how many images stay beside the live and the previous one, so
// that going back needs no registry.
const keepImages = 3

// forget removes images that the environment had, but for those in use and the
// newest, as many as keep says.
func (s scope) forget(ctx context.Context, c *client.Client, inUse []string, keep int) error {
	list, err := c.ImageList(ctx, client.ImageListOptions{Filters: client.Filters{}.Add("reference", s.keptImages())})
	if err != nil {
		return err
	}
	type old struct {
		tag string
		*image.InspectResponse
	}
	var others []old
	for _, item := range list.Items {
		for _, tag := range item.RepoTags {
			if !strings.HasPrefix(tag, s.keptImages()+":") || slices.ContainsFunc(inUse, func(a string) bool { return a != "" && tag == s.kept(a) }) {
				continue
			}
			if found, err := c.ImageInspect(ctx, tag); err == nil {
				others = append(others, old{tag, &found.InspectResponse})
			}
		}
	}
	slices.SortFunc(others, func(a, b old) int { return b.Metadata.LastTagTime.Compare(a.Metadata.LastTagTime) })
	var errs []error
	for _, o := range others[min(keep, len(others)):] {
		_, err := c.ImageRemove(ctx, o.tag, client.ImageRemoveOptions{PruneChildren: true})
		errs = append(errs, err)
		if err == nil && len(o.RepoTags) == 1 { // nobody else has named it
			for _, digest := range o.RepoDigests {
				c.ImageRemove(ctx, digest, client.ImageRemoveOptions{PruneChildren: true}) // refused while a container uses it
			}
		}
	}
	return errors.Join(errs...)
}

// Bring implements host.Site: the engine pulls an image that it does not have. A
// file that a build made becomes an image of its own.
func (s *site) Bring(ctx context.Context, r deploy.Request, from workers.Artifacts, to deploy.Reporter) error {
	ref, _, err := s.find(ctx, s.engine, r.Artifact)
	switch {
	case err == nil:
	case !cerrdefs.IsNotFound(err):
		return err
	case strings.Contains(r.Artifact, "@"):
		to.Progress("pulling " + r.Artifact)
		ref, err = r.Artifact, pull(ctx, s.engine, r.Artifact)
	default:
		to.Progress("bringing artifact " + r.Artifact)
		ref, err = s.kept(r.Artifact), s.pack(ctx, r.Artifact, from)
	}
	if err != nil {
		return err
	}
	_, err = s.engine.ImageTag(ctx, client.ImageTagOptions{Source: ref, Target: s.kept(r.Artifact)}) // again: it is the newest
	return err
}

// pack makes an image of an artifact that is a program.
func (s *site) pack(ctx context.Context, digest string, from workers.Artifacts) error {
	f, err := os.CreateTemp("", "penstock-*")
	if err != nil {
		return err
	}
	defer os.Remove(f.Name())
	if err := errors.Join(from.Get(ctx, digest, f), f.Close()); err != nil {
		return fmt.Errorf("artifact %s: %w", digest, err)
	}
	if alone, err := isStatic(f.Name()); err != nil || !alone {
		return fmt.Errorf("artifact %s is no program for Linux that needs no libraries, which could run in a container by itself; build an image, or build it with CGO_ENABLED=0", digest)
	}
	return load(ctx, s.engine, s.kept(digest), map[string]string{programPath: f.Name()}, []string{programPath}, s.labels(roleInstance))
}
