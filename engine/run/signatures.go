package run

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// Workers report which key verifies a signature. Whether that key is trusted is decided
// each time a rule is evaluated, from the active definitions, so removing a signer takes
// effect for waiting runs and rollbacks too.

// maxSignatures is the number of signatures that a run stores.
const maxSignatures = 50

// handlesSignatures reports whether a kind is the built-in build or image. A workflow can
// choose any other kind, so their reports about signatures would prove nothing.
func (x *step) handlesSignatures(kind string) bool {
	k := x.d.Kinds[kind]
	return (kind == "build" || kind == "image") && k != nil && k.Origin.Digest == ""
}

// addSignerKeys gives an image task the keys of all signers that its run may need.
func (x *step) addSignerKeys(t *Task, with map[string]any) {
	if t.Kind != "image" || !x.handlesSignatures(t.Kind) {
		return
	}
	names, open := x.d.Now.Enters(x.d.Workflow)
	if open {
		names = sortedKeys(x.d.Now.Environments)
	}
	var keys []string
	for _, name := range names {
		for _, owner := range x.signerOwners(name) {
			for _, s := range owner.signers {
				keys = append(keys, s.Key)
			}
		}
	}
	if slices.Sort(keys); len(keys) > 0 {
		with[events.InputSignerKeys] = workflows.Normal(slices.Compact(keys))
	}
}

// recordSignatures stores the signatures that a task reported for its artifact. They
// replace earlier ones for that artifact, which may have been removed since.
func (x *step) recordSignatures(t *Task, facts map[string]any, outputs record.Values) {
	digest, _ := outputs["digest"].(string)
	if facts[events.FactSignatures] == nil || digest == "" || !x.handlesSignatures(t.Kind) {
		return
	}
	var reported []events.Signature
	if p, err := json.Marshal(facts[events.FactSignatures]); err != nil || json.Unmarshal(p, &reported) != nil {
		reported = []events.Signature{{Problem: events.SignatureUnreadable}}
	}
	list := slices.DeleteFunc(slices.Clone(x.s.Signatures), func(s events.Signature) bool { return s.Digest == digest })
	for _, s := range reported {
		if s.Digest = digest; len(list) < maxSignatures {
			list = append(list, s)
		}
	}
	x.s.Signatures = list
}

// signerOwner is an environment or a policy that lists signers.
type signerOwner struct {
	document string
	signers  []*workflows.Signer
}

// signerOwners returns the documents that list signers for an environment.
func (x *step) signerOwners(env string) (owners []signerOwner) {
	e := x.d.Now.Environment(env)
	if e == nil {
		return nil
	}
	if len(e.Spec.Signers) > 0 {
		owners = append(owners, signerOwner{environmentDocPrefix + e.Metadata.Name, e.Spec.Signers})
	}
	for _, name := range sortedKeys(x.d.Now.Policies) {
		if p := x.d.Now.Policies[name]; len(p.Spec.Signers) > 0 && p.Matches(e, x.s.Workflow) {
			owners = append(owners, signerOwner{"Policy/" + name, p.Spec.Signers})
		}
	}
	return owners
}

// trustedSigners returns the signers for the rules of a document: its own if it lists
// any, so that an environment cannot widen a policy, and otherwise all that apply.
func (x *step) trustedSigners(env, document string) (signers []*workflows.Signer) {
	for _, owner := range x.signerOwners(env) {
		if owner.document == document {
			return owner.signers
		}
		signers = append(signers, owner.signers...)
	}
	return signers
}

// signerOf returns the name of the signer that made a valid signature, or "".
func signerOf(s events.Signature, signers []*workflows.Signer) string {
	for _, signer := range signers {
		if s.Problem == "" && s.Key != "" && s.Key == events.KeyFingerprint(signer.Key) {
			return signer.Name
		}
	}
	return ""
}

// attestationsScope returns the attestations variable for an artifact. Signatures that
// none of the signers made are left out, so that a rule cannot trust them by mistake.
// Attestations that custom workers report count only where no signers are listed.
func (x *step) attestationsScope(artifact string, signers []*workflows.Signer) []any {
	list := []any{}
	if len(signers) == 0 {
		for _, a := range x.s.Attested {
			list = append(list, workflows.Normal(a))
		}
	}
	for _, s := range x.signaturesOf(artifact) {
		if signer := signerOf(s, signers); signer != "" {
			list = append(list, map[string]any{"type": s.Type, "verified": true, "signer": signer, "digest": s.Digest,
				"predicateType": s.PredicateType, "repository": s.Repository, "commit": s.Commit, "builder": s.Builder})
		}
	}
	return list
}

// lacksTrustedSignature reports whether a rule reads signatures and an artifact has none
// from its signers.
func (x *step) lacksTrustedSignature(r envRule) bool {
	signers := x.trustedSigners(r.env, r.documentName())
	return r.ReadsAttestations() && len(signers) > 0 &&
		slices.ContainsFunc(x.artifactsToCheck(r), func(artifact string) bool { return len(x.attestationsScope(artifact, signers)) == 0 })
}

