package scan

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding/unicode"
)

// read returns the findings of a single-run report as "severity rule location".
func read(t *testing.T, a adapter, run string) []string {
	t.Helper()
	fs, err := readSARIF(strings.NewReader(`{"version":"2.1.0","runs":[{`+run+`}]}`), a, "/src")
	if err != nil {
		t.Fatalf("%s: %v", run, err)
	}
	var list []string
	for _, f := range normalizeFindings(fs) {
		list = append(list, strings.TrimSpace(fmt.Sprintf("%s %s %s", f.Severity, f.Rule, f.Location)))
	}
	return list
}

func TestReadSARIF_RejectsIncompleteRun(t *testing.T) {
	for runs, reason := range map[string]string{
		``:                                 "nothing was scanned",
		`{}`:                               "nothing was scanned",
		`{"tool":{"driver":{"name":"x"}}}`: "no results list",
		`{"tool":{"driver":{"name":"x"}},"results":null}`:                                                                                                       "no results list",
		`{"results":[]},{"tool":{"driver":{"name":"second"}}}`:                                                                                                  "second has no results list",
		`{"results":[],"invocations":[{"processStartFailureMessage":"no such file"}]}`:                                                                          "no such file",
		`{"results":[],"invocations":[{"toolExecutionNotifications":[{"level":"ERROR"}]}]}`:                                                                     "no reason given",
		`{"results":[],"invocations":[{"executionSuccessful":false}]}`:                                                                                          "no reason given",
		`{"results":[],"externalPropertyFileReferences":{"results":[{"location":{"uri":"r.json"}}]}}`:                                                           "separate files",
		`{"results":[],"invocations":[{"toolExecutionNotifications":[{"level":"error","message":{"text":"timeout"}}]}]}`:                                        "timeout",
		`{"results":[],"invocations":[{"executionSuccessful":true,"toolConfigurationNotifications":[{"level":"error","message":{"text":"bad rule"}}]}]}`:        "bad rule",
		`{"results":[],"invocations":[{"executionSuccessful":false,"toolExecutionNotifications":[{"level":"error","exception":{"message":"out of memory"}}]}]}`: "out of memory",
		`{"results":[]}]} {"version":"2.1.0","runs":[{"results":[]}`:                                                                                            "trailing data",
		`{"results":[{"ruleId":"a"}`: "unexpected",
		`{"results":{}}`:             "expected a list",
	} {
		fs, err := readSARIF(strings.NewReader(`{"version":"2.1.0","runs":[`+runs+`]}`), anySARIF, "")
		if err == nil || !strings.Contains(err.Error(), reason) {
			t.Errorf("%s: %d findings, error %v; want an error with %q", runs, len(fs), err, reason)
		}
	}
	if got := read(t, anySARIF, `"results":[],"invocations":[{"executionSuccessful":true,"toolExecutionNotifications":[{"level":"warning"}]}]`); got != nil {
		t.Errorf("findings %q in a report without any", got)
	}
}

func TestReadSARIF_UnratedIsHigh(t *testing.T) {
	const unrated = `"tool":{"driver":{"name":%q,"rules":[{"id":"GO-1","properties":{%s}}]}},"results":[{"ruleId":"GO-1","level":%q}]`
	for _, c := range []struct{ tool, properties, level, want string }{
		{"osv-scanner", ``, "warning", "high GO-1"},
		{"osv-scanner", `"security-severity":"5.0"`, "warning", "medium GO-1"},
		{"Trivy", `"security-severity":"0.0","tags":["vulnerability","UNKNOWN"]`, "note", "high GO-1"},
		{"Trivy", `"security-severity":"0.0","tags":["vulnerability","LOW"]`, "note", "low GO-1"},
		{"grype", `"security-severity":"0.0"`, "note", "high GO-1"},
		{"other", ``, "warning", "medium GO-1"},
	} {
		run := fmt.Sprintf(unrated, c.tool, c.properties, c.level)
		for _, a := range []adapter{anySARIF, adapters[strings.ToLower(c.tool)]} { // read the run both as an external report and as the output of a local tool
			if got := read(t, a, run); len(got) != 1 || got[0] != c.want {
				t.Errorf("%s by %q: %q, want %s", run, a.name, got, c.want)
			}
		}
	}
}

func TestReadSARIF_KeepsDistinctFindingsOnOneLine(t *testing.T) {
	at := func(column int, more string) string {
		return fmt.Sprintf(`{"ruleId":"no-undef","level":"error","message":{"text":"not defined"}%s,
"locations":[{"physicalLocation":{"artifactLocation":{"uri":"a.js"},"region":{"startLine":3,"startColumn":%d}}}]}`, more, column)
	}
	got := read(t, anySARIF, `"results":[`+strings.Join([]string{at(5, ""), at(13, ""), at(13, `,"rank":1`), at(5, "")}, ",")+`]`)
	if len(got) != 3 { // the last result is an exact duplicate of the first
		t.Errorf("%q, want 3 findings", got)
	}
}

