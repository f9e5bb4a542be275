package engine

import (
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func newPublicKey(t *testing.T) string {
	public, _, _ := ed25519.GenerateKey(nil)
	der, err := x509.MarshalPKIXPublicKey(public)
	if err != nil {
		t.Fatal(err)
	}
	return string(pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der}))
}

func signersYAML(name, key string) string {
	return fmt.Sprintf("signers: [{name: %s, key: %q}]", name, key)
}

func signedPolicyDoc(key string) string {
	return policyDoc("signed", `attestations.exists(a, a.type == "build" && a.verified)`) + "\n  " + signersYAML("ci", key)
}

// signedHarness returns a harness whose workflow verifies an image, and whose image
// worker reports *found.
func signedHarness(t *testing.T, found *[]events.Signature, documents ...string) *deployHarness {
	workflow := strings.Replace(workflowDoc("release", "", commandState("note", "staging", "approve"), approveState("production", "production"), deployState("production", "done")),
		"task: build, with: {repository: /shop, commit: '${{ inputs.commit }}'}", "task: image, with: {image: 'shop:${{ inputs.commit }}'}", 1)
	s := newDeployHarness(t, append(documents, environmentDoc("staging"), workflow)...)
	s.overrideResult = func(task *events.Task) *events.Result {
		switch task.Kind {
		case "image":
			digest := s.digestOf(s.versionByID[strings.TrimPrefix(task.With["image"].(string), "shop:")])
			return &events.Result{Outcome: events.Succeeded, Facts: map[string]any{events.FactSignatures: *found},
				Outputs: map[string]any{"image": "shop@" + digest, "digest": digest, "tag": "", "size": 1, "platforms": []string{}}}
		case "command": // a workflow chooses its other tasks, so their claims must not count
			return &events.Result{Outcome: events.Succeeded, Outputs: map[string]any{"exitCode": 0},
				Facts: map[string]any{"attestations": []any{map[string]any{"type": "build", "verified": true}}}}
		}
		return nil
	}
	return s
}

func TestSigners_RejectEachProblemByName(t *testing.T) {
	t.Parallel()
	trusted, own := newPublicKey(t), newPublicKey(t)
	var found []events.Signature
	s := signedHarness(t, &found, signedPolicyDoc(trusted), environmentDoc("production", signersYAML("team", own)))
	for i, c := range []struct {
		events.Signature
		text string
	}{
		{events.Signature{Problem: events.SignatureUnsigned}, "the image is unsigned"},
		{events.Signature{Type: "build", Problem: events.SignatureUnknownKey}, "the build provenance was made with an untrusted key"},
		{events.Signature{Type: "build", Key: events.KeyFingerprint(own)}, "untrusted key, sha256:"}, // an environment cannot widen a policy
		{events.Signature{Type: "build", Problem: events.SignatureOtherDigest, Subject: s.digestOf("v9")}, "is for another digest, sha256:"},
		{events.Signature{Type: "signature", Key: events.KeyFingerprint(trusted)}, "the signature is signed by ci"},
	} {
		found = []events.Signature{c.Signature}
		id := s.startRelease("release", fmt.Sprint("v", i+1))
		s.tryRequest("li", events.VerbDecide, events.Decide{ID: s.nextRequestID(), Run: id, Decision: events.Approve, Content: s.runState(id).Open.Content}, nil)
		s.wantRun(id, "", c.text)
	}
	s.wantDeployed("production", "")
	results := ""
	for _, d := range s.backtest("ana", backtestRequest(signedPolicyDoc(own))).Differences {
		results += d.Result + " "
	}
	if results != "unknown allowed " {
		t.Errorf("a backtest of another signer gives %q", results)
	}
	if keys, _ := s.started[0].With[events.InputSignerKeys].([]any); len(keys) != 2 {
		t.Errorf("the image task got the keys %v", keys)
	}
	s.verifyRecords()
}

