package definitions_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/engine/internal/testing/natstest"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func TestApply_EnvironmentKeepsOriginalName(t *testing.T) {
	s := openStore(t, natstest.Bucket(t))
	apply := func(metadata, want string) {
		t.Helper()
		out, err := s.Apply(t.Context(), definitions.Change{Files: []parse.File{{Name: "e.yaml", Content: []byte("apiVersion: penstock/v1\nkind: Environment\nmetadata: " + metadata + "\n")}}})
		if err != nil {
			t.Fatal(err)
		}
		if want == "" && out.Text != "" || !strings.Contains(out.Text, want) {
			t.Errorf("%s: %s", metadata, out.Text)
		}
		if want == "" && (len(out.Definitions) != 1 || out.Definitions[0].Change == "removed") {
			t.Errorf("%s: there are %+v", metadata, out.Definitions)
		}
		if known := s.Current().Known("prod"); s.Current().Environments["prod"] == nil || known != "prod" {
			t.Errorf("%s: prod is known as %q", metadata, known)
		}
	}
	apply("{name: prod}", "")
	apply("{name: live, formerly: [prod]}", "")
	apply("{name: live}", "set formerly: [prod]")
	apply("{name: main, formerly: [live]}", "set formerly: [prod, live]")
	apply("{name: main, formerly: [prod, live]}", "")
	apply("{name: prod, formerly: [live, main]}", "set formerly: [prod, live, main]")
	apply("{name: prod, formerly: [prod, live, main]}", "")
	if called := s.Current().Called("live"); called != "prod" {
		t.Errorf("live is called %s", called)
	}
	if list := s.List().Definitions; len(list) != 1 {
		t.Errorf("in force are %+v", list)
	}
}

func TestApply_RenamesReferencedEnvironment(t *testing.T) {
	s := newOwnedStore(t)
	assertEqual(t, "a workflow of another source", describeOutcomes(applyFromSource(t, s, otherSource, releaseWorkflowFile("tidy", "payroll"))), "tidy created")
	named := func(metadata string) []parse.File {
		return append(slices.Clone(platformFiles[:2]), documentFile("payroll.yaml", "kind: Environment\nmetadata: "+metadata+"\n"))
	}
	a := applyFromSource(t, s, platformSource, named("{name: Wages, formerly: [payroll]}")...)
	if e := s.Current().Environments["payroll"]; e == nil || e.Metadata.Name != "payroll" || !strings.Contains(a.Text, "invalid document name") {
		t.Errorf("a bad new name: payroll is %+v, told %q", e, a.Text)
	}
	a = applyFromSource(t, s, platformSource, named("{name: wages, formerly: [payroll]}")...)
	assertEqual(t, "a good one", describeOutcomes(a), "wages changed")
	if e := s.Current().Environments["payroll"]; a.Text != "" || e == nil || e.Metadata.Name != "wages" || s.Current().Workflows["tidy"] == nil {
		t.Errorf("payroll is %+v, told %q", e, a.Text)
	}
	assertEqual(t, "back as it was", describeOutcomes(applyFromSource(t, s, platformSource, named("{name: payroll}")...)), "payroll changed")
	if s.Current().Known("payroll") != "payroll" || s.Current().Workflows["tidy"] == nil {
		t.Error("it is not what it was")
	}
}
