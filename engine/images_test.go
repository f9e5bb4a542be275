package engine

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
)

const (
	shopImage = "registry.acme.example/shop"
	cartImage = "registry.acme.example/cart"
)

func kubernetesEnvironment(name, settings string, spec ...string) string {
	return fmt.Sprintf("apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: %s}\nspec:\n  target: {kubernetes: {path: manifests, %s}}\n  %s", name, settings, strings.Join(spec, "\n  "))
}

// imageWorkflow returns a workflow that builds an image from the Git repository that
// all images share, and deploys it.
func imageWorkflow(name, image, environment, next string, states ...string) string {
	return workflowDoc(name, "", append([]string{
		fmt.Sprintf("second: {task: build, with: {repository: /shop, commit: '${{ inputs.commit }}', artifact: -%s}, next: deploy, onFail: stopped}", image[strings.LastIndexByte(image, '/')+1:]),
		fmt.Sprintf("deploy: {deploy: {environment: %s, strategy: rolling, artifact: '%s@${{ second.digest }}'}, next: %s, onFail: stopped}", environment, image, next)}, states...)...)
}

// newImagesHarness returns a harness whose workflows shop and cart deploy those images
// to staging, a Kubernetes target with the given settings.
func newImagesHarness(t *testing.T, settings string, more ...string) *deployHarness {
	t.Parallel()
	return newDeployHarness(t, append([]string{kubernetesEnvironment("staging", settings),
		imageWorkflow("shop", shopImage, "staging", "done"), imageWorkflow("cart", cartImage, "staging", "done")}, more...)...)
}

// imageAt returns the artifact that imageWorkflow deploys for a version.
func (s *deployHarness) imageAt(image, version string) string {
	return image + "@" + s.digestOf(version+"-"+image[strings.LastIndexByte(image, '/')+1:])
}

// wantLive checks the artifacts that the list of environments shows for staging.
func (s *deployHarness) wantLive(want ...string) {
	s.t.Helper()
	var list events.Environments
	s.mustSucceed("ana", events.VerbEnvironments, nil, &list)
	var got []string
	for _, a := range list.Environments[slices.IndexFunc(list.Environments, func(e events.EnvironmentView) bool { return e.Name == "staging" })].Live {
		got = append(got, a.Artifact)
	}
	slices.Sort(got)
	if slices.Sort(want); !slices.Equal(got, want) {
		s.t.Errorf("staging runs %q, want %q", got, want)
	}
}

// wantInputs checks the inputs of the last deploy task, apart from its strategy.
func (s *deployHarness) wantInputs(want map[string]any) {
	s.t.Helper()
	got := s.deployed[len(s.deployed)-1].With
	if want["strategy"] = got["strategy"]; !reflect.DeepEqual(got, want) {
		s.t.Errorf("the task has %v, want %v", got, want)
	}
}

func (s *deployHarness) wantStatuses(want string) {
	s.t.Helper()
	var got []string
	for _, d := range slices.Backward(s.history("staging", true)) {
		got = append(got, d.Status)
	}
	if strings.Join(got, " ") != want {
		s.t.Errorf("the history has the statuses %q, want %q", got, want)
	}
}

func TestKubernetesImages_DeployAndRollBackOneImage(t *testing.T) {
	s := newImagesHarness(t, "", imageWorkflow("trial", cartImage, "staging", "undo", "undo: {compensate: [deploy], next: done, onFail: stopped}"))
	shop := s.imageAt(shopImage, "v1")
	s.startRelease("shop", "v1")
	s.startRelease("trial", "v1")
	s.wantInputs(map[string]any{"artifact": shop, "undo": s.imageAt(cartImage, "v1")})
	s.wantLive(shop)

	s.startRelease("cart", "v2")
	s.wantInputs(map[string]any{"artifact": s.imageAt(cartImage, "v2")})
	s.wantLive(shop, s.imageAt(cartImage, "v2"))
	s.wantRejected("ana", events.VerbEnvRollback, stagingRollback, events.CodeNotFound, "no earlier version of "+cartImage)

	s.startRelease("shop", "v3")
	s.startRelease("cart", "v4")
	s.rollBack("ana", stagingRollback)
	s.wantInputs(map[string]any{"artifact": s.imageAt(cartImage, "v2")})
	s.wantLive(s.imageAt(shopImage, "v3"), s.imageAt(cartImage, "v2"))
	s.wantStatuses("replaced rolledBack replaced live rolledBack live")
	s.rollBack("ana", stagingRollback)
	s.wantLive(shop, s.imageAt(cartImage, "v2"))
	s.verifyRecords()
}

