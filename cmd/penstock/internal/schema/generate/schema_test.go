package main

import (
	"bytes"
	"os"
	"path/filepath"
	"reflect"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workflows"
)

const repoRoot = "../../../../.."

func mustGenerateSchema(t *testing.T) []byte {
	t.Helper()
	m, err := readDocComments(filepath.Join(repoRoot, "workflows"))
	if err != nil {
		t.Fatal(err)
	}
	return generateSchema(m)
}

func TestSchema_IsUpToDate(t *testing.T) {
	committed, err := os.ReadFile("../penstock.schema.json")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Equal(committed, mustGenerateSchema(t)) {
		t.Error("run go generate ./cmd/penstock/internal/schema")
	}
}

func TestSchema_EveryKeyHasDescription(t *testing.T) {
	m, err := readDocComments(filepath.Join(repoRoot, "workflows"))
	if err != nil {
		t.Fatal(err)
	}
	g := generator{docs: m, defs: object{}}
	for _, kind := range workflows.Kinds() {
		g.typeSchema(reflect.TypeOf(workflows.New(kind)))
	}
	if len(g.defs) < 40 {
		t.Errorf("only %d definitions", len(g.defs))
	}
	for name, def := range g.defs {
		for key, property := range def.(object)["properties"].(object) {
			if text, _ := property.(object)["description"].(string); text == "" {
				t.Errorf("the key %s of %s has no comment: write one in package workflows", key, name)
			}
		}
	}
	for name, def := range g.defs {
		for key, property := range def.(object)["properties"].(object) {
			p := property.(object)
			types, several := p["type"].([]string)
			isExpr := several && reflect.DeepEqual(types, []string{"string", "boolean", "number"})
			if text, _ := p["description"].(string); isExpr && !strings.HasPrefix(text, "CEL") {
				t.Errorf("%s of %s is CEL and does not say so: %s", key, name, text)
			}
		}
	}
}

// Editors support draft 7, and ignore or reject newer keywords.
func TestSchema_UsesOnlyDraft7Keywords(t *testing.T) {
	for _, word := range []string{"$defs", "unevaluatedProperties", "prefixItems", "dependentRequired", "dependentSchemas", "$anchor", "$dynamicRef", "minContains", "deprecated"} {
		if bytes.Contains(mustGenerateSchema(t), []byte(`"`+word+`":`)) {
			t.Errorf("the schema has %s", word)
		}
	}
}