func TestReadSARIF_FollowsSpecification(t *testing.T) {
	for run, want := range map[string]string{
		// A rejected suppression overrides a suppression comment in the source.
		`"results":[{"ruleId":"a","suppressions":[{"kind":"inSource"},{"kind":"external","status":"rejected"}]}]`: "medium a",
		`"results":[{"ruleId":"a","suppressions":[{"kind":"inSource"},{"kind":"external","status":"accepted"}]}]`: "",
		`"results":[{"ruleId":"a","suppressions":[]}]`:                                                            "medium a",
		// An extension has a rule with the same ID as a rule of the driver.
		`"tool":{"driver":{"rules":[{"id":"A","defaultConfiguration":{"level":"note"}}]},"extensions":[{"rules":[{"id":"A","properties":{"security-severity":"9.8"}}]}]},
"results":[{"ruleId":"A","rule":{"toolComponent":{"index":0}}}]`: "critical A",
		// An invocation overrides the level, and the rules come after the results.
		`"results":[{"ruleId":"A"}],"invocations":[{"ruleConfigurationOverrides":[{"descriptor":{"id":"A"},"configuration":{"level":"error"}}]}],
"tool":{"driver":{"rules":[{"id":"A","defaultConfiguration":{"level":"note"}}]}}`: "high A",
		// Some tools write nonstandard levels.
		`"results":[{"ruleId":"a","level":"ERROR"}]`:     "high a",
		`"results":[{"ruleId":"a","level":" Warning "}]`: "medium a",
		`"results":[{"ruleId":"a","level":"Note"}]`:      "low a",
		`"results":[{"ruleId":"a","level":"info"}]`:      "low a",
		`"results":[{"ruleId":"a","level":"critical"}]`:  "critical a",
		`"results":[{"ruleId":"a","level":"fatal"}]`:     "high a",
		// Fields that do not affect the counts may have unexpected types.
		`"results":[{"ruleId":"a","fingerprints":{"component":{"name":"jquery"}},"partialFingerprints":[],"message":{"text":"{0}","arguments":[7]}}]`: "medium a",
		`"results":[{"ruleId":"a","locations":[{"physicalLocation":{"artifactLocation":{"uri":"file:///C:/src/a.c"},"region":{"startLine":7.0}}}]}]`:  "medium a C:/src/a.c:7",
	} {
		if got := strings.Join(read(t, anySARIF, run), "; "); got != want {
			t.Errorf("%s: %q, want %q", run, got, want)
		}
	}
}

func TestReadSARIF_UTF16(t *testing.T) {
	const report = `{"Version":"2.1.0","Runs":[{"Results":[{"ruleId":"Prüfung","message":{"text":"\u001b[31mrot\u001b[0m"}}]}]}`
	p, err := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().Bytes([]byte(report))
	if err != nil {
		t.Fatal(err)
	}
	if fs, err := readSARIF(bytes.NewReader(p), anySARIF, ""); err != nil || len(fs) != 1 || fs[0].Rule != "Prüfung" || fs[0].Title != "rot" {
		t.Errorf("%v, %v; want the finding Prüfung, rot", fs, err)
	}
}

func TestWriteReport_PreservesLocations(t *testing.T) {
	var want []string
	var fs []finding
	for _, path := range []string{"a:b/c.pem", "100% a.pem", "a#b.pem", "C:/src/a.c", "/abs/x.go", "https://x.example/y", "pkg.Type.Func", "plain/x.go"} {
		fs = append(fs, finding{Tool: "x", Rule: "r", Severity: high, Title: "t", Location: findingLocation{Path: path, Line: 7, Column: 2}})
	}
	for _, f := range normalizeFindings(fs) {
		want = append(want, f.Location.String())
	}
	var b bytes.Buffer
	if err := writeReport(&b, []string{"quiet"}, fs); err != nil {
		t.Fatal(err)
	}
	back, err := readSARIF(bytes.NewReader(b.Bytes()), anySARIF, "")
	if err != nil {
		t.Fatalf("%v\n%s", err, b.Bytes())
	}
	var got []string
	for _, f := range normalizeFindings(back) {
		got = append(got, f.Location.String())
	}
	if diff := cmp.Diff(got, want); diff != "" {
		t.Errorf("places read back (-got +want):\n%s", diff)
	}
}

// With very many long findings, the counts stay exact and the outputs fit in a result.
func TestManyFindingsFitIntoAResult(t *testing.T) {
	var b strings.Builder
	b.WriteString(`{"version":"2.1.0","runs":[{"results":[`)
	for i := range 3000 {
		fmt.Fprintf(&b, `{"ruleId":"%s%d","level":"error","message":{"text":"%s"}},`, strings.Repeat("<", 290), i, strings.Repeat("&", 290))
	}
	b.WriteString(`{"ruleId":"last","message":{"text":"x"}}]}]}`)
	fs, err := readSARIF(strings.NewReader(b.String()), anySARIF, "")
	if err != nil {
		t.Fatal(err)
	}
	out, err := buildOutputs(normalizeFindings(fs))
	if err != nil {
		t.Fatal(err)
	}
	p, err := json.Marshal(out)
	if err != nil || len(p) > 47<<10 || out["high"] != 3000 || out["medium"] != 1 || out["total"] != 3001 || len(out["findings"].([]any)) == 0 {
		t.Errorf("%d bytes, high %v, medium %v, total %v, error %v; want at most 47 KiB, 3000, 1 and 3001", len(p), out["high"], out["medium"], out["total"], err)
	}
}
