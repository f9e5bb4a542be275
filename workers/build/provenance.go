package build

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/gitsrc"
	"github.com/penstock-cd/penstock/workers/internal/attest"
	"github.com/penstock-cd/penstock/workers/internal/registry"
)

// SigningKey is a private key for Options.
type SigningKey struct{ signer *attest.Signer }

// LoadSigningKey loads a PEM private key, such as the cosign.key of cosign
// generate-key-pair. The password is ignored if the key is not encrypted.
func LoadSigningKey(key []byte, password string) (*SigningKey, error) {
	signer, err := attest.NewSigner(key, password)
	if err != nil {
		return nil, err
	}
	return &SigningKey{signer}, nil
}

// Identifiers in the provenance.
const (
	builderID = "https://github.com/penstock-cd/penstock/workers/build"
	buildType = "https://github.com/penstock-cd/penstock/blob/main/docs/signing.md#provenance"
)

// signProvenance signs the provenance of a finished build, stores it, and attaches it to
// a pushed image. It adds the output provenance and the fact signatures.
func (h *handler) signProvenance(ctx context.Context, job *workers.Job, in inputs, src *gitsrc.Checkout, started time.Time, outputs, facts map[string]any) error {
	job.Progress("signing the provenance")
	name, digest := outputs["name"].(string), outputs["digest"].(string)
	subject := name
	if in.Image != "" {
		subject = in.Image
	}
	signed, claims, err := h.SigningKey.signer.Sign(subject, digest, provenanceOf(job, in, src, started))
	if err != nil {
		return err
	}
	if in.Image != "" && in.pushes() {
		image, err := registry.Parse(in.Image + "@" + digest)
		if err == nil {
			err = attest.Attach(ctx, image, signed)
		}
		if err != nil {
			return err
		}
	}
	stored, _, err := job.Artifacts.Put(ctx, name+".sigstore.json", bytes.NewReader(signed))
	if err != nil {
		return storeFailed(name+".sigstore.json", err)
	}
	outputs["provenance"], facts[events.FactSignatures] = stored, []events.Signature{claims}
	fmt.Fprintf(job.Note, "signed the provenance with key %s\n", claims.Key)
	return nil
}

func provenanceOf(job *workers.Job, in inputs, src *gitsrc.Checkout, started time.Time) *attest.Provenance {
	repository := in.Repository
	if u, err := url.Parse(repository); err == nil && (u.Scheme == "https" || u.Scheme == "http") {
		u.User = nil // it may be a token
		repository = u.String()
	}
	source := attest.Resource{URI: "git+" + repository, Digest: map[string]string{"gitCommit": src.Commit}}
	if src.Branch != "" {
		source.URI += "@refs/heads/" + src.Branch
	}
	p := &attest.Provenance{}
	p.BuildDefinition.BuildType, p.BuildDefinition.ResolvedDependencies = buildType, []attest.Resource{source}
	p.BuildDefinition.ExternalParameters = publicParameters(job)
	p.BuildDefinition.ExternalParameters["repository"] = repository
	p.BuildDefinition.InternalParameters = map[string]any{"workflow": job.Workflow, "state": job.State, "pool": job.Pool}
	p.RunDetails.Builder.ID, p.RunDetails.Metadata.InvocationID = builderID, job.Run+"/"+job.ID
	p.RunDetails.Metadata.StartedOn, p.RunDetails.Metadata.FinishedOn = started.UTC().Format(time.RFC3339), time.Now().UTC().Format(time.RFC3339)
	return p
}

// publicParameters returns the task's inputs without those that may contain secrets,
// because provenance is published with the artifact.
func publicParameters(job *workers.Job) map[string]any {
	parameters := maps.Clone(job.With)
	delete(parameters, "running") // set by the engine, and irrelevant to the artifact
	delete(parameters, "since")
	if given, ok := parameters["buildSecrets"]; ok {
		var byID map[string]string
		p, _ := json.Marshal(given) // parseInputs has read the same value
		_ = json.Unmarshal(p, &byID)
		parameters["buildSecrets"] = slices.Sorted(maps.Keys(byID))
	}
	if job.Masked {
		for _, name := range []string{"command", "buildArgs"} {
			if parameters[name] != nil {
				parameters[name] = "(omitted, because the task reads a secret input)"
			}
		}
	}
	return parameters
}
