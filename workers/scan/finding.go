package scan

import (
	"cmp"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workers/proc"
)

// severity ranks findings. Its names match the task's output keys.
type severity int

const (
	low severity = iota + 1
	medium
	high
	critical
)

var severityNames = map[severity]string{low: "low", medium: "medium", high: "high", critical: "critical"}

func (s severity) String() string { return severityNames[s] }

// parseSeverity parses the severity names that tools and databases use. It returns 0
// for an unknown name.
func parseSeverity(word string) severity {
	switch strings.ToLower(strings.TrimSpace(word)) {
	case "critical":
		return critical
	case "high", "important":
		return high
	case "medium", "moderate":
		return medium
	case "low", "negligible", "minor":
		return low
	}
	return 0
}

// severityOfScore returns the severity for a CVSS score. It returns 0 for a score of
// 0, which tools also use for "unknown".
func severityOfScore(score float64) severity {
	switch {
	case score >= 9:
		return critical
	case score >= 7:
		return high
	case score >= 4:
		return medium
	case score > 0:
		return low
	}
	return 0
}

// finding is one issue reported by a tool.
type finding struct {
	Tool     string // name of the adapter
	Rule     string // rule or advisory ID, such as "CVE-2024-1" or "private-key"
	Severity severity
	Title    string // one-line summary
	Location findingLocation
	Package  string // affected module or package; Version is its version and Fixed, if known, the fixed one
	Version  string
	Fixed    string
	URL      string // link to more information
	// Fingerprint identifies a finding across scans, even if its line has moved.
	Fingerprint      string
	toolFingerprints []string // the tool's own fingerprints
	resultHash       uint64   // hash of the tool's raw result
}

// findingLocation identifies the file and position, or the symbol, that a finding
// refers to.
type findingLocation struct {
	Path         string // slash-separated path in the scan target, artifactLocation, or a symbol such as "pkg.Type.Func"
	Line, Column int    // 1-based; 0 if unknown
}

// String returns "path:line".
func (p findingLocation) String() string {
	if p.Line == 0 {
		return p.Path
	}
	return p.Path + ":" + strconv.Itoa(p.Line)
}

// normalizeFindings sorts fs by severity and then by content, and assigns
// fingerprints. Only exact duplicates are removed.
func normalizeFindings(fs []finding) []finding {
	slices.SortStableFunc(fs, compareFindings)
	fs = slices.CompactFunc(fs, func(a, b finding) bool { return compareFindings(a, b) == 0 })
	seen := map[string]int{}
	for i := range fs {
		f := &fs[i]
		key := strings.Join(append([]string{f.Tool, f.Rule, f.Location.Path, f.Package, f.Version}, f.toolFingerprints...), "\x00")
		seen[key]++
		sum := sha256.Sum256(fmt.Appendf(nil, "%s\x00%d", key, seen[key]))
		f.Fingerprint = fmt.Sprintf("%x", sum[:12])
	}
	return fs
}

func compareFindings(a, b finding) int {
	return cmp.Or(cmp.Compare(b.Severity, a.Severity), cmp.Compare(a.Tool, b.Tool), cmp.Compare(a.Rule, b.Rule),
		cmp.Compare(a.Package, b.Package), cmp.Compare(a.Version, b.Version), cmp.Compare(a.Location.Path, b.Location.Path), cmp.Compare(a.Location.Line, b.Location.Line),
		cmp.Compare(a.Title, b.Title), cmp.Compare(a.Fixed, b.Fixed), slices.Compare(a.toolFingerprints, b.toolFingerprints), cmp.Compare(a.Location.Column, b.Location.Column), cmp.Compare(a.resultHash, b.resultHash))
}

// The outputs list the most severe findings, at most maxListed of them in at most
// maxListedSize bytes of JSON, because a result is limited to 48 KiB. The report has
// all findings.
const (
	maxListed     = 200
	maxListedSize = 46 << 10
)

// buildOutputs returns the counts and the list of findings for the task result.
func buildOutputs(fs []finding) (map[string]any, error) {
	counts := map[severity]int{}
	for _, f := range fs {
		counts[f.Severity]++
	}
	list, size := []any{}, 0
	for _, f := range fs[:min(len(fs), maxListed)] {
		entry := map[string]any{"tool": f.Tool, "rule": f.Rule, "severity": f.Severity.String(), "title": f.Title,
			"location": f.Location.String(), "package": f.Package, "version": f.Version, "fixed": f.Fixed, "fingerprint": f.Fingerprint}
		text, err := json.Marshal(entry)
		if err != nil {
			return nil, err
		}
		if size += len(text) + 1; size > maxListedSize {
			break
		}
		list = append(list, entry)
	}
	return map[string]any{"critical": counts[critical], "high": counts[high], "medium": counts[medium], "low": counts[low],
		"total": len(fs), "findings": list}, nil
}

// sanitizeLine collapses text to one line, removes control characters, and truncates it.
func sanitizeLine(text string) string {
	text = strings.Join(strings.Fields(strings.Map(func(r rune) rune {
		if r < ' ' && r != '\n' && r != '\t' || r >= 0x7f && r < 0xa0 {
			return -1
		}
		return r
	}, proc.Plain(strings.ToValidUTF8(text, "\ufffd")))), " ")
	return render.Truncate(text, 300)
}
