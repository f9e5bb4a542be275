package attest

import (
	"bytes"
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/remote"
	"github.com/google/go-containerregistry/pkg/v1/remote/transport"
	"github.com/secure-systems-lab/go-securesystemslib/dsse"
	"github.com/sigstore/sigstore/pkg/cryptoutils"
	"github.com/sigstore/sigstore/pkg/signature"
	"github.com/sigstore/sigstore/pkg/signature/options"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/internal/registry"
)

// Limits on what is read from a registry for one image.
const (
	maxReferrers = 200
	maxBlobBytes = 64 << 20 // an SBOM is part of its attestation
	maxReported  = 20
)

// Verifier checks signatures against public keys.
type Verifier struct{ keys []publicKey }

type publicKey struct {
	signature.Verifier
	fingerprint string
}

// NewVerifier returns a verifier for PEM public keys.
func NewVerifier(keys []string) (*Verifier, error) {
	v := &Verifier{}
	for _, text := range keys {
		key, err := cryptoutils.UnmarshalPEMToPublicKey([]byte(text))
		if err != nil {
			return nil, err
		}
		for _, variant := range [][]signature.LoadOption{nil, {options.WithED25519ph()}} { // cosign uses both variants of Ed25519
			verifier, err := signature.LoadDefaultVerifier(key, variant...)
			if err != nil {
				return nil, fmt.Errorf("key %s: %w", events.KeyFingerprint(text), err)
			}
			v.keys = append(v.keys, publicKey{verifier, events.KeyFingerprint(text)})
		}
	}
	return v, nil
}

// Image returns the signatures and attestations of an image, which must have a digest.
// Valid ones come first. An image without any has one entry that says so.
func (v *Verifier) Image(ctx context.Context, image registry.Reference) ([]events.Signature, error) {
	found, err := v.collect(ctx, image)
	if err != nil {
		return nil, registry.Failed(image, err)
	}
	if len(found) == 0 {
		found = []events.Signature{{Problem: events.SignatureUnsigned}}
	}
	slices.SortFunc(found, func(a, b events.Signature) int {
		return cmp.Or(cmp.Compare(a.Problem, b.Problem), cmp.Compare(fmt.Sprint(a), fmt.Sprint(b)))
	})
	found = slices.Compact(found)
	for i := range found {
		found[i].Digest = image.Digest
	}
	return found[:min(len(found), maxReported)], nil
}

func (v *Verifier) collect(ctx context.Context, image registry.Reference) (found []events.Signature, err error) {
	from, err := remote.NewPuller(registry.Options(ctx, image.Repository.Registry)...)
	if err != nil {
		return nil, err
	}
	index, err := remote.Referrers(image.Repository.Digest(image.Digest), append(registry.Options(ctx, image.Repository.Registry), remote.Reuse(from))...)
	if err != nil {
		return nil, err
	}
	referrers, err := index.IndexManifest()
	if err != nil {
		return nil, err
	}
	tag := strings.Replace(image.Digest, ":", "-", 1)
	manifests := []name.Reference{image.Repository.Tag(tag + ".sig"), image.Repository.Tag(tag + ".att")}
	for _, m := range referrers.Manifests[:min(len(referrers.Manifests), maxReferrers)] {
		manifests = append(manifests, image.Repository.Digest(m.Digest.String()))
	}
	for _, ref := range manifests {
		d, err := from.Get(ctx, ref)
		if failure, ok := errors.AsType[*transport.Error](err); ok && failure.StatusCode == http.StatusNotFound {
			continue
		} else if err != nil {
			return nil, err
		}
		manifest, err := v1.ParseManifest(bytes.NewReader(d.Manifest))
		if err != nil {
			found = append(found, unreadable...)
			continue
		}
		for _, layer := range manifest.Layers[:min(len(manifest.Layers), maxReferrers)] {
			check := v.checkerFor(layer)
			if check == nil {
				continue
			}
			content, err := readBlob(ctx, from, image.Repository.Digest(layer.Digest.String()))
			if err != nil {
				return nil, err
			}
			found = append(found, check(content, image.Digest)...)
		}
	}
	return found, nil
}

// readBlob returns a blob, or its start if it is too large, which makes it unreadable.
func readBlob(ctx context.Context, from *remote.Puller, ref name.Digest) ([]byte, error) {
	layer, err := from.Layer(ctx, ref)
	if err != nil {
		return nil, err
	}
	r, err := layer.Compressed()
	if err != nil {
		return nil, err
	}
	defer r.Close()
	return io.ReadAll(io.LimitReader(r, maxBlobBytes))
}

