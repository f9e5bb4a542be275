package build

import (
	"cmp"
	"context"
	"debug/elf"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"time"

	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/kind"
	"github.com/penstock-cd/penstock/workers/internal/registry"
)

// buildImage builds an image and, by default, pushes it. It uses the Docker
// engine if the directory has a Dockerfile, and otherwise packs the built
// program without Docker.
func (h *handler) buildImage(ctx context.Context, job *workers.Job, in inputs, src *gitsrc.Checkout) (outputs map[string]any, took time.Duration, err error) {
	to, err := targetReference(in, src.Commit)
	if err != nil {
		return nil, 0, err
	}
	dir, err := src.Directory(in.Directory)
	if err != nil {
		return nil, 0, err
	}
	prod := product{name: path.Base(to.Name), commit: src.Commit, source: dir}
	labels := labelsOf(in, src)
	start := time.Now()
	var size int64
	if d, err := h.newDockerBuilder(ctx, job, in, src, dir); err != nil {
		return nil, 0, err
	} else if d != nil {
		to.Digest, size, err = d.build(ctx, to, in, labels)
		if err != nil {
			return nil, 0, err
		}
	} else {
		file, digest, err := h.pack(ctx, job, in, src, to, labels)
		if err != nil {
			return nil, 0, err
		}
		defer file.Close()
		to.Digest, prod.file = digest, file
	}
	took = time.Since(start)
	job.Progress("storing the SBOM")
	if in.pushes() {
		found, err := registry.Find(ctx, to)
		if err != nil {
			return nil, 0, err
		}
		to.Digest, size = cmp.Or(to.Digest, found.Digest), found.Size
	}
	prod.digest = to.Digest
	outputs, err = storeSBOM(ctx, job, prod)
	if err != nil {
		return nil, 0, err
	}
	outputs["image"], outputs["size"] = to.Name+"@"+to.Digest, size
	return outputs, took, nil
}

// targetReference returns the image's reference. Its tag starts with the commit.
func targetReference(in inputs, commit string) (registry.Reference, error) {
	to, err := registry.Parse(in.Image)
	if err != nil {
		return to, err
	}
	if to.Tag != "" || to.Digest != "" {
		return to, kind.Fail(kind.BadInputs, "image: specify %s without a tag; the image is tagged with the commit", to.Name)
	}
	for _, p := range in.Platforms {
		if want, err := v1.ParsePlatform(p); err != nil || want.OS == "" || want.Architecture == "" {
			return to, kind.Fail(kind.BadInputs, "platforms: invalid platform %q; use a value like linux/arm64", p)
		}
	}
	to.Tag = commit + in.tagSuffix()
	return to, nil
}

// labelsOf returns the image's labels, which are predefined OCI annotations.
func labelsOf(in inputs, src *gitsrc.Checkout) map[string]string {
	labels := map[string]string{"org.opencontainers.image.revision": src.Commit}
	if !src.Committed.IsZero() { // the commit time keeps the image reproducible
		labels["org.opencontainers.image.created"] = src.Committed.UTC().Format(time.RFC3339)
	}
	if src.Tag != "" {
		labels["org.opencontainers.image.version"] = src.Tag
	}
	if u, err := url.Parse(in.Repository); err == nil && u.Host != "" { // label only remote repositories, not local paths on this worker
		u.User = nil
		labels["org.opencontainers.image.source"] = u.String()
	}
	return labels
}

// pack builds the program for each platform and pushes an image of the results.
// file is the first program, for use in the SBOM.
func (h *handler) pack(ctx context.Context, job *workers.Job, in inputs, src *gitsrc.Checkout, to registry.Reference, labels map[string]string) (file *os.File, digest string, err error) {
	p, err := h.plan(ctx, job, in, src)
	if err != nil {
		return nil, "", err
	}
	platforms := in.Platforms
	if len(platforms) == 0 {
		platforms = []string{"linux/" + runtime.GOARCH}
	}
	base, err := registry.Parse(in.Base)
	if in.Base != "" && err == nil && base.Digest == "" {
		err = kind.Fail(kind.BadInputs, "base: pin %s by digest so that builds are reproducible: %s@sha256:…", in.Base, base.Name)
	}
	if in.Base != "" && err != nil {
		return nil, "", err
	}
	var programs []registry.Program
	for i, platform := range platforms {
		at, _ := v1.ParsePlatform(platform) // targetReference has already validated the platform
		platformPlan := p
		platformPlan.env = append(slices.Clone(p.env), "GOOS="+at.OS, "GOARCH="+at.Architecture, "CGO_ENABLED=0")
		job.Progress("building for " + platform)
		if _, err := h.run(ctx, job, platformPlan); err != nil {
			return nil, "", err
		}
		program := filepath.Join(job.Dir, fmt.Sprint("program-", i))
		if err := copyArtifact(p, program); err != nil {
			return nil, "", err
		}
		if err := checkExecutable(program, at.Architecture, in.Base == ""); err != nil {
			return nil, "", err
		}
		programs = append(programs, registry.Program{File: program, Name: path.Base(filepath.ToSlash(p.artifact)), Platform: *at})
	}
	job.Progress("pushing " + to.String())
	if in.Base == "" {
		base = registry.Reference{}
	}
	digest, err = registry.Pack(ctx, to, base, programs, labels, src.Committed)
	if err != nil {
		return nil, "", err
	}
	file, err = os.Open(programs[0].File)
	return file, digest, err
}

// copyArtifact copies the command's product, which the next build overwrites.
func copyArtifact(p plan, to string) error {
	from, err := openArtifact(p)
	if err != nil {
		return err
	}
	defer from.Close()
	out, err := os.OpenFile(to, os.O_CREATE|os.O_WRONLY|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = io.Copy(out, from)
	return errors.Join(err, out.Close())
}

// elfMachines maps image architectures to ELF machine types.
var elfMachines = map[string]elf.Machine{"amd64": elf.EM_X86_64, "arm64": elf.EM_AARCH64, "arm": elf.EM_ARM, "386": elf.EM_386,
	"riscv64": elf.EM_RISCV, "ppc64le": elf.EM_PPC64, "s390x": elf.EM_S390}

// checkExecutable checks that a program can run in its image.
func checkExecutable(program, arch string, noBase bool) error {
	f, err := elf.Open(program)
	if err != nil {
		if noBase {
			return kind.Fail("no_program", "the build did not produce a Linux executable, which an image without a base requires; set `base`, or write a Dockerfile")
		}
		return nil
	}
	defer f.Close()
	if want, known := elfMachines[arch]; known && f.Machine != want {
		return kind.Fail("no_platform", "the command built an executable for %v instead of %s; make it honor GOARCH, or write a Dockerfile", f.Machine, arch)
	}
	if noBase && slices.ContainsFunc(f.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP }) {
		return kind.Fail("no_program", "the executable needs shared libraries, which an image without a base does not have; link it statically, set `base`, or write a Dockerfile")
	}
	return nil
}
