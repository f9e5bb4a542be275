// Package image does tasks of kind "image": it takes an image that was built
// elsewhere, finds the digest of its tag, and tells where it comes from.
//
// Inputs:
//
//	image       name:tag, name@digest or both; without either the tag is latest
//	platforms   that it must have, such as linux/arm64
//	repository  with its source, for who wrote what is new in it
//	commit      that it was built from; by default what its labels say
//	branch      likewise, as for kind "build"
//	since, running  likewise
//
// Outputs: image (name@digest), digest, tag (empty where none names the digest),
// size (compressed bytes of one platform), platforms, and, as far as its labels
// (org.opencontainers.image.…) say, commit, repository, version and created.
//
// Facts are those of kind "build", of the commit in the repository. Whoever may push
// an image writes its labels, so that the labels alone prove nothing about it.
// Without a repository, the commit is reported as the unverified fact labelCommit.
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
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/internal/registry"
)

// Handler does tasks of kind "image".
type Handler struct{}

// Takes leaves tasks to others that are of a kind of the same name, which
// somebody declared before this one was shipped.
func (Handler) Takes(task *events.Task) bool { return task.KindDigest == "" }

type inputs struct {
	Image      string   `json:"image"`
	Platforms  []string `json:"platforms"`
	Repository string   `json:"repository"`
	Commit     string   `json:"commit"`
	Branch     string   `json:"branch"`
	Since      string   `json:"since"`
	Running    []string `json:"running"`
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
	job.Progress("asking for " + in.Image)
	found, err := registry.Find(ctx, ref)
	if err == nil {
		err = found.Needs(in.Image, in.Platforms)
	}
	if err != nil {
		return nil, nil, err
	}
	fmt.Fprintf(job.Note, "%s has the digest %s\n", in.Image, found.Digest)
	outputs = map[string]any{"image": ref.Name + "@" + found.Digest, "digest": found.Digest, "tag": found.Tag,
		"size": found.Size, "platforms": found.Platforms}
	for output, label := range map[string]string{"commit": "revision", "repository": "source", "version": "version", "created": "created"} {
		if text := found.Labels["org.opencontainers.image."+label]; text != "" && len(text) <= maxLabel {
			outputs[output] = text
		}
	}
	facts, err = source(ctx, job, in, outputs)
	return outputs, facts, err
}

// maxLabel is how many bytes of a label are told: one longer is none of these.
const maxLabel = 1000

// commitPattern matches a full or abbreviated commit hash.
var commitPattern = regexp.MustCompile(`^[0-9a-fA-F]{7,64}$`)

// source finds out who wrote what is new. The address of the repository comes from
// the workflow and never from a label, which could send the worker's login elsewhere.
func source(ctx context.Context, job *workers.Job, in inputs, outputs map[string]any) (map[string]any, error) {
	labelled, _ := outputs["commit"].(string)
	commit := cmp.Or(in.Commit, labelled)
	unknown := ""
	switch {
	case in.Repository == "":
		unknown = "the task does not say which repository the image was built from: set `repository`"
	case commit == "":
		unknown = "the image does not say which commit it was built from: give it the label org.opencontainers.image.revision, or set `commit`"
	}
	if unknown != "" {
		fmt.Fprintln(job.Note, "the authors are unknown: "+unknown)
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