// onlyStops reports whether the workflow is that of penstock environments stop, whose only
// work takes an environment's artifact down.
func (x *step) onlyStops(env string) bool {
	states := slices.DeleteFunc(x.d.Workflow.Ordered(), func(st *workflows.State) bool { return st.Final != "" })
	if len(states) != 1 || states[0].Deploy == nil || states[0].Undo != nil || len(x.d.Workflow.Spec.Finally) > 0 {
		return false
	}
	action := states[0].Deploy.With["action"]
	return action != nil && (action.Value == "stop" || action.Value == "remove") && x.d.Now.Known(states[0].Deploy.Environment) == env
}

func (x *step) signaturesOf(artifact string) []events.Signature {
	return slices.DeleteFunc(slices.Clone(x.s.Signatures), func(s events.Signature) bool { return s.Digest != events.ArtifactDigest(artifact) })
}

// explainSignatures describes the signatures of an artifact for a failing rule that
// reads attestations, or returns "".
func (x *step) explainSignatures(r envRule, artifact string) string {
	signers, found := x.trustedSigners(r.env, r.documentName()), x.signaturesOf(artifact)
	switch {
	case !r.ReadsAttestations() || len(signers)+len(found) == 0:
		return ""
	case artifact == "":
		return "the run has no artifact for " + r.envName + " yet; run tasks without one in another environment, or limit the policy to the workflows that deploy"
	case len(signers) == 0:
		return r.ownerName() + " lists no signers to trust"
	case len(found) == 0:
		return "no build task of this run signed " + abbreviate(artifact) + ", and no image task verified it"
	}
	var parts []string
	for _, s := range found {
		parts = append(parts, describeSignature(s, signerOf(s, signers)))
	}
	text := joinWithSemicolons(render.Limit(slices.Compact(parts), maxListedItems))
	if len(x.artifactsFor(r.env)) > 1 {
		text += " (" + abbreviate(artifact) + ")"
	}
	return text
}

var signatureNouns = map[string]string{events.SignatureBuild: "build provenance", events.SignatureSBOM: "SBOM attestation",
	events.SignatureVulnerabilities: "vulnerability attestation", events.SignatureOther: "attestation"}

// describeSignature describes a signature. signer is "" if its key is not trusted.
func describeSignature(s events.Signature, signer string) string {
	noun := "signature"
	if known := signatureNouns[s.Type]; known != "" {
		noun = known
	}
	switch {
	case s.Problem == events.SignatureUnsigned:
		return "the image is unsigned"
	case s.Problem == events.SignatureOtherDigest:
		return fmt.Sprintf("the %s is for another digest%s", noun, prefixIfSet(", ", abbreviate(s.Subject)))
	case s.Problem == events.SignatureKeyless:
		return fmt.Sprintf("the %s is keyless, and only keys can be verified", noun)
	case s.Problem == events.SignatureUnreadable:
		return "a signature is unreadable"
	case signer == "":
		return fmt.Sprintf("the %s was made with an untrusted key%s", noun, prefixIfSet(", ", abbreviate(s.Key)))
	}
	return fmt.Sprintf("the %s is signed by %s%s", noun, signer, prefixIfSet(", for commit ", s.Commit[:min(len(s.Commit), 12)]))
}

// signatureViews returns the run's signatures, with the signers that the environments
// trust.
func (x *step) signatureViews(envs []string) (views []events.SignatureView) {
	for _, s := range x.s.Signatures {
		v := events.SignatureView{Digest: s.Digest, Type: s.Type, Key: s.Key, Problem: s.Problem, Repository: s.Repository, Commit: s.Commit, Builder: s.Builder}
		for _, env := range envs {
			for _, owner := range x.signerOwners(env) {
				if name := signerOf(s, owner.signers); name != "" && !slices.Contains(v.Signers, name+" ("+owner.document+")") {
					v.Signers = append(v.Signers, name+" ("+owner.document+")")
				}
			}
		}
		v.Summary = abbreviate(s.Digest) + ": " + describeSignature(s, strings.Join(v.Signers, ", "))
		views = append(views, v)
	}
	return views
}

// workflowSignatureViews is signatureViews for all environments of the workflow.
func (x *step) workflowSignatureViews() []events.SignatureView {
	if len(x.s.Signatures) == 0 || x.d.Now == nil || x.d.Workflow == nil {
		return nil
	}
	names, _ := x.d.Now.Enters(x.d.Workflow)
	return x.signatureViews(slices.Concat(names, sortedKeys(x.s.Taken)))
}

// addSignatureNotes tells approvers who signed the artifacts.
func (x *step) addSignatureNotes(a *Approval, r *events.WaitReason) {
	views := x.workflowSignatureViews()
	if len(a.About()) > 0 {
		views = x.signatureViews(a.About())
	}
	for _, v := range views[:min(len(views), maxListedItems)] {
		r.Notes = append(r.Notes, "Artifact "+v.Summary)
	}
}
