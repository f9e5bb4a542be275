package main

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"go/importer"
	"go/token"
	"go/types"
	"io"
	"maps"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/penstock-cd/penstock/cmd/penstock/internal/schema"
	"github.com/penstock-cd/penstock/engine/api"
	"github.com/penstock-cd/penstock/events"
)

// TestSurfaceKeepsWorking compares the public surface with the lists in
// testdata/surface, which have one line per item. A missing line is a breaking
// change for the programs, scripts and files that use it. A new line must be added
// to the list, which protects it from then on:
//
//	UPDATE=1 go test ./cmd/penstock -run TestSurfaceKeepsWorking
//
// This command only adds lines; it never removes any.
func TestSurfaceKeepsWorking(t *testing.T) {
	for name, lines := range map[string]func(*testing.T) []string{
		"commands": commandSurface, "http": httpSurface, "metrics": metricSurface, "language": languageSurface, "events": eventSurface, "go": goSurface,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			checkSurface(t, filepath.Join("testdata", "surface", name+".txt"), lines(t))
		})
	}
}

func checkSurface(t *testing.T, file string, current []string) {
	t.Helper()
	text, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		t.Fatal(err)
	}
	promised := strings.FieldsFunc(string(text), func(r rune) bool { return r == '\n' })
	missing, added := diffSurface(promised, current)
	for _, line := range missing {
		t.Errorf("%s promises what is missing or different: %s", file, line)
	}
	if os.Getenv("UPDATE") != "" {
		all := slices.Concat(promised, added)
		slices.Sort(all)
		if err := os.WriteFile(file, []byte(strings.Join(all, "\n")+"\n"), 0o644); err != nil {
			t.Fatal(err)
		}
		return
	}
	for _, line := range added {
		t.Errorf("%s lacks what is new (UPDATE=1 adds it): %s", file, line)
	}
}

// diffSurface returns the lines of promised that are missing from current, and the
// lines of current that are not in promised.
func diffSurface(promised, current []string) (missing, added []string) {
	had, has := map[string]bool{}, map[string]bool{}
	for _, line := range promised {
		had[line] = true
	}
	for _, line := range current {
		if !had[line] && !has[line] {
			added = append(added, line)
		}
		has[line] = true
	}
	for _, line := range promised {
		if !has[line] {
			missing = append(missing, line)
		}
	}
	return missing, added
}

// TestDefinitionsKeepWorking checks definition files from earlier releases and runs
// their scenarios. Add new files; never change existing ones.
func TestDefinitionsKeepWorking(t *testing.T) {
	sets, err := filepath.Glob(filepath.Join("testdata", "surface", "definitions", "*"))
	if err != nil || len(sets) == 0 {
		t.Fatalf("no definitions: %v", err)
	}
	for _, dir := range sets {
		if got := runCLI(t, "check", dir); got.code != exitOK {
			t.Errorf("check %s exits with %d: %s%s", dir, got.code, got.out, got.stderr)
		}
		if scenarios, _ := filepath.Glob(filepath.Join(dir, "*_test.yaml")); len(scenarios) == 0 {
			continue
		}
		if got := runCLI(t, "test", dir); got.code != exitOK {
			t.Errorf("test %s exits with %d: %s%s", dir, got.code, got.out, got.stderr)
		}
	}
}

func TestDiffSurface(t *testing.T) {
	missing, added := diffSurface([]string{"run --id", "run --wait"}, []string{"run --wait", "run --until", "run --until"})
	if !slices.Equal(missing, []string{"run --id"}) || !slices.Equal(added, []string{"run --until"}) {
		t.Errorf("missing %q, added %q", missing, added)
	}
}

