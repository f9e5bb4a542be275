package compare

import (
	"flag"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

var update = flag.Bool("update", false, "rewrite the expected changes in testdata/changes.txt")

const casesFile = "testdata/changes.txt"

func readFile(t *testing.T, path string) string {
	t.Helper()
	p, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(p)
}

func parseCatalog(t *testing.T, text string) *workflows.Catalog {
	t.Helper()
	set, problems := parse.Look([]parse.File{{Name: "base.yaml", Content: []byte(text)}})
	if len(problems) > 0 {
		t.Fatal(parse.Text(problems))
	}
	return set.Catalog()
}

// textEdit is a replacement in the base file.
type textEdit struct{ from, to string }

type diffCase struct {
	head  []string // the title and the edit lines
	edits []textEdit
	want  string
}

// readCases parses the cases file. Each case has "- " lines, "+ " lines and the
// expected changes.
func readCases(t *testing.T) (preamble string, all []*diffCase) {
	t.Helper()
	preamble, rest, _ := strings.Cut(readFile(t, casesFile), "\n== ")
	for _, block := range strings.Split(rest, "\n== ") {
		lines := strings.Split(strings.TrimRight(block, "\n"), "\n")
		e := &diffCase{head: lines[:1]}
		var wantLines []string
		last := byte(0)
		for _, line := range lines[1:] {
			if line == "" || line[0] != '-' && line[0] != '+' {
				wantLines = append(wantLines, line)
				continue
			}
			e.head = append(e.head, line)
			text := strings.TrimPrefix(line[1:], " ")
			if line[0] == '-' && last != '-' {
				e.edits = append(e.edits, textEdit{})
			}
			now := &e.edits[len(e.edits)-1]
			switch {
			case line[0] == '-' && last == '-':
				now.from += "\n" + text
			case line[0] == '-':
				now.from = text
			case last == '+':
				now.to += "\n" + text
			default:
				now.to = text
			}
			last = line[0]
		}
		e.want = strings.Trim(strings.Join(wantLines, "\n"), "\n")
		all = append(all, e)
	}
	return preamble, all
}

// TestCatalogs_Golden compares the changes reported for each case with the cases
// file.
func TestCatalogs_Golden(t *testing.T) {
	base := readFile(t, "testdata/base.yaml")
	preamble, all := readCases(t)
	var out strings.Builder
	out.WriteString(strings.TrimRight(preamble, "\n") + "\n")
	for _, e := range all {
		changed := base
		for _, ed := range e.edits {
			if n := strings.Count(changed, ed.from); n != 1 {
				t.Fatalf("%s: %q stands %d times in the base", e.head[0], ed.from, n)
			}
			changed = strings.Replace(changed, ed.from, ed.to, 1)
		}
		got := formatChanges(Catalogs(parseCatalog(t, base), parseCatalog(t, changed)))
		if diff := cmp.Diff(e.want, got); diff != "" && !*update {
			t.Errorf("%s (-want +got):\n%s", e.head[0], diff)
		}
		out.WriteString("\n== " + strings.Join(e.head, "\n") + "\n")
		if got != "" {
			out.WriteString("\n" + got + "\n")
		}
	}
	if *update {
		if err := os.WriteFile(casesFile, []byte(out.String()), 0o644); err != nil {
			t.Fatal(err)
		}
	}
}

func formatChanges(changes []Change) string {
	var lines []string
	for _, c := range changes {
		mark := "  "
		if c.Weaker {
			mark = "! "
		}
		lines = append(lines, mark+c.String())
	}
	return strings.Join(lines, "\n")
}

// TestCatalogs_EveryKeyHasCase fails if a key is added to the language without a
// test case.
func TestCatalogs_EveryKeyHasCase(t *testing.T) {
	meaningless := []string{"name", "metadata", "spec", "title", "description", "message", "template", "mode", "queue", "lock", "approval", "states", "wait",
		"notify", "inputs", "outputs", "roles", "users", "workflow", "parallel", "triggers", "schedule", "forEach", "gate", "finally", "invariants", "permissions"}
	text := readFile(t, casesFile)
	var missing []string
	seen := map[reflect.Type]bool{}
	var visit func(reflect.Type)
	visit = func(typ reflect.Type) {
		for slices.Contains([]reflect.Kind{reflect.Pointer, reflect.Slice, reflect.Map}, typ.Kind()) {
			typ = typ.Elem()
		}
		if typ.Kind() != reflect.Struct || seen[typ] {
			return
		}
		seen[typ] = true
		for f := range typ.Fields() {
			key, option, _ := strings.Cut(f.Tag.Get("yaml"), ",")
			if key == "-" || key == "" && option == "" {
				continue
			}
			if option != "inline" && !slices.Contains(meaningless, key) && !regexp.MustCompile(`(?m)^[-+].*\b`+key+`:`).MatchString(text) {
				missing = append(missing, key)
			}
			visit(f.Type)
		}
	}
	for _, doc := range []any{workflows.Workflow{}, workflows.Environment{}, workflows.Policy{}, workflows.Roles{}, workflows.Channel{}, workflows.TaskKind{}, workflows.WorkflowTemplate{}} {
		visit(reflect.TypeOf(doc))
	}
	if len(missing) > 0 {
		t.Errorf("no case changes %s", strings.Join(missing, ", "))
	}
}

func TestCatalogs_IdenticalAndEmpty(t *testing.T) {
	base := readFile(t, "testdata/base.yaml")
	if got := Catalogs(parseCatalog(t, base), parseCatalog(t, base)); len(got) != 0 {
		t.Errorf("%v", got)
	}
	none := parseCatalog(t, "")
	if got := Catalogs(none, parseCatalog(t, base)); len(got) < 8 || slices.ContainsFunc(got, func(c Change) bool { return c.Weaker && c.Kind != "Roles" }) {
		t.Errorf("everything is new: %v", got)
	}
	if got := Catalogs(parseCatalog(t, base), none); len(got) < 8 {
		t.Errorf("everything is gone: %v", got)
	}
}

func TestCatalogs_MarksPermissionChanges(t *testing.T) {
	roles := func(spec string) *workflows.Catalog {
		return parseCatalog(t, "apiVersion: penstock/v1\nkind: Roles\nmetadata: {name: people}\nspec: "+spec+"\n")
	}
	before := roles("{roles: {dev: {users: [ana]}}, permissions: [{roles: [dev], allow: [run.read]}]}")
	after := roles("{roles: {dev: {users: [ana, ben]}}, permissions: [{roles: [dev], allow: [run.start]}]}")
	got := map[string]bool{}
	for _, c := range Catalogs(before, after) {
		got[c.Text] = c.Permission
	}
	want := map[string]bool{"member ben added": false, "permission added: may run.start": true, "permission removed: may no longer run.read": true}
	if diff := cmp.Diff(want, got); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestRollbackSettings_Weaker(t *testing.T) {
	environment := func(rollback string) *workflows.Catalog {
		return parseCatalog(t, "apiVersion: penstock/v1\nkind: Roles\nmetadata: {name: people}\nspec: {roles: {a: {users: [ana]}, b: {users: [ben]}}}\n---\n"+
			"apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: production}\nspec: {rollback: {"+rollback+"}}\n")
	}
	for _, pair := range [][2]string{ // in each pair, the second setting is weaker than the first
		{"disabled: true", ""},
		{"", "roles: [a]"},
		{"roles: [a]", "roles: [a, b]"},
		{"roles: [a], reviewWithin: 1h", "roles: [a], reviewWithin: 2h"},
		{"roles: [a], reviewWithin: 1h", "roles: [a]"},
	} {
		strict, weak := environment(pair[0]), environment(pair[1])
		if got := Catalogs(strict, weak); len(got) != 1 || !got[0].Weaker {
			t.Errorf("from {%s} to {%s}: %v, want one weaker change", pair[0], pair[1], got)
		}
		if got := Catalogs(weak, strict); len(got) != 1 || got[0].Weaker {
			t.Errorf("from {%s} to {%s}: %v, want one change that is not weaker", pair[1], pair[0], got)
		}
	}
}

func TestDiffField_ReportsChangePastDisplayLimit(t *testing.T) {
	start := strings.Repeat("scan.high == 0 && ", 12)
	var d differ
	d.diffField("rule", &workflows.Expr{Source: start + "scan.critical == 0"}, &workflows.Expr{Source: start + "true"}, weakensWhen{changed: true})
	if len(d.changes) != 1 {
		t.Fatalf("got %+v, want one change", d.changes)
	}
	if c := d.changes[0]; !c.Weaker || !strings.Contains(c.Text, "scan.critical == 0 to …") || !strings.HasSuffix(c.Text, "&& true") {
		t.Errorf("got %+v, want a weakening that shows the difference", c)
	}
}

// A flag's definition applies immediately, without the rules of its environments.
func TestFlagEdit_WeakerIfItBypassesARelease(t *testing.T) {
	const variants = "variants: {old: 1, new: 2, next: 3}, "
	flag := func(spec string) *workflows.Catalog {
		return parseCatalog(t, "apiVersion: penstock/v1\nkind: Environment\nmetadata: {name: production}\n---\napiVersion: penstock/v1\nkind: Flag\nmetadata: {name: checkout}\nspec: {"+spec+"}\n")
	}
	const beta, minors = "{when: context.beta, variant: on}", "{when: context.minor, variant: off}"
	for _, c := range []struct {
		before, after string
		weaker        bool
	}{
		{variants + "released: new, default: old", variants + "released: next, default: old", true},
		{variants + "released: new, default: old", variants + "released: new, default: next", true},
		{"variants: {on: 1, off: 0}", "variants: {on: 2, off: 0}", true},
		{"variants: {on: 1, off: 0, spare: 2}", "variants: {on: 1, off: 0, spare: 3}", false},
		{"", "shares: {production: 10}", true},
		{"shares: {production: 10}", "shares: {production: 100}", true},
		{"shares: {production: 100}", "shares: {production: 10}", false},
		{"", "targeting: [" + beta + "]", true},
		{"targeting: [" + beta + "]", "", false},
		{"", "targeting: [" + minors + "]", false},
		{"targeting: [" + minors + "]", "", true},
		{"targeting: [" + minors + ", " + beta + "]", "targeting: [" + beta + ", " + minors + "]", true},
	} {
		if got := Catalogs(flag(c.before), flag(c.after)); len(got) != 1 || got[0].Weaker != c.weaker {
			t.Errorf("from {%s} to {%s}: %v, want one change with Weaker = %t", c.before, c.after, got, c.weaker)
		}
	}
}
