package build

import (
	"context"
	"crypto/sha256"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// dockerfileOptions are the inputs that only a build from a Dockerfile supports.
type dockerfileOptions struct {
	BuildArgs    map[string]string `json:"buildArgs"`
	Stage        string            `json:"stage"`
	BuildSecrets map[string]string `json:"buildSecrets"`
	Push         *bool             `json:"push"`
}

func (o dockerfileOptions) pushes() bool { return o.Push == nil || *o.Push }

// firstDockerfileOption returns the name of an option that is set, or "".
func (o dockerfileOptions) firstDockerfileOption() string {
	switch {
	case len(o.BuildArgs) > 0:
		return "buildArgs"
	case o.Stage != "":
		return "stage"
	case len(o.BuildSecrets) > 0:
		return "buildSecrets"
	case !o.pushes():
		return "push: false"
	}
	return ""
}

// optionNamePattern matches stages, argument names and secret IDs. It excludes the
// separators in the docker command's flags.
var optionNamePattern = regexp.MustCompile(`^\w[\w.-]*$`)

// secretReferencePattern matches a reference to one of the state's secrets.
var secretReferencePattern = regexp.MustCompile(`^secret:([\w.-]+)$`)

func (in inputs) validateDockerfileOptions() error {
	if option := in.firstDockerfileOption(); option != "" && in.Image == "" {
		return kind.Fail(kind.BadInputs, "%s applies only to images; set `image`", option)
	}
	if !in.pushes() && len(in.Platforms) > 1 {
		return kind.Fail(kind.BadInputs, "a multi-platform image requires a registry; remove `push: false`, or build for one platform")
	}
	const hint = "use letters, digits, underscores, and inner dots and hyphens"
	if in.Stage != "" && !optionNamePattern.MatchString(in.Stage) {
		return kind.Fail(kind.BadInputs, "stage: invalid name %q; %s", in.Stage, hint)
	}
	for _, name := range slices.Sorted(maps.Keys(in.BuildArgs)) {
		if !optionNamePattern.MatchString(name) {
			return kind.Fail(kind.BadInputs, "buildArgs: invalid name %q; %s", name, hint)
		}
		if secretReferencePattern.MatchString(in.BuildArgs[name]) {
			return kind.Fail(kind.BadInputs, "buildArgs.%s cannot be a secret, because the image's history shows build arguments; move it to `buildSecrets`", name)
		}
	}
	for _, id := range slices.Sorted(maps.Keys(in.BuildSecrets)) {
		if !optionNamePattern.MatchString(id) {
			return kind.Fail(kind.BadInputs, "buildSecrets: invalid ID %q; %s", id, hint)
		}
	}
	return nil
}

// dockerFlags returns the docker build flags for the stage and the build arguments.
func (o dockerfileOptions) dockerFlags() []string {
	var flags []string
	if o.Stage != "" {
		flags = append(flags, "--target", o.Stage)
	}
	for _, name := range slices.Sorted(maps.Keys(o.BuildArgs)) {
		flags = append(flags, "--build-arg", name+"="+o.BuildArgs[name])
	}
	return flags
}

// tagSuffix distinguishes the images that different options produce from one commit,
// so that concurrent builds do not push or report each other's image. It covers the
// IDs of secrets but not their values, because a hash would let anyone test guesses.
func (o dockerfileOptions) tagSuffix() string {
	parts := append(o.dockerFlags(), slices.Sorted(maps.Keys(o.BuildSecrets))...)
	if len(parts) == 0 {
		return ""
	}
	sum := sha256.Sum256(fmt.Appendf(nil, "%q", parts))
	return fmt.Sprintf("-%x", sum[:6])
}

// buildSecrets passes secrets to docker build in environment variables, which keeps
// their values out of its arguments and off the disk.
type buildSecrets struct {
	flags, env []string
}

func resolveBuildSecrets(ctx context.Context, job *workers.Job, o dockerfileOptions) (buildSecrets, error) {
	var s buildSecrets
	if len(o.BuildSecrets) == 0 {
		return s, nil
	}
	available, err := job.Secrets(ctx)
	if err != nil {
		return s, err
	}
	for i, id := range slices.Sorted(maps.Keys(o.BuildSecrets)) {
		value := o.BuildSecrets[id]
		if ref := secretReferencePattern.FindStringSubmatch(value); ref != nil {
			var listed bool
			if value, listed = available[ref[1]]; !listed {
				return s, kind.Fail(kind.BadInputs, "buildSecrets.%s refers to secret %s, which the state does not list; add secrets: [%[2]s] and its environment to the state", id, ref[1])
			}
		} else if value != "" && !job.Masked { // the worker would not mask this value in the log
			return s, kind.Fail(kind.BadInputs, "buildSecrets.%s must be secret:NAME or a secret input", id)
		}
		if strings.ContainsRune(value, 0) {
			return s, kind.Fail(kind.BadInputs, "buildSecrets.%s contains a NUL byte; store the secret as text, such as Base64", id)
		}
		variable := fmt.Sprint("PENSTOCK_BUILD_SECRET_", i)
		s.flags = append(s.flags, "--secret", "id="+id+",env="+variable)
		s.env = append(s.env, variable+"="+value)
	}
	return s, nil
}