// commandSurface lists the commands, aliases, flags, shorthands and non-zero
// defaults.
func commandSurface(*testing.T) (lines []string) {
	var walk func(*cobra.Command)
	walk = func(c *cobra.Command) {
		path := c.CommandPath()
		lines = append(lines, path)
		for _, alias := range c.Aliases {
			lines = append(lines, path+" alias "+alias)
		}
		c.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Name == "help" {
				return
			}
			line := path + " --" + f.Name
			if f.NoOptDefVal == "" {
				lines = append(lines, line+" VALUE")
			} else {
				lines = append(lines, line)
			}
			if f.Shorthand != "" {
				lines = append(lines, path+" -"+f.Shorthand+" = --"+f.Name)
			}
			if zero := []string{"", "0", "0s", "false", "[]"}; !slices.Contains(zero, f.DefValue) && !filepath.IsAbs(f.DefValue) {
				lines = append(lines, line+" default "+f.DefValue)
			}
		})
		for _, sub := range c.Commands() {
			if !sub.Hidden && sub.Name() != "help" {
				walk(sub)
			}
		}
	}
	walk(newApp(nil, nil, nil).rootCommand())
	return lines
}

// getUnauthenticated returns the API's response to a GET request without a token.
func getUnauthenticated(t *testing.T, path string) []byte {
	t.Helper()
	stats := api.Stats{Frozen: map[string]error{events.StreamLog: errors.New("full")}, Workers: []events.WorkerInfo{{Hello: events.Hello{Kinds: []string{"build"}}}},
		Sources: []events.DefinitionSource{{Source: "folder"}}, Engines: []events.EngineInfo{{Instance: "a"}}}
	r := httptest.NewRequest("GET", path, nil)
	r.RemoteAddr, r.Host = "127.0.0.1:1", "127.0.0.1" // metrics are served only to localhost
	w := httptest.NewRecorder()
	api.New(api.Options{Stats: func() api.Stats { return stats }}).ServeHTTP(w, r)
	if w.Code != 200 {
		t.Fatalf("%s is answered %d: %s", path, w.Code, w.Body)
	}
	return w.Body.Bytes()
}

// jsonObject is an object in an OpenAPI document or JSON Schema.
type jsonObject = map[string]any

// nestedObject returns the object at the path of keys.
func nestedObject(n jsonObject, keys ...string) jsonObject {
	for _, k := range keys {
		n, _ = n[k].(jsonObject)
	}
	return n
}

func httpSurface(t *testing.T) (lines []string) {
	var doc jsonObject
	if err := json.Unmarshal(getUnauthenticated(t, "/openapi.json"), &doc); err != nil {
		t.Fatal(err)
	}
	for path, item := range nestedObject(doc, "paths") {
		for method, operation := range item.(jsonObject) {
			operation, request := operation.(jsonObject), strings.ToUpper(method)+" "+path
			lines = append(lines, request)
			parameters, _ := operation["parameters"].([]any)
			for _, p := range parameters {
				p := p.(jsonObject)
				line := fmt.Sprintf("%s takes %s %s", request, p["in"], p["name"])
				lines = append(lines, line+": "+schemaTypeName(nestedObject(p, "schema")))
				if p["required"] != true {
					lines = append(lines, line+" or nothing")
				}
			}
			for kind, body := range nestedObject(operation, "requestBody", "content") {
				lines = append(lines, request+" takes "+kind+": "+schemaTypeName(nestedObject(body.(jsonObject), "schema")))
			}
			for status, response := range nestedObject(operation, "responses") {
				line := request + " answers " + status
				lines = append(lines, line)
				for kind, body := range nestedObject(response.(jsonObject), "content") {
					lines = append(lines, line+" "+kind+": "+schemaTypeName(nestedObject(body.(jsonObject), "schema")))
				}
			}
		}
	}
	for name, s := range nestedObject(doc, "components", "schemas") {
		required, _ := s.(jsonObject)["required"].([]any)
		for member, is := range nestedObject(s.(jsonObject), "properties") {
			is, line := is.(jsonObject), name+" has "+member
			lines = append(lines, line+": "+schemaTypeName(is))
			// Record whether each field is required. Clients rely on optional request fields
			// staying optional, and on required response fields staying present.
			if slices.Contains(required, any(member)) {
				lines = append(lines, line+" always")
			} else {
				lines = append(lines, line+" or not")
			}
			values, _ := is["enum"].([]any)
			for _, v := range values {
				lines = append(lines, fmt.Sprintf("%s = %v", line, v))
			}
		}
	}
	return lines
}

