package workflows_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func FuzzAuthorIdentity(f *testing.F) {
	for identity, want := range map[string]string{
		"git:4711+Ana@users.noreply.github.com":                 "github:4711",
		"git:49699333+dependabot[bot]@users.noreply.github.com": "github:49699333",
		"git:7+ana@users.noreply.git.acme.example":              "github:git.acme.example/7",
		"git:12-ana@users.noreply.gitlab.com":                   "gitlab:12",
		"git:12-ana@users.noreply.git.acme.example":             "gitlab:git.acme.example/12",
		"git:12+ana@noreply.git.acme.example":                   "gitea:git.acme.example/12",
		"git:12-ana@users.noreply.github.com":                   "git:12-ana@users.noreply.github.com",
		"git:ana@noreply.git.acme.example":                      "git:ana@noreply.git.acme.example",
		"git:12+ana@acme.example":                               "git:12+ana@acme.example",
		"GitHub:GitHub.com/4711":                                "github:4711",
	} {
		if got := workflows.AuthorIdentity(identity); got != want {
			f.Errorf("%s is %s, want %s", identity, got, want)
		}
		f.Add(identity)
	}
	f.Fuzz(func(t *testing.T, email string) {
		if got := workflows.AuthorIdentity("git:" + email); !strings.HasPrefix(got, "git:") && !workflows.IsAccount(got) {
			t.Errorf("%q is %q, which is neither an address nor an account", email, got)
		}
	})
}

func TestUserByAuthor_PrivateAddressIsNoCredential(t *testing.T) {
	c := &workflows.Catalog{Roles: []*workflows.Roles{{Spec: workflows.RolesSpec{Users: map[string]*workflows.User{"ana": {Identities: []string{"git:4711+ana@users.noreply.github.com"}}}}}}}
	if c.UserByAuthor("github:4711") != "ana" || c.UserByAuthor("git:4711+renamed@users.noreply.github.com") != "ana" || c.UserByIdentity("github:4711") != "" {
		t.Error("a private address must identify an author, but not authenticate a user")
	}
}

// checkDocuments returns the problems of documents that lack their apiVersion.
func checkDocuments(docs ...string) string {
	_, problems := parse.Files([]parse.File{{Name: "d.yaml", Content: []byte("apiVersion: penstock/v1\n" + strings.Join(docs, "\n---\napiVersion: penstock/v1\n"))}})
	var messages []string
	for _, p := range problems {
		messages = append(messages, p.Message)
	}
	return strings.Join(messages, "\n")
}

func TestCheck_AccountsAndCIJobs(t *testing.T) {
	for user, want := range map[string]string{
		"identities: ['github:4711', 'bitbucket:712020:11111111-1111-4111-8111-111111111111'], ci: [{provider: github, repositoryId: 7, branches: [main]}]": "",
		"identities: ['github:ana']":                                                                     "not an account ID",
		"ci: [{provider: github, repositoryId: 7}]":                                                      "branches",
		"ci: [{provider: github, branches: [main]}]":                                                     "repositoryId",
		"ci: [{provider: jenkins, repositoryId: 7, branches: [main]}]":                                   "jenkins",
		"ci: [{provider: github, repositoryId: 7, branches: [refs/heads/main]}]":                         "invalid branch",
		"ci: [{provider: gitlab, issuer: 'http://git.acme.example', repositoryId: 7, branches: [main]}]": "invalid issuer",
	} {
		if got := checkDocuments("kind: Roles\nmetadata: {name: r}\nspec: {users: {ana: {" + user + "}}}"); !strings.Contains(got, want) || want == "" && got != "" {
			t.Errorf("%s: %q, want %q", user, got, want)
		}
	}
}

func TestCheck_Command(t *testing.T) {
	for trigger, want := range map[string]string{
		"event: '" + workflows.CommentEventPrefix + "*', command: deploy": "invalid command",
		"event: 'dev.cdevents.change.merged.*', command: /deploy":         "only in a trigger for comments",
	} {
		if got := checkDocuments("kind: Workflow\nmetadata: {name: w}\nspec: {triggers: [{" + trigger + "}], initial: done, states: {done: {final: succeeded}}}"); !strings.Contains(got, want) {
			t.Errorf("%s: %q, want %q", trigger, got, want)
		}
	}
}

func TestCheck_ApproverLimitedToEnvironments(t *testing.T) {
	for limit, valid := range map[string]bool{"environments: ['*-production']": true, "labels: {tier: production}": true, "environments: ['*-staging']": false} {
		got := checkDocuments("kind: Roles\nmetadata: {name: r}\nspec:\n  roles: {lead: {users: [li]}}\n  permissions: [{roles: [lead], allow: [run.approve], "+limit+"}]",
			"kind: Environment\nmetadata: {name: shop-staging}",
			"kind: Environment\nmetadata: {name: shop-production, labels: {tier: production}}\nspec: {require: [{name: lead, expression: 'approvals.exists(a, \"lead\" in a.roles)'}]}",
			`kind: Workflow
metadata: {name: shop}
spec:
  inputs: {digest: {type: string}}
  initial: staging
  states:
    staging: {deploy: {environment: shop-staging, strategy: recreate, artifact: '${{ inputs.digest }}'}, next: approve, onFail: stopped}
    approve: {approval: {environments: [shop-production], quorum: [{role: lead, count: 1}], rule: 'size(approvals) > 0', binds: [inputs.digest], expires: 1d}, next: production, onFail: stopped}
    production:
      deploy: {environment: shop-production, strategy: canary, artifact: '${{ inputs.digest }}', steps: [{weight: 10}, {approval: {quorum: [{role: lead, count: 1}], expires: 1d}}, {weight: 100}]}
      next: done
      onFail: stopped
    done: {final: succeeded}
    stopped: {final: failed}`)
		denied, never := strings.Count(got, "not allowed to approve"), strings.Count(got, "can never pass")
		if valid && denied+never > 0 || !valid && (denied == 0 || never == 0) {
			t.Errorf("%s:\n%s", limit, got)
		}
	}
}