func TestSigners_ShownToApproversAndCheckedOnRollback(t *testing.T) {
	t.Parallel()
	key := newPublicKey(t)
	found := []events.Signature{{Type: "build", Key: events.KeyFingerprint(key), Commit: "4f3f3a4"}}
	s := signedHarness(t, &found, signedPolicyDoc(key), environmentDoc("production"))
	for _, version := range []string{"v1", "v2", "v3"} {
		id := s.startRelease("release", version)
		if waiting := s.explainRun(id).Waiting; !strings.Contains(fmt.Sprint(waiting[0].Notes), "signed by ci (Policy/signed), for commit 4f3f3a4") {
			t.Errorf("the approval says %+v", waiting)
		}
		s.approve("li", id)
		var view events.RunView
		if s.mustRequest(t, events.VerbGet, events.GetRun{Run: id}, &view); len(view.Signatures) != 1 || len(view.Signatures[0].Signers) != 1 {
			t.Errorf("the run shows %+v", view.Signatures)
		}
	}
	s.approve("li", s.rollBack("jonas", events.RollbackEnvironment{Environment: "production"}).Run.ID)
	s.wantDeployed("production", "v1 v2 v3 v2")

	s.apply(signedPolicyDoc(newPublicKey(t))) // the key has leaked
	s.wantRun(s.rollBack("jonas", events.RollbackEnvironment{Environment: "production"}).Run.ID, "", "untrusted key")
	s.verifyRecords()
}

func TestSigners_StopIsExemptAndExpeditedRollbackIsNot(t *testing.T) {
	t.Parallel()
	key := newPublicKey(t)
	found := []events.Signature{{Type: "build", Key: events.KeyFingerprint(key)}}
	mixed := func(key string) string {
		return policyDoc("signed", `size(approvals) > 0 && size(attestations) > 0`) + "\n  " + signersYAML("ci", key)
	}
	s := signedHarness(t, &found, mixed(key), environmentDoc("production", "rollback: {roles: [oncall]}"))
	for _, version := range []string{"v1", "v2", "v3"} {
		s.approve("li", s.startRelease("release", version))
	}
	s.rollBack("jonas", events.RollbackEnvironment{Environment: "production"})
	s.wantDeployed("production", "v1 v2 v3 v2")

	s.approve("li", s.startRelease("release", "v4"))
	s.apply(mixed(newPublicKey(t)))
	blocked := s.rollBack("jonas", events.RollbackEnvironment{Environment: "production"}).Run.ID
	s.wantRun(blocked, "", "untrusted key")
	s.mustSucceed("ana", events.VerbCancel, events.CancelRun{ID: s.nextRequestID(), Run: blocked}, nil)

	s.apply(signedPolicyDoc(key))
	s.mustSucceed("ana", events.VerbEnvStop, events.StopEnvironment{ID: s.nextRequestID(), Environment: "production", Reason: "retired"}, nil)
	s.wantDeployed("production", "v1 v2 v3 v2 v4 stop")
	s.verifyRecords()
}

// A rule must judge each artifact that enters, however the workflow names it.
func TestSigners_CoverPlainDeployTasks(t *testing.T) {
	t.Parallel()
	key := newPublicKey(t)
	const plain = "task: deploy, environment: production, with: {strategy: recreate, artifact: '${{ inputs.mode }}'}"
	for name, doc := range map[string]string{
		"state":   workflowDoc("other", "", deployState("production", "plain"), "plain: {"+plain+", next: done, onFail: stopped}"),
		"finally": workflowDoc("other", "finally: [{"+plain+"}]", deployState("production", "done")),
	} {
		t.Run(name, func(t *testing.T) {
			s := newDeployHarness(t, signedPolicyDoc(key), environmentDoc("production"), doc)
			s.overrideResult = func(task *events.Task) *events.Result {
				if task.Kind != "build" {
					return nil
				}
				r := s.buildResult(task)
				r.Facts[events.FactSignatures] = []events.Signature{{Type: "build", Key: events.KeyFingerprint(key)}}
				return &r
			}
			s.wantRun(s.startRelease("other", "v1", "mode", s.digestOf("v9")), "", "no build task of this run signed sha256:")
			s.wantDeployed("production", "v1")
			s.verifyRecords()
		})
	}
}