// schemaTypeName returns a short name for the type in a JSON Schema.
func schemaTypeName(s jsonObject) string {
	if ref, ok := s["$ref"].(string); ok {
		return ref[strings.LastIndex(ref, "/")+1:]
	}
	names, _ := s["type"].([]any) // a nullable type
	text := fmt.Sprint(s["type"])
	if len(names) > 0 {
		text = fmt.Sprint(names[0])
	}
	switch text {
	case "array":
		return "[]" + schemaTypeName(nestedObject(s, "items"))
	case "<nil>":
		return "any"
	}
	if format, ok := s["format"].(string); ok {
		text += " " + format
	}
	return text
}

func metricSurface(t *testing.T) (lines []string) {
	served := getUnauthenticated(t, "/metrics")
	for _, m := range regexp.MustCompile(`(?m)^# TYPE (penstock_.*)$`).FindAllSubmatch(served, -1) {
		lines = append(lines, string(m[1]))
	}
	return lines
}

// languageSurface lists the keys allowed in definitions and their enum values.
func languageSurface(t *testing.T) (lines []string) {
	var doc jsonObject
	if err := json.Unmarshal(schema.JSON, &doc); err != nil {
		t.Fatal(err)
	}
	var values func(line string, v any)
	values = func(line string, v any) {
		switch v := v.(type) {
		case []any:
			for _, e := range v {
				values(line, e)
			}
		case jsonObject:
			for key, e := range v {
				if list, ok := e.([]any); ok && key == "enum" {
					for _, value := range list {
						lines = append(lines, fmt.Sprintf("%s = %v", line, value))
					}
				} else {
					values(line, e)
				}
			}
		}
	}
	for kind, d := range nestedObject(doc, "definitions") {
		for key, v := range nestedObject(d.(jsonObject), "properties") {
			lines = append(lines, kind+" "+key)
			values(kind+" "+key, v)
		}
	}
	return lines
}

// eventSurface lists the event types and sample NATS subjects.
func eventSurface(*testing.T) (lines []string) {
	for _, typ := range events.Types() {
		lines = append(lines, "type "+typ)
	}
	for name, subject := range map[string]string{
		"a user's request":       events.UserSubject("ana b", events.VerbDecide),
		"a worker's request":     events.WorkerSubject("default", "default", "ci", "worker.hello"),
		"an admin's request":     events.AdminSubject("ops", events.VerbApply),
		"an event that comes in": events.IngressSubject("default", "git", "shop", "com.acme.pushed"),
		"an event that goes out": events.OutSubject("default", "prod", "shop", "run.finished"),
		"what subscribers see":   events.LiveSubject(events.OutSubject("default", "", "", "run.finished")),
		"tasks":                  events.TaskSubject("default", "build", 7),
		"tasks' consumer":        events.TaskConsumer("gpu-a", "build"),
		"output of a task":       events.OutputSubject("r1", "verify.test", "t1"),
		"records of a run":       events.LogSubject("run", "r1"),
	} {
		lines = append(lines, "subject of "+name+": "+subject)
	}
	return lines
}

const module = "github.com/penstock-cd/penstock"

// goSurface lists the exported API of the public packages.
func goSurface(t *testing.T) (lines []string) {
	list := exec.Command("go", "list", "-export", "-deps", "-f", "{{if .Export}}{{.ImportPath}} {{.Export}}{{end}}", "./...")
	list.Dir, list.Stderr = filepath.Join("..", ".."), new(bytes.Buffer)
	out, err := list.Output()
	if errors.Is(err, exec.ErrNotFound) {
		t.Skip("there is no go command to list the packages with")
	}
	if err != nil {
		t.Fatalf("go list: %v\n%s", err, list.Stderr)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(out)) {
		path, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		files[path] = file
	}
	im := importer.ForCompiler(token.NewFileSet(), "gc", func(path string) (io.ReadCloser, error) { return os.Open(files[path]) })
	internal := regexp.MustCompile(`[\w./-]*/internal/[\w/-]*\.`)
	for _, path := range slices.Sorted(maps.Keys(files)) {
		name, own := strings.CutPrefix(path, module+"/")
		if !own || strings.Contains(path, "/internal") || strings.HasPrefix(name, "cmd/") || strings.HasPrefix(name, "integration") {
			continue
		}
		pkg, err := im.Import(path)
		if err != nil {
			t.Fatal(err)
		}
		shown := internalAliasReplacer(pkg)
		for _, line := range describeExports(pkg) {
			line = shown.Replace(line)
			line = internal.ReplaceAllString(line, "internal.") // an internal type's package is not part of the API
			lines = append(lines, name+": "+strings.ReplaceAll(line, module+"/", ""))
		}
	}
	return lines
}

