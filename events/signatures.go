package events

import (
	"crypto/sha256"
	"encoding/hex"
	"encoding/pem"
)

// FactSignatures is the fact in which tasks of the built-in kinds build and image report
// a list of Signature.
const FactSignatures = "signatures"

// InputSignerKeys is the input in which the engine gives an image task the public keys
// to verify signatures with, as PEM.
const InputSignerKeys = "signerKeys"

// Signature is a signature or attestation that a worker made or found for an artifact.
// It counts only where Key belongs to a trusted signer.
type Signature struct {
	Digest        string `json:"digest"`                  // the artifact that it is attached to
	Type          string `json:"type,omitempty"`          // signature, build, sbom, vulnerabilities or other
	PredicateType string `json:"predicateType,omitempty"` // the in-toto predicate type of an attestation
	Key           string `json:"key,omitempty"`           // fingerprint of the public key that verifies it
	Problem       string `json:"problem,omitempty"`       // why it proves nothing: unsigned, unknownKey, keyless, otherDigest or unreadable
	Subject       string `json:"subject,omitempty"`       // for otherDigest: the digest that was signed
	Repository    string `json:"repository,omitempty"`    // for build: the source repository in the provenance
	Commit        string `json:"commit,omitempty"`        // for build: the source commit in the provenance
	Builder       string `json:"builder,omitempty"`       // for build: the builder ID in the provenance
}

// Types of Signature.
const (
	SignaturePlain           = "signature"
	SignatureBuild           = "build" // SLSA provenance
	SignatureSBOM            = "sbom"
	SignatureVulnerabilities = "vulnerabilities"
	SignatureOther           = "other"
)

// Problems of Signature.
const (
	SignatureUnsigned    = "unsigned"    // the artifact has no signature at all
	SignatureUnknownKey  = "unknownKey"  // none of the given keys verifies it
	SignatureKeyless     = "keyless"     // it was made with a short-lived certificate, which is not supported
	SignatureOtherDigest = "otherDigest" // it is valid, but for another artifact
	SignatureUnreadable  = "unreadable"
)

// SignatureView is a Signature with the names under which its key is trusted.
type SignatureView struct {
	Digest     string   `json:"digest"`               // the artifact that it is attached to
	Type       string   `json:"type,omitempty"`       // signature, build, sbom, vulnerabilities or other
	Key        string   `json:"key,omitempty"`        // fingerprint of the public key that verifies it
	Problem    string   `json:"problem,omitempty"`    // why it proves nothing: unsigned, unknownKey, keyless, otherDigest or unreadable
	Repository string   `json:"repository,omitempty"` // for build: the source repository in the provenance
	Commit     string   `json:"commit,omitempty"`     // for build: the source commit in the provenance
	Builder    string   `json:"builder,omitempty"`    // for build: the builder ID in the provenance
	Signers    []string `json:"signers,omitempty"`    // such as "ci (Policy/signed)"
	Summary    string   `json:"summary"`              // the signature on one line, for display
}

// KeyFingerprint returns the SHA-256 digest of a PEM public key, or "" if the text does
// not start with one.
func KeyFingerprint(text string) string {
	block, _ := pem.Decode([]byte(text))
	if block == nil || block.Type != "PUBLIC KEY" {
		return ""
	}
	sum := sha256.Sum256(block.Bytes)
	return "sha256:" + hex.EncodeToString(sum[:])
}
