package main

import (
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"net/url"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"

	"github.com/owenrumney/go-sarif/v3/pkg/report/v210/sarif"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

// sarifReport converts problems to SARIF 2.1.0, with a rule for each code and a
// result for each problem. Columns count UTF-16 code units, as most editors do.
func sarifReport(files []parse.File, problems []workflows.Problem) *sarif.Report {
	driver := sarif.NewToolComponent().WithName("penstock").WithVersion(readVersion().Version)
	codes := map[string]bool{}
	for _, p := range problems {
		codes[p.Code] = true
	}
	rules := slices.Sorted(maps.Keys(codes))
	for _, code := range rules {
		driver.AddRule(sarif.NewReportingDescriptor().WithID(code).WithName(code))
	}
	run := sarif.NewRun().WithTool(sarif.NewTool().WithDriver(driver)).WithColumnKind("utf16CodeUnits")
	run.Results = []*sarif.Result{} // encode as [] rather than null
	text := map[string][]string{}
	for _, f := range files {
		content, err := events.Text(f.Content)
		if err != nil {
			content = f.Content
		}
		text[f.Name] = strings.Split(string(content), "\n")
	}
	seen := map[string]int{} // occurrence counts, so that identical problems get distinct fingerprints
	for _, p := range problems {
		lines := text[p.Pos.File]
		id := problemIdentity(p, lines)
		seen[id]++
		run.AddResult(sarifResult(p, slices.Index(rules, p.Code), lines).WithPartialFingerprints(map[string]string{
			"penstock/v1": fingerprint(p.Pos.File, p.Path, p.Code, p.Message),
			"penstock/v2": fingerprint(id, strconv.Itoa(seen[id])),
		}))
	}
	return sarif.NewReport().AddRun(run)
}

func sarifResult(p workflows.Problem, rule int, lines []string) *sarif.Result {
	message := p.Message
	if p.Hint != "" {
		message += " (" + p.Hint + ")"
	}
	level := sarif.LevelError
	if p.Warning {
		level = sarif.LevelWarning
	}
	where := sarif.NewPhysicalLocation().WithArtifactLocation(sarif.NewArtifactLocation().WithURI(fileURI(p.Pos.File)))
	if p.Pos.Line > 0 {
		region := sarif.NewRegion().WithStartLine(p.Pos.Line).WithStartColumn(max(p.Pos.Column, 1))
		if p.Pos.Line <= len(lines) {
			before := lines[p.Pos.Line-1]
			before = before[:min(max(p.Pos.Column-1, 0), len(before))]
			region.WithStartColumn(len(utf16.Encode([]rune(before))) + 1)
		}
		where.WithRegion(region)
	}
	return sarif.NewResult().WithRuleID(p.Code).WithRuleIndex(rule).WithLevel(level).
		WithMessage(sarif.NewTextMessage(message)).
		AddLocation(sarif.NewLocation().WithPhysicalLocation(where))
}

// problemIdentity identifies a problem by its code, file and document path, or by
// the text of its line if it has no path. The result is stable when the message is
// reworded or lines are added above.
func problemIdentity(p workflows.Problem, lines []string) string {
	at := p.Path
	if at == "" && p.Pos.Line > 0 && p.Pos.Line <= len(lines) {
		at = "\x00" + strings.TrimSpace(lines[p.Pos.Line-1])
	}
	return strings.Join([]string{p.Code, fileURI(p.Pos.File), at}, "\x00")
}

func fingerprint(parts ...string) string {
	sum := sha256.Sum256([]byte(strings.Join(parts, "\x00")))
	return hex.EncodeToString(sum[:16])
}

// fileURI converts a file name to a URI reference. Relative names stay relative.
func fileURI(name string) string {
	name = filepath.ToSlash(name)
	if filepath.IsAbs(name) {
		return (&url.URL{Scheme: "file", Path: name}).String()
	}
	return (&url.URL{Path: strings.TrimPrefix(name, "./")}).String()
}