func TestKubernetesImages_AreOrderedSeparately(t *testing.T) {
	s := newImagesHarness(t, "")
	s.startRelease("cart", "v1")
	s.startRelease("cart", "v3")
	s.wantRun(s.publishMerge("shop", "v2", time.Time{}), events.Succeeded, "")
	s.wantRun(s.publishMerge("cart", "v2", time.Time{}), events.Superseded, "newer version")

	s.startRelease("cart", "v4")
	s.rollBack("ana", stagingRollback)
	s.wantRun(s.publishMerge("shop", "v4", time.Time{}), events.Succeeded, "")
	s.wantRun(s.publishMerge("cart", "v4", time.Time{}), events.Superseded, "")
	s.verifyRecords()
}

func TestKubernetesImages_PromoteAnEarlierImage(t *testing.T) {
	s := newImagesHarness(t, "", kubernetesEnvironment("production", "", "promotesFrom: staging"), workflowDoc("promote", "",
		`promote: {deploy: {environment: production, strategy: rolling, artifact: '${{ deployed("staging").artifacts["`+shopImage+`"] }}'}, next: done, onFail: stopped}`))
	s.startRelease("shop", "v1")
	s.startRelease("cart", "v2")
	s.wantRun(s.startRelease("promote", "v1"), events.Succeeded, "")
	s.wantInputs(map[string]any{"artifact": s.imageAt(shopImage, "v1")})
	for _, success := range s.index.Environment("staging").Succeeded {
		if success.Since == 0 {
			t.Errorf("%s no longer soaks", success.Artifact)
		}
	}
}

func TestKubernetesImages_WhichImageIsReplaced(t *testing.T) {
	for name, c := range map[string]struct {
		settings, first, second string
		replaces                bool
	}{
		"another registry":          {"", "images.example/acme/shop", "registry.acme.example:5000/acme/shop", true},
		"another registry and path": {"", "images.example/acme/shop", shopImage, true},
		"another team's image":      {"", "images.example/search/api", "images.example/billing/api", false},
		"the target has one image":  {"image: app", shopImage, cartImage, true},
	} {
		t.Run(name, func(t *testing.T) {
			s := newImagesHarness(t, c.settings, imageWorkflow("one", c.first, "staging", "done"), imageWorkflow("two", c.second, "staging", "done"))
			s.startRelease("one", "v1")
			s.startRelease("two", "v2")
			if !c.replaces {
				s.wantLive(s.imageAt(c.first, "v1"), s.imageAt(c.second, "v2"))
				return
			}
			s.wantLive(s.imageAt(c.second, "v2"))
			s.rollBack("ana", stagingRollback)
			s.wantLive(s.imageAt(c.first, "v1"))
		})
	}
}

func TestKubernetesImages_FileReplacesEverything(t *testing.T) {
	s := newImagesHarness(t, "", workflowDoc("manifests", "", deployState("staging", "done")))
	s.startRelease("shop", "v1")
	s.startRelease("cart", "v1")
	s.startRelease("manifests", "v2")
	s.wantLive(s.digestOf("v2"))
	s.startRelease("manifests", "other/v1")
	s.wantLive(s.digestOf("other/v1"))
}

func TestKubernetesImages_NamedAfterUnnamed(t *testing.T) {
	s := newImagesHarness(t, "images: {web: shop}", workflowDoc("both", "",
		"deploy: {deploy: {environment: staging, strategy: rolling, artifacts: {web: 'images.example/acme/frontend@${{ build.digest }}', cart: '"+cartImage+"@${{ build.digest }}'}}, next: done, onFail: stopped}"))
	s.startRelease("shop", "v1")
	s.startRelease("cart", "v1")
	s.startRelease("both", "v2")
	s.wantLive("images.example/acme/frontend@"+s.digestOf("v2"), cartImage+"@"+s.digestOf("v2"))

	s.rollBack("ana", stagingRollback)
	shop, cart := s.imageAt(shopImage, "v1"), s.imageAt(cartImage, "v1")
	s.wantInputs(map[string]any{"artifact": cart, "artifacts": map[string]any{"web": shop, "cart": cart}})
	s.wantLive(shop, cart)
	s.verifyRecords()
}
