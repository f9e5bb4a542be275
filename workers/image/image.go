// Package image runs tasks of kind "image": it resolves the tag of an image
// that was built elsewhere to a digest, and reports where the image came from.
//
// Inputs:
//
//	image           name:tag, name@digest or both; the tag is latest if neither is given
//	platforms       required platforms, such as linux/arm64
//	repository      the image's source repository, to find the authors of new commits
//	commit          the commit it was built from; taken from its labels by default
//	branch          as for kind "build"
//	since, running  as for kind "build"
//
// Outputs: image (name@digest), digest, tag (empty if no tag points to the
// digest), size (compressed bytes of one platform) and platforms. The outputs
// commit, repository, version and created are set if the image has the
// corresponding labels (org.opencontainers.image.…).
//
// Facts are the same as for kind "build" and describe the commit in the
// repository. Anyone who can push an image can set its labels, so labels alone
// prove nothing. Without a repository, the commit is reported as the unverified
// fact labelCommit. If the engine passes the keys of signers, the fact signatures lists
// the image's signatures and attestations.
//
// Error codes: those of packages registry and gitsrc, bad_inputs and no_platform.
package image

import (
	"cmp"
	"context"
	"fmt"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/attest"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/internal/registry"
)

// Handler runs tasks of kind "image".
type Handler struct{}

// Takes declines tasks of a user-declared kind with the same name, which may
// predate this built-in kind, so that other workers get them.
func (Handler) Takes(task *events.Task) bool { return task.KindDigest == "" }

type inputs struct {
	Image      string   `json:"image"`
	Platforms  []string `json:"platforms"`
	Repository string   `json:"repository"`
	Commit     string   `json:"commit"`
	Branch     string   `json:"branch"`
	Since      string   `json:"since"`
	Running    []string `json:"running"`
	SignerKeys []string `json:"signerKeys"` // events.InputSignerKeys
}

// Do resolves an image.
func (Handler) Do(ctx context.Context, job *workers.Job) events.Result {
	outputs, facts, err := resolve(ctx, job)
	return kind.Result(ctx, outputs, facts, err)
}

func resolve(ctx context.Context, job *workers.Job) (outputs, facts map[string]any, err error) {
	var in inputs
	if err := kind.Read(job, &in); err != nil {
		return nil, nil, err
	}
	ref, err := registry.Parse(in.Image)
	if err != nil {
		return nil, nil, err
	}
	job.Progress("resolving " + in.Image)
	found, err := registry.Find(ctx, ref)
	if err == nil {
		err = found.Needs(in.Image, in.Platforms)
	}
	if err != nil {
		return nil, nil, err
	}
	fmt.Fprintf(job.Note, "resolved %s to %s\n", in.Image, found.Digest)
	outputs = map[string]any{"image": ref.Name + "@" + found.Digest, "digest": found.Digest, "tag": found.Tag,
		"size": found.Size, "platforms": found.Platforms}
	for output, label := range map[string]string{"commit": "revision", "repository": "source", "version": "version", "created": "created"} {
		if text := found.Labels["org.opencontainers.image."+label]; text != "" && len(text) <= maxLabel {
			outputs[output] = text
		}
	}
	if facts, err = sourceFacts(ctx, job, in, outputs); err != nil || len(in.SignerKeys) == 0 {
		return outputs, facts, err
	}
	ref.Digest = found.Digest
	facts[events.FactSignatures], err = verifySignatures(ctx, job, ref, in.SignerKeys)
	return outputs, facts, err
}

// verifySignatures reports the signatures of an image. Missing or invalid ones do not
// fail the task, because each environment decides what it requires.
func verifySignatures(ctx context.Context, job *workers.Job, image registry.Reference, keys []string) ([]events.Signature, error) {
	verifier, err := attest.NewVerifier(keys)
	if err != nil {
		return nil, kind.Fail(kind.BadInputs, "cannot use the key of a signer: %v", err)
	}
	job.Progress("verifying signatures")
	signatures, err := verifier.Image(ctx, image)
	for _, s := range signatures {
		fmt.Fprintf(job.Note, "%s: %s\n", cmp.Or(s.Type, "signatures"), cmp.Or(s.Problem, "verified with key "+s.Key))
	}
	return signatures, err
}

// maxLabel is the maximum length in bytes of a reported label. A longer value
// cannot be valid for these labels.
const maxLabel = 1000

// commitPattern matches a full or abbreviated commit hash.
var commitPattern = regexp.MustCompile(`^[0-9a-fA-F]{7,64}$`)

// sourceFacts returns facts about the image's commit, including its authors.
// The repository URL comes from the workflow and never from a label, which
// could send the worker's credentials elsewhere.
func sourceFacts(ctx context.Context, job *workers.Job, in inputs, outputs map[string]any) (map[string]any, error) {
	labelled, _ := outputs["commit"].(string)
	commit := cmp.Or(in.Commit, labelled)
	unknown := ""
	switch {
	case in.Repository == "":
		unknown = "the image's source repository is not specified; set `repository`"
	case commit == "":
		unknown = "the image's source commit is not specified; add the org.opencontainers.image.revision label, or set `commit`"
	}
	if unknown != "" {
		fmt.Fprintln(job.Note, "cannot determine the authors: "+unknown)
		facts := map[string]any{"authorsReason": unknown}
		if commitPattern.MatchString(commit) {
			facts[events.FactLabelCommit] = strings.ToLower(commit)
		}
		return facts, nil
	}
	job.Progress("fetching the source")
	src, err := gitsrc.Clone(ctx, gitsrc.Request{Repository: in.Repository, Commit: commit, Branch: in.Branch, Since: in.Since, Running: in.Running,
		Ancestry: true, Dir: filepath.Join(job.Dir, "src"), Note: job.Note})
	if err != nil {
		return nil, err
	}
	outputs["commit"], outputs["repository"] = src.Commit, in.Repository
	return src.Facts(), nil
}
