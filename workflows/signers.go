package workflows

import (
	"crypto/x509"
	"encoding/pem"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// Signer is a public key whose signatures and attestations are trusted.
type Signer struct {
	Name string `yaml:"name" json:"name" validate:"required"` // shown to users; rules read it as the signer of an attestation
	Key  string `yaml:"key" json:"key" validate:"required"`   // the public key as PEM, such as the contents of cosign.pub
}

// ReadsAttestations reports whether the rule's expression reads attestations.
func (r *Rule) ReadsAttestations() bool {
	return r.Expression != nil && r.Expression.Program != nil &&
		slices.ContainsFunc(r.Expression.Program.Refs(), func(ref []string) bool { return ref[0] == "attestations" })
}

func (k *docChecker) checkSigners(signers []*Signer) {
	for i, s := range signers {
		at := indexPath("spec.signers", i)
		if slices.ContainsFunc(signers[:i], func(other *Signer) bool { return other.Name == s.Name }) {
			k.errorAtValue(at+".name", "repeated-name", "", "%q is listed twice", s.Name)
		}
		block, rest := pem.Decode([]byte(s.Key))
		switch {
		case strings.Contains(s.Key, "PRIVATE KEY"):
			k.errorAtKey(at, "bad-key", "replace the key pair, and use the contents of cosign.pub", "signer %q has a private key", s.Name)
		case events.KeyFingerprint(s.Key) == "":
			k.errorAtValue(at+".key", "bad-key", "write key: | and then the contents of cosign.pub, with its line breaks", "the key of signer %q is not a PEM public key", s.Name)
		case strings.TrimSpace(string(rest)) != "":
			k.errorAtValue(at+".key", "bad-key", "add one signer for each key", "signer %q has more text after its key", s.Name)
		default:
			if _, err := x509.ParsePKIXPublicKey(block.Bytes); err != nil {
				k.errorAtValue(at+".key", "bad-key", "copy the contents of cosign.pub again", "the key of signer %q is damaged", s.Name)
			}
		}
	}
}

// warnUnusedSigners warns about signers that no rule needs, because they alone reject
// nothing. own are the rules of their document, and shared those that may use them too.
func (k *docChecker) warnUnusedSigners(signers []*Signer, own, shared []*Rule) {
	mentions := func(r *Rule) bool {
		return r.Expression != nil && strings.Contains(r.Expression.Source, "attestations")
	} // expressions may not be compiled yet
	if len(signers) > 0 && !slices.ContainsFunc(own, mentions) && !slices.ContainsFunc(shared, mentions) {
		k.warnAtKey("spec.signers", "signers-unused", `add a rule such as attestations.exists(a, a.type == "build" && a.verified)`,
			"no rule reads attestations, so unsigned artifacts are still accepted")
	}
}

func (k *docChecker) checkEnvironmentSigners(e *Environment) {
	k.checkSigners(e.Spec.Signers)
	if len(e.Spec.Signers) == 0 {
		return
	}
	var shared []*Rule
	for _, p := range k.catalog.Policies {
		if len(p.Spec.Signers) == 0 && (&Policy{Spec: PolicySpec{Environments: p.Spec.Environments, Labels: p.Spec.Labels}}).Matches(e, "") {
			shared = append(shared, p.Spec.Require...)
		}
	}
	k.warnUnusedSigners(e.Spec.Signers, e.Spec.Require, shared)
}
