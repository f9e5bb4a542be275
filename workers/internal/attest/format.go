// Package attest signs and verifies in-toto attestations in the formats of cosign:
// Sigstore bundles that are attached to an image as OCI referrers, and the older
// signatures under tags that end in .sig and .att. It works with key pairs, and uses no
// certificate authority or transparency log. The cryptography is that of the Sigstore
// libraries.
package attest

import (
	"cmp"
	"encoding/json"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
)

const (
	bundleMediaType   = "application/vnd.dev.sigstore.bundle.v0.3+json"
	bundleMediaPrefix = "application/vnd.dev.sigstore.bundle"
	inTotoPayloadType = "application/vnd.in-toto+json"
	statementType     = "https://in-toto.io/Statement/v1"

	// ProvenanceV1 is the predicate type of SLSA v1 provenance.
	ProvenanceV1 = "https://slsa.dev/provenance/v1"
)

// bundle is the part of a Sigstore bundle that key pairs use.
type bundle struct {
	MediaType string `json:"mediaType"`
	Material  struct {
		PublicKey *keyHint `json:"publicKey,omitempty"`
	} `json:"verificationMaterial"`
	Envelope *envelope `json:"dsseEnvelope"`
}

type keyHint struct {
	Hint string `json:"hint"`
}

// envelope is a DSSE envelope.
type envelope struct {
	Payload     []byte              `json:"payload"`
	PayloadType string              `json:"payloadType"`
	Signatures  []envelopeSignature `json:"signatures"`
}

type envelopeSignature struct {
	Sig []byte `json:"sig"`
}

// statement is an in-toto statement.
type statement struct {
	Type          string          `json:"_type"`
	Subject       []Resource      `json:"subject"`
	PredicateType string          `json:"predicateType"`
	Predicate     json.RawMessage `json:"predicate"`
}

// Resource is an in-toto resource descriptor.
type Resource struct {
	Name   string            `json:"name,omitempty"`
	URI    string            `json:"uri,omitempty"`
	Digest map[string]string `json:"digest"`
}

// Provenance is a SLSA v1 provenance predicate.
type Provenance struct {
	BuildDefinition struct {
		BuildType            string         `json:"buildType"`
		ExternalParameters   map[string]any `json:"externalParameters"`
		InternalParameters   map[string]any `json:"internalParameters,omitempty"`
		ResolvedDependencies []Resource     `json:"resolvedDependencies,omitempty"`
	} `json:"buildDefinition"`
	RunDetails struct {
		Builder  builder `json:"builder"`
		Metadata struct {
			InvocationID string `json:"invocationId,omitempty"`
			StartedOn    string `json:"startedOn,omitempty"`
			FinishedOn   string `json:"finishedOn,omitempty"`
		} `json:"metadata"`
	} `json:"runDetails"`
}

type builder struct {
	ID string `json:"id"`
}

// typesByPredicate maps the starts of predicate types to the types that rules read.
var typesByPredicate = [][2]string{
	{"https://sigstore.dev/cosign/sign/", events.SignaturePlain},
	{"https://slsa.dev/provenance/", events.SignatureBuild},
	{"https://spdx.dev/Document", events.SignatureSBOM},
	{"https://cyclonedx.org/", events.SignatureSBOM},
	{"https://cosign.sigstore.dev/attestation/vuln/", events.SignatureVulnerabilities},
	{"https://in-toto.io/attestation/vulns", events.SignatureVulnerabilities},
}

// maxClaimBytes is the size limit of a value that is reported from a statement.
const maxClaimBytes = 300

// signatureType returns the type that rules read for the statement.
func (s *statement) signatureType() string {
	for _, known := range typesByPredicate {
		if strings.HasPrefix(s.PredicateType, known[0]) {
			return known[1]
		}
	}
	return events.SignatureOther
}

// claims returns what a verified statement says.
func (s *statement) claims() events.Signature {
	out := events.Signature{Type: s.signatureType(), PredicateType: render.TruncateBytes(s.PredicateType, maxClaimBytes)}
	if out.Type != events.SignatureBuild {
		return out
	}
	var p struct {
		Provenance
		Builder   builder    `json:"builder"`   // SLSA v0.2
		Materials []Resource `json:"materials"` // SLSA v0.2
	}
	if json.Unmarshal(s.Predicate, &p) != nil {
		return events.Signature{Type: out.Type, Problem: events.SignatureUnreadable}
	}
	out.Builder = render.TruncateBytes(cmp.Or(p.RunDetails.Builder.ID, p.Builder.ID), maxClaimBytes)
	for _, source := range append(p.BuildDefinition.ResolvedDependencies, p.Materials...) {
		if commit := cmp.Or(source.Digest["gitCommit"], source.Digest["sha1"]); commit != "" {
			repository, _, _ := strings.Cut(strings.TrimPrefix(source.URI, "git+"), "@refs/")
			repository, _, _ = strings.Cut(repository, "#") // BuildKit appends the ref as a fragment
			out.Repository, out.Commit = render.TruncateBytes(repository, maxClaimBytes), render.TruncateBytes(commit, maxClaimBytes)
			break
		}
	}
	return out
}
