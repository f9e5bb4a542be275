package workflows_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workflows/compare"
	"github.com/penstock-cd/penstock/workflows/parse"
)

const testPublicKey = "-----BEGIN PUBLIC KEY-----\nMCowBQYDK2VwAyEAGb9ECWmEzf6FQbrBZ9w7lshQhqowtrbLDFw4rXAxZuE=\n-----END PUBLIC KEY-----\n"

func signerFiles(key, rule string) []parse.File {
	return []parse.File{{Name: "e.yaml", Content: fmt.Appendf(nil,
		"apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: production}\nspec:\n  signers: [{name: ci, key: %q}]\n  require: [{name: r, expression: '%s'}]\n", key, rule)}}
}

const signedRule = "attestations.exists(a, a.verified)"

func TestCheck_Signers(t *testing.T) {
	for _, c := range []struct{ key, rule, want string }{
		{testPublicKey, signedRule, ""},
		{strings.ReplaceAll(testPublicKey, "\n", "\r\n"), signedRule, ""},
		{testPublicKey, "size(approvals) > 0", "unsigned artifacts are still accepted"},
		{"cosign.pub", signedRule, "not a PEM public key"},
		{strings.ReplaceAll(testPublicKey, "PUBLIC", "ENCRYPTED SIGSTORE PRIVATE"), signedRule, "has a private key"},
		{testPublicKey + testPublicKey, signedRule, "more text after its key"},
		{strings.Replace(testPublicKey, "MCow", "AAAA", 1), signedRule, "damaged"},
	} {
		_, problems := parse.Files(signerFiles(c.key, c.rule))
		if text := parse.Text(problems); !strings.Contains(text, c.want) || (c.want == "") != (text == "") {
			t.Errorf("want %q, got:\n%s", c.want, text)
		}
	}
}

func TestDiff_AnotherKeyIsWeaker(t *testing.T) {
	before, _ := parse.Files(signerFiles(testPublicKey, signedRule))
	after, _ := parse.Files(signerFiles(strings.Replace(testPublicKey, "Gb9E", "Gb9F", 1), signedRule))
	if changes := compare.Catalogs(before.Catalog(), after.Catalog()); len(changes) != 2 || !changes[0].Weaker {
		t.Errorf("%+v", changes)
	}
}
