package parse

import (
	"fmt"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/workflows"
)

func environmentWithSpec(spec string) string {
	return "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: production}\nspec: {" + spec + "}\n"
}

func TestSchema_AgreesWithCheckOnTargets(t *testing.T) {
	s := loadSchema(t)
	for spec, valid := range map[string]bool{
		"target: {local: }": true,
		"target: {local: {port: 80, bake: 1.5d, drain: 3, args: null}}":       true,
		"target: {docker: {compose: [/a.yaml], service: web}}":                true,
		"target: {store: {track: beta}}":                                      true,
		"target: {docker2: {swarm: true}}, customTarget: true":                true,
		"target: {docker: {swarm: true}}, customTarget: true":                 true,
		"target: {dokcer: {port: 80}}":                                        false,
		"target: {kubernets: {}}":                                             false,
		"target: {docker: {prot: 80}}, customTarget: false":                   false,
		"target: {local: {port: eighty}}":                                     false,
		"target: {local: {bake: soon}}":                                       false,
		"target: {local: 8080}":                                               false,
		"target: {kubernetes: {health: /}}":                                   false,
		"target: {kubernetes: {onRemove: [everything]}}":                      false,
		"target: {command: {status: [./status]}}":                             false,
		"target: {git: {repository: /r, artifacts: {api: {live: {uri: /}}}}}": false,
	} {
		set, problems := parseOneFile(t, environmentWithSpec(spec))
		invalid := false
		for _, p := range problems {
			invalid = invalid || p.Code == workflows.CodeInvalidTarget
		}
		if fault := validateDocuments(t, s, environmentWithSpec(spec))[0]; (fault == nil) != valid || invalid == valid {
			t.Errorf("%s: want valid %v; the schema reports %v, and check %v", spec, valid, fault, problems)
		}
		if len(set.Documents) != 1 {
			t.Errorf("%s: a server would reject it: %v", spec, problems)
		}
	}
}

func TestFiles_ManyUnknownTargetSettingsStillLoad(t *testing.T) {
	var settings strings.Builder
	for i := range 300 {
		fmt.Fprintf(&settings, "key%d: 1, ", i)
	}
	if set, problems := parseOneFile(t, environmentWithSpec("target: {local: {"+settings.String()+"}}")); len(set.Documents) != 1 || len(problems) == 0 {
		t.Errorf("%d documents and %d problems, want the document with warnings", len(set.Documents), len(problems))
	}
}
