package attest

import (
	"bytes"
	"context"
	"encoding/base64"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/partial"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
	"github.com/secure-systems-lab/go-securesystemslib/dsse"
	"github.com/sigstore/sigstore/pkg/cryptoutils"
	"github.com/sigstore/sigstore/pkg/signature"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/registry"
)

// Signer signs attestations with a private key.
type Signer struct {
	signer      signature.Signer
	fingerprint string
}

// NewSigner loads a PEM private key, such as the cosign.key of cosign generate-key-pair.
func NewSigner(key []byte, password string) (*Signer, error) {
	private, err := cryptoutils.UnmarshalPEMToPrivateKey(key, cryptoutils.StaticPasswordFunc([]byte(password)))
	if err != nil {
		return nil, err
	}
	signer, err := signature.LoadDefaultSigner(private)
	if err != nil {
		return nil, err
	}
	public, err := signer.PublicKey()
	if err != nil {
		return nil, err
	}
	text, err := cryptoutils.MarshalPublicKeyToPEM(public)
	return &Signer{signer, events.KeyFingerprint(string(text))}, err
}

// Sign returns a Sigstore bundle with the provenance of an artifact, and what it claims.
func (s *Signer) Sign(name, digest string, p *Provenance) ([]byte, events.Signature, error) {
	predicate, err := json.Marshal(p)
	if err != nil {
		return nil, events.Signature{}, err
	}
	algorithm, sum, _ := strings.Cut(digest, ":")
	st := statement{statementType, []Resource{{Name: name, Digest: map[string]string{algorithm: sum}}}, ProvenanceV1, predicate}
	payload, _ := json.Marshal(st) // its only raw part was just encoded
	sig, err := s.signer.SignMessage(bytes.NewReader(dsse.PAE(inTotoPayloadType, payload)))
	if err != nil {
		return nil, events.Signature{}, fmt.Errorf("cannot sign the provenance: %w", err)
	}
	hint, _ := hex.DecodeString(strings.TrimPrefix(s.fingerprint, "sha256:")) // KeyFingerprint returns hex
	b := bundle{MediaType: bundleMediaType, Envelope: &envelope{payload, inTotoPayloadType, []envelopeSignature{{sig}}}}
	b.Material.PublicKey = &keyHint{base64.StdEncoding.EncodeToString(hint)}
	claims := st.claims()
	claims.Digest, claims.Key = digest, s.fingerprint
	signed, err := json.Marshal(b)
	return signed, claims, err
}

// Attach pushes a bundle from Sign as a referrer of an image, which must have a digest.
// On a registry without the referrers API, the client maintains the fallback tag.
func Attach(ctx context.Context, image registry.Reference, signed []byte) error {
	if err := attach(ctx, image, signed); err != nil {
		return registry.Failed(image, err)
	}
	return nil
}

func attach(ctx context.Context, image registry.Reference, signed []byte) error {
	options := registry.Options(ctx, image.Repository.Registry)
	subject, err := remote.Head(image.Repository.Digest(image.Digest), options...)
	if err != nil {
		return err
	}
	var blobs []v1.Descriptor
	for _, blob := range []v1.Layer{static.NewLayer([]byte("{}"), "application/vnd.oci.empty.v1+json"), static.NewLayer(signed, bundleMediaType)} {
		d, err := partial.Descriptor(blob)
		if err == nil {
			err = remote.WriteLayer(image.Repository, blob, options...)
		}
		if err != nil {
			return err
		}
		blobs = append(blobs, *d)
	}
	manifest, _ := json.Marshal(v1.Manifest{SchemaVersion: 2, MediaType: types.OCIManifestSchema1, ArtifactType: bundleMediaType, // a manifest always encodes
		Config: blobs[0], Layers: blobs[1:], Subject: &v1.Descriptor{MediaType: subject.MediaType, Digest: subject.Digest, Size: subject.Size},
		Annotations: map[string]string{"dev.sigstore.bundle.content": "dsse-envelope", "dev.sigstore.bundle.predicateType": ProvenanceV1}})
	digest, _, err := v1.SHA256(bytes.NewReader(manifest))
	if err != nil {
		return err
	}
	return remote.Put(image.Repository.Digest(digest.String()), rawManifest(manifest), options...)
}

// rawManifest is an encoded OCI manifest.
type rawManifest []byte

func (m rawManifest) RawManifest() ([]byte, error)        { return m, nil }
func (m rawManifest) MediaType() (types.MediaType, error) { return types.OCIManifestSchema1, nil }