// internalAliasReplacer returns a replacer from internal type names to the aliases
// that pkg exports.
func internalAliasReplacer(pkg *types.Package) *strings.Replacer {
	var pairs []string
	for _, name := range pkg.Scope().Names() {
		object, ok := pkg.Scope().Lookup(name).(*types.TypeName)
		if !ok || !object.Exported() || !object.IsAlias() {
			continue
		}
		if is := types.TypeString(types.Unalias(object.Type()), nil); strings.Contains(is, "/internal/") {
			pairs = append(pairs, is, pkg.Path()+"."+name)
		}
	}
	return strings.NewReplacer(pairs...)
}

// describeExports describes each exported object of pkg, in lines that additions to
// the package do not change.
func describeExports(pkg *types.Package) (lines []string) {
	add := func(format string, args ...any) { lines = append(lines, fmt.Sprintf(format, args...)) }
	for _, name := range pkg.Scope().Names() {
		object := pkg.Scope().Lookup(name)
		if !object.Exported() {
			continue
		}
		switch o := object.(type) {
		case *types.Const:
			value := o.Val().ExactString()
			if name == "CoreVersion" || name == "FormatVersion" { // these increase between releases
				value = "a number"
			}
			add("const %s %s = %s", name, o.Type(), value)
		case *types.Var:
			add("var %s %s", name, formatType(o.Type()))
		case *types.Func:
			add("func %s%s", name, formatSignature(o.Signature()))
		case *types.TypeName:
			describeExportedType(add, name, types.Unalias(o.Type()))
		}
	}
	return lines
}

func describeExportedType(add func(string, ...any), name string, t types.Type) {
	switch u := t.Underlying().(type) {
	case *types.Struct:
		add("type %s struct", name)
		for i := range u.NumFields() {
			f := u.Field(i)
			if !f.Exported() {
				continue
			}
			add("type %s struct, %s %s", name, f.Name(), formatType(f.Type()))
			if key, _, _ := strings.Cut(reflect.StructTag(u.Tag(i)).Get("json"), ","); key != "" {
				add("type %s struct, %s is %s in JSON", name, f.Name(), key)
			}
		}
	case *types.Interface: // adding a method breaks implementations
		var methods []string
		for m := range u.Methods() {
			methods = append(methods, m.Name()+formatSignature(m.Signature()))
		}
		slices.Sort(methods)
		add("type %s interface { %s }", name, strings.Join(methods, "; "))
		return
	default:
		add("type %s %s", name, formatType(u))
	}
	values := types.NewMethodSet(t)
	for m := range types.NewMethodSet(types.NewPointer(t)).Methods() {
		if f, ok := m.Obj().(*types.Func); ok && f.Exported() {
			star := "*"
			if values.Lookup(f.Pkg(), f.Name()) != nil {
				star = ""
			}
			add("method (%s%s) %s%s", star, name, f.Name(), formatSignature(f.Signature()))
		}
	}
}

// formatType formats a type without parameter names, which are not part of the API.
func formatType(t types.Type) string {
	switch t := t.(type) {
	case *types.Signature:
		return "func" + formatSignature(t)
	case *types.Pointer:
		return "*" + formatType(t.Elem())
	case *types.Slice:
		return "[]" + formatType(t.Elem())
	case *types.Map:
		return "map[" + formatType(t.Key()) + "]" + formatType(t.Elem())
	}
	return t.String()
}

func formatSignature(s *types.Signature) string {
	tuple := func(t *types.Tuple) string {
		var out []string
		for v := range t.Variables() {
			out = append(out, formatType(v.Type()))
		}
		return strings.Join(out, ", ")
	}
	text := "(" + tuple(s.Params()) + ")"
	if s.Variadic() {
		text = "variadic " + text
	}
	return text + " (" + tuple(s.Results()) + ")"
}
