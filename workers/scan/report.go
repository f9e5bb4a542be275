package scan

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/url"
	"slices"
	"strings"
)

// sarifLevels and severityScores encode a severity so that it survives a round trip
// through a report.
var (
	sarifLevels    = map[severity]string{low: "note", medium: "warning", high: "error", critical: "error"}
	severityScores = map[severity]string{low: "2.0", medium: "5.5", high: "8.0", critical: "9.5"}
)

// writeReport streams one SARIF report with a run for each tool. It is built from the
// findings rather than the tools' reports, which may quote the secrets that they
// found.
func writeReport(to io.Writer, tools []string, fs []finding) error {
	runs := map[string][]*finding{}
	for _, name := range tools {
		runs[name] = nil
	}
	for i := range fs { // findings from an external report may name additional tools
		runs[fs[i].Tool] = append(runs[fs[i].Tool], &fs[i])
	}
	w := &reportWriter{w: bufio.NewWriter(to)}
	w.text(`{"$schema":"https://json.schemastore.org/sarif-2.1.0.json","version":"2.1.0","runs":[`)
	for i, name := range slices.Sorted(maps.Keys(runs)) {
		if i > 0 {
			w.text(",")
		}
		w.run(name, runs[name])
	}
	w.text("\n]}\n")
	if w.err == nil {
		w.err = w.w.Flush()
	}
	if w.err != nil {
		return fmt.Errorf("cannot write the merged report: %w", w.err)
	}
	return nil
}

// reportWriter is a buffered writer that remembers the first error.
type reportWriter struct {
	w   *bufio.Writer
	err error
}

func (w *reportWriter) text(s string) *reportWriter {
	if w.err == nil {
		_, w.err = w.w.WriteString(s)
	}
	return w
}

func (w *reportWriter) json(v any) *reportWriter {
	p, err := json.Marshal(v)
	if w.err == nil {
		w.err = err
	}
	return w.text(string(p))
}

// object is a JSON object.
type object = map[string]any

func (w *reportWriter) run(tool string, fs []*finding) {
	rules, index := []object{}, map[string]int{}
	for _, f := range fs {
		if _, known := index[f.Rule]; known {
			continue
		}
		index[f.Rule] = len(rules)
		rule := object{"id": f.Rule, "shortDescription": object{"text": f.Title}}
		if f.URL != "" {
			rule["helpUri"] = f.URL
		}
		rules = append(rules, rule)
	}
	w.text("\n{\"tool\":").json(object{"driver": object{"name": tool, "rules": rules}}).text(`,"results":[`)
	for i, f := range fs {
		if i > 0 {
			w.text(",")
		}
		w.text("\n").json(resultOf(f, index[f.Rule]))
	}
	w.text("]}")
}

func resultOf(f *finding, rule int) object {
	properties := object{"security-severity": severityScores[f.Severity], "severity": f.Severity.String()}
	for key, value := range map[string]string{"package": f.Package, "version": f.Version, "fixed": f.Fixed} {
		if value != "" {
			properties[key] = value
		}
	}
	result := object{"ruleId": f.Rule, "ruleIndex": rule, "level": sarifLevels[f.Severity], "message": object{"text": f.Title},
		"partialFingerprints": object{"penstock/v1": f.Fingerprint}, "properties": properties}
	if f.Location.Path == "" {
		return result
	}
	at := object{"artifactLocation": object{"uri": uriOf(f.Location.Path)}}
	if f.Location.Line > 0 {
		region := object{"startLine": f.Location.Line}
		if f.Location.Column > 0 {
			region["startColumn"] = f.Location.Column
		}
		at["region"] = region
	}
	result["locations"] = []object{{"physicalLocation": at}}
	return result
}

// uriOf converts a path to a URI reference. A URL is returned unchanged.
func uriOf(path string) string {
	if u, err := url.Parse(path); err == nil && u.Scheme != "" && u.Host != "" {
		return path
	}
	switch {
	case driveLetter.MatchString(path):
		return (&url.URL{Scheme: "file", Path: "/" + path}).String()
	case strings.HasPrefix(path, "/"):
		return (&url.URL{Scheme: "file", Path: path}).String()
	}
	return (&url.URL{Path: path}).String()
}
