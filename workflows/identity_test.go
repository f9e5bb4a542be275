package workflows_test

import (
	"fmt"
	"testing"

	"github.com/penstock-cd/penstock/workflows"
)

func TestUserByIdentity_Normalizes(t *testing.T) {
	for _, written := range []string{"git:ana@acme.example", "git:Ana@Acme.Example", "git: ana@acme.example ", "Git:ana@acme.example", "git:Ana Meier <Ana@acme.example>"} {
		c := &workflows.Catalog{Roles: []*workflows.Roles{{Spec: workflows.RolesSpec{Users: map[string]*workflows.User{"ana": {Identities: []string{written}}}}}}}
		if got := c.UserByIdentity("git:ana@acme.example"); got != "ana" {
			t.Errorf("%q: found %q", written, got)
		}
		if got := c.UserByIdentity("oidc:ana@acme.example"); got != "" {
			t.Errorf("%q: it is also that of another login", written)
		}
	}
	if a, b := workflows.Identity("slack:U02ABC"), workflows.Identity("Slack: U02ABC"); a != b || a != "slack:U02ABC" {
		t.Errorf("%q and %q: letters of a login's own names count", a, b)
	}
}

func TestPerson_ResolvesAliases(t *testing.T) {
	c := &workflows.Catalog{Roles: []*workflows.Roles{
		{Spec: workflows.RolesSpec{Users: map[string]*workflows.User{"mary": {Identities: []string{"git:mary@acme.example", "Penstock: marta", "penstock:admin"}}, "li": nil}}},
		{Spec: workflows.RolesSpec{Roles: map[string]*workflows.Role{"lead": {Users: []string{"marta", "mary", "li"}}, "dev": {Users: []string{"mary"}}, "guest": {Users: []string{"zoe"}}}}},
	}}
	for name, want := range map[string]string{"marta": "mary", "admin": "mary", "mary": "mary", "li": "li", "zoe": "zoe", "event:admin": "event:admin"} {
		if got := c.Person(name); got != want {
			t.Errorf("%s is %s, want %s", name, got, want)
		}
	}
	for _, name := range []string{"mary", "marta", "admin"} {
		if got := fmt.Sprint(c.RolesOf(name)); got != "[dev lead]" {
			t.Errorf("%s holds %s", name, got)
		}
	}
	if got := fmt.Sprint(c.Holders("lead")); got != "[li mary]" {
		t.Errorf("lead is held by %s", got)
	}
}

func TestUserByIdentity_IgnoresStaleIndex(t *testing.T) {
	roles := func(name string) []*workflows.Roles {
		user := &workflows.User{Identities: []string{"git:ana@acme.example"}}
		return []*workflows.Roles{{Spec: workflows.RolesSpec{Users: map[string]*workflows.User{name: user, "zoe": user, "li": nil}}}, {Spec: workflows.RolesSpec{Users: map[string]*workflows.User{"al": user}}}}
	}
	c := &workflows.Catalog{Roles: roles("ana")}
	c.IndexPeople()
	if got := c.UserByIdentity("git:Ana@acme.example"); got != "ana" {
		t.Errorf("found %q, and the first document's first user is ana", got)
	}
	other := *c
	other.Roles = roles("mary")
	if got := other.UserByIdentity("git:ana@acme.example"); got != "mary" {
		t.Errorf("found %q in other Roles, want mary", got)
	}
}