var unreadable = []events.Signature{{Problem: events.SignatureUnreadable}}

// checkerFor returns the function that checks the content of a layer against an image's
// digest, or nil if the layer is not a signature.
func (v *Verifier) checkerFor(layer v1.Descriptor) func(content []byte, digest string) []events.Signature {
	keyless := layer.Annotations["dev.sigstore.cosign/certificate"] != ""
	switch mediaType := string(layer.MediaType); {
	case strings.HasPrefix(mediaType, bundleMediaPrefix):
		return v.checkBundle
	case mediaType == "application/vnd.dsse.envelope.v1+json":
		return func(content []byte, digest string) []events.Signature {
			var e envelope
			if json.Unmarshal(content, &e) != nil {
				return unreadable
			}
			return v.checkEnvelope(&e, digest, keyless)
		}
	case mediaType == "application/vnd.dev.cosign.simplesigning.v1+json":
		return func(content []byte, digest string) []events.Signature {
			return v.checkSimpleSignature(content, layer.Annotations["dev.cosignproject.cosign/signature"], digest, keyless)
		}
	}
	return nil
}

func (v *Verifier) checkBundle(content []byte, digest string) []events.Signature {
	var b bundle
	if json.Unmarshal(content, &b) != nil || b.Envelope == nil {
		return unreadable
	}
	return v.checkEnvelope(b.Envelope, digest, b.Material.PublicKey == nil)
}

func (v *Verifier) checkEnvelope(e *envelope, digest string, keyless bool) []events.Signature {
	var st statement
	if e.PayloadType != inTotoPayloadType || json.Unmarshal(e.Payload, &st) != nil {
		return unreadable
	}
	var signatures [][]byte
	for _, s := range e.Signatures[:min(len(e.Signatures), maxReported)] {
		signatures = append(signatures, s.Sig)
	}
	var subjects []string
	for _, s := range st.Subject {
		if sum := s.Digest["sha256"]; sum != "" {
			subjects = append(subjects, "sha256:"+sum)
		}
	}
	return judge(st.claims(), v.keysThatSigned(dsse.PAE(e.PayloadType, e.Payload), signatures), subjects, digest, keyless)
}

// checkSimpleSignature checks a signature in the format of cosign 1 and 2.
func (v *Verifier) checkSimpleSignature(payload []byte, encoded, digest string, keyless bool) []events.Signature {
	var signed struct {
		Critical struct {
			Image struct {
				Digest string `json:"docker-manifest-digest"`
			} `json:"image"`
		} `json:"critical"`
	}
	sig, err := base64.StdEncoding.DecodeString(encoded)
	if err != nil || json.Unmarshal(payload, &signed) != nil {
		return unreadable
	}
	return judge(events.Signature{Type: events.SignaturePlain}, v.keysThatSigned(payload, [][]byte{sig}), []string{signed.Critical.Image.Digest}, digest, keyless)
}

// keysThatSigned returns the fingerprints of the keys that verify one of the signatures.
func (v *Verifier) keysThatSigned(message []byte, signatures [][]byte) (fingerprints []string) {
	for _, key := range v.keys {
		if !slices.Contains(fingerprints, key.fingerprint) && slices.ContainsFunc(signatures, func(sig []byte) bool {
			return key.VerifySignature(bytes.NewReader(sig), bytes.NewReader(message)) == nil
		}) {
			fingerprints = append(fingerprints, key.fingerprint)
		}
	}
	return fingerprints
}

// judge returns the claims once for each key that signed them for digest. Otherwise it
// returns the problem without the claims, which nobody vouches for.
func judge(claims events.Signature, keys, subjects []string, digest string, keyless bool) (list []events.Signature) {
	rejected := events.Signature{Type: claims.Type, Problem: events.SignatureUnknownKey}
	switch {
	case len(keys) == 0 && keyless:
		rejected.Problem = events.SignatureKeyless
	case len(keys) == 0:
	case !slices.Contains(subjects, digest):
		rejected.Problem, rejected.Subject = events.SignatureOtherDigest, render.TruncateBytes(cmp.Or(subjects...), maxClaimBytes)
	default:
		for _, claims.Key = range keys {
			list = append(list, claims)
		}
		return list
	}
	return []events.Signature{rejected}
}
