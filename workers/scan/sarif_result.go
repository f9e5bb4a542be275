package scan

import (
	"cmp"
	"fmt"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// sarifComponent is a tool's driver, or an extension with rules of its own.
type sarifComponent struct {
	Name  string      `json:"name"`
	GUID  string      `json:"guid"`
	Rules []sarifRule `json:"rules"`
	byID  map[string]*sarifRule
}

type sarifRule struct {
	ID         string                  `json:"id"`
	Name       string                  `json:"name"`
	Short      sarifMessage            `json:"shortDescription"`
	Full       sarifMessage            `json:"fullDescription"`
	Help       sarifMessage            `json:"help"`
	HelpURI    string                  `json:"helpUri"`
	Default    sarifConfiguration      `json:"defaultConfiguration"`
	Messages   map[string]sarifMessage `json:"messageStrings"`
	Properties sarifProperties         `json:"properties"`
}

// sarifReference names a rule.
type sarifReference struct {
	ID        string       `json:"id"`
	Index     *wholeNumber `json:"index"`
	Component struct {
		Name  string       `json:"name"`
		GUID  string       `json:"guid"`
		Index *wholeNumber `json:"index"`
	} `json:"toolComponent"`
}

// indexRules indexes the rules by ID and applies the invocations' level overrides.
func (run *sarifRun) indexRules() {
	run.components = []*sarifComponent{&run.Tool.Driver}
	for i := range run.Tool.Extensions {
		run.components = append(run.components, &run.Tool.Extensions[i])
	}
	for _, c := range run.components {
		c.byID = map[string]*sarifRule{}
		for i := range c.Rules {
			if rule := &c.Rules[i]; rule.ID != "" && c.byID[rule.ID] == nil {
				c.byID[rule.ID] = rule
			}
		}
	}
	for _, in := range run.Invocations {
		for _, o := range in.Overrides {
			if o.Configuration.Level != "" {
				run.rule(o.Rule).Default.Level = o.Configuration.Level
			}
		}
	}
}

// component returns the component that ref names, or the driver if it names none.
func (run *sarifRun) component(ref sarifReference) *sarifComponent {
	to := ref.Component
	for i, c := range run.Tool.Extensions {
		if to.Index != nil && int(*to.Index) == i || to.Index == nil && (to.GUID != "" && to.GUID == c.GUID || to.Name != "" && to.Name == c.Name) {
			return &run.Tool.Extensions[i]
		}
	}
	return &run.Tool.Driver
}

// rule returns the rule that ref names. It prefers the ID to the index, which some
// tools always leave at 0. It returns an empty rule if there is no match.
func (run *sarifRun) rule(ref sarifReference) *sarifRule {
	home := run.component(ref)
	if ref.ID == "" {
		if ref.Index != nil && *ref.Index >= 0 && int(*ref.Index) < len(home.Rules) {
			return &home.Rules[*ref.Index]
		}
		return &sarifRule{}
	}
	for id := ref.ID; id != ""; id = id[:max(strings.LastIndexByte(id, '/'), 0)] { // "CA1000/1" falls back to "CA1000"
		if rule := home.byID[id]; rule != nil {
			return rule
		}
		for _, c := range run.components {
			if rule := c.byID[id]; rule != nil {
				return rule
			}
		}
	}
	return &sarifRule{}
}

// isActiveFinding reports whether r is a problem that is still present and not
// suppressed. A suppression that is rejected or under review overrides the others.
func (r *sarifResult) isActiveFinding() bool {
	switch r.Kind {
	case "pass", "notApplicable", "informational":
		return false
	}
	accepted := len(r.Suppressions) > 0
	for _, s := range r.Suppressions {
		accepted = accepted && (s.Status == "" || s.Status == "accepted")
	}
	return r.Baseline != "absent" && !accepted
}

func (run *sarifRun) finding(r *sarifResult, a adapter, root string) finding {
	ref := r.Rule
	ref.ID = firstNonBlank(r.RuleID, ref.ID)
	if r.Index != nil {
		ref.Index = r.Index
	}
	rule := run.rule(ref)
	text := r.Message.format(rule)
	f := finding{
		Tool:       a.name,
		Rule:       firstNonBlank(sanitizeLine(firstNonBlank(ref.ID, rule.ID)), "unnamed"),
		Severity:   severityOfResult(r, rule, a),
		Title:      sanitizeLine(firstNonBlank(rule.Short.Text, text, rule.Full.Text, rule.Name, rule.ID)),
		Location:   run.resultLocation(r, root),
		URL:        rule.HelpURI,
		resultHash: r.hash,
	}
	if a.messageIsTitle {
		f.Title = sanitizeLine(firstNonBlank(text, f.Title))
	}
	f.Package, f.Version, f.Fixed = packageOf(text, rule.Help.Text)
	for _, prints := range []any{r.Fingerprints, r.Partial} {
		m, _ := prints.(map[string]any) // some tools use other types here
		for k, v := range m {
			if text, ok := v.(string); ok && !slices.Contains(a.unstableFingerprints, k) {
				f.toolFingerprints = append(f.toolFingerprints, k+"="+text)
			}
		}
	}
	slices.Sort(f.toolFingerprints)
	return f
}

// severityOfResult returns the severity from the most specific source available.
func severityOfResult(r *sarifResult, rule *sarifRule, a adapter) severity {
	if s := r.Properties.severity(); s != 0 {
		return s
	}
	if s := rule.Properties.severity(); s != 0 {
		return s
	}
	if a.defaultSeverity != 0 {
		return a.defaultSeverity
	}
	return severityOfLevel(firstNonBlank(r.Level, rule.Default.Level, "warning"))
}

// severityOfLevel converts a SARIF level, including nonstandard ones. An unrecognized
// level is no evidence of low severity, so it is treated as high.
func severityOfLevel(level string) severity {
	switch strings.ToLower(strings.TrimSpace(level)) {
	case "warning", "warn":
		return medium
	case "note", "none", "info":
		return low
	}
	return cmp.Or(parseSeverity(level), high)
}

func (p sarifProperties) severity() severity {
	switch v := p.Severity.(type) {
	case float64:
		if s := severityOfScore(v); s != 0 {
			return s
		}
	case string:
		if n, err := strconv.ParseFloat(strings.TrimSpace(v), 64); err == nil {
			if s := severityOfScore(n); s != 0 {
				return s
			}
		} else if s := parseSeverity(v); s != 0 {
			return s
		}
	}
	tags, _ := p.Tags.([]any)
	for _, tag := range tags {
		word, _ := tag.(string)
		if s := parseSeverity(word); s != 0 {
			return s
		}
	}
	return 0
}

// format returns the text of m with its arguments substituted.
func (m sarifMessage) format(rule *sarifRule) string {
	text := m.Text
	if text == "" && rule != nil {
		text = rule.Messages[m.ID].Text
	}
	if len(m.Arguments) == 0 {
		return text
	}
	return placeholder.ReplaceAllStringFunc(text, func(p string) string { // single pass, because arguments may contain braces
		if i, err := strconv.Atoi(p[1 : len(p)-1]); err == nil && i < len(m.Arguments) {
			return fmt.Sprint(m.Arguments[i])
		}
		return p
	})
}

var placeholder = regexp.MustCompile(`\{\d+\}`)

func (run *sarifRun) resultLocation(r *sarifResult, root string) findingLocation {
	if len(r.Locations) == 0 {
		return findingLocation{}
	}
	l := r.Locations[0]
	uri := l.Physical.Artifact.URI
	if i := l.Physical.Artifact.Index; uri == "" && i != nil && *i >= 0 && int(*i) < len(run.Artifacts) {
		uri = run.Artifacts[*i].Location.URI
	}
	if uri != "" {
		return findingLocation{Path: sanitizeLine(relativePath(uri, root)), Line: max(int(l.Physical.Region.StartLine), 0), Column: max(int(l.Physical.Region.StartColumn), 0)}
	}
	if len(l.Logical) > 0 {
		return findingLocation{Path: sanitizeLine(firstNonBlank(l.Logical[0].Qualified, l.Logical[0].Name))}
	}
	return findingLocation{}
}

// driveLetter matches the start of an absolute Windows path.
var driveLetter = regexp.MustCompile(`^/?[A-Za-z]:[/\\]`)

// relativePath returns the path of uri relative to root. A location outside root stays absolute.
func relativePath(uri, root string) string {
	path := uri
	if u, err := url.Parse(uri); err == nil && (u.Scheme == "" || u.Scheme == "file") {
		path = u.Path
	}
	if driveLetter.MatchString(path) {
		path = strings.TrimPrefix(strings.ReplaceAll(path, `\`, "/"), "/")
	}
	if root == "" || !filepath.IsAbs(path) {
		return strings.TrimPrefix(path, "./")
	}
	if rel, err := filepath.Rel(root, path); err == nil && filepath.IsLocal(rel) {
		return filepath.ToSlash(rel)
	}
	return path
}

func firstNonBlank(texts ...string) string {
	for _, t := range texts {
		if strings.TrimSpace(t) != "" {
			return t
		}
	}
	return ""
}
