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

// prepare makes the rules ready to be looked up, and gives them the levels
// with which the tool was called.
func (run *sarifRun) prepare() {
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

// component is the one that ref names; the driver when it names none.
func (run *sarifRun) component(ref sarifReference) *sarifComponent {
	to := ref.Component
	for i, c := range run.Tool.Extensions {
		if to.Index != nil && int(*to.Index) == i || to.Index == nil && (to.GUID != "" && to.GUID == c.GUID || to.Name != "" && to.Name == c.Name) {
			return &run.Tool.Extensions[i]
		}
	}
	return &run.Tool.Driver
}

// rule is the description that ref names: by its id, else by its index, which
// some tools leave at 0 everywhere. It is empty when there is none.
func (run *sarifRun) rule(ref sarifReference) *sarifRule {
	home := run.component(ref)
	if ref.ID == "" {
		if ref.Index != nil && *ref.Index >= 0 && int(*ref.Index) < len(home.Rules) {
			return &home.Rules[*ref.Index]
		}
		return &sarifRule{}
	}
	for id := ref.ID; id != ""; id = id[:max(strings.LastIndexByte(id, '/'), 0)] { // "CA1000/1" is a case of "CA1000"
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

// counts reports whether r is a problem that is there and not accepted. One
// suppression that is rejected or under review outweighs the others.
func (r *sarifResult) counts() bool {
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
	ref.ID = firstOf(r.RuleID, ref.ID)
	if r.Index != nil {
		ref.Index = r.Index
	}
	rule := run.rule(ref)
	text := r.Message.format(rule)
	f := finding{
		Tool:     a.name,
		Rule:     firstOf(line(firstOf(ref.ID, rule.ID)), "unnamed"),
		Severity: severityOfResult(r, rule, a),
		Title:    line(firstOf(rule.Short.Text, text, rule.Full.Text, rule.Name, rule.ID)),
		Place:    run.place(r, root),
		URL:      rule.HelpURI,
		sum:      r.sum,
	}
	if a.messageIsTitle {
		f.Title = line(firstOf(text, f.Title))
	}
	f.Package, f.Version, f.Fixed = packageOf(text, rule.Help.Text)
	for _, prints := range []any{r.Fingerprints, r.Partial} {
		m, _ := prints.(map[string]any) // some tools put other things there
		for k, v := range m {
			if text, ok := v.(string); ok && !slices.Contains(a.unstable, k) {
				f.own = append(f.own, k+"="+text)
			}
		}
	}
	slices.Sort(f.own)
	return f
}

// severityOfResult takes the most exact statement there is.
func severityOfResult(r *sarifResult, rule *sarifRule, a adapter) severity {
	if s := r.Properties.severity(); s != 0 {
		return s
	}
	if s := rule.Properties.severity(); s != 0 {
		return s
	}
	if a.unrated != 0 {
		return a.unrated
	}
	return severityOfLevel(firstOf(r.Level, rule.Default.Level, "warning"))
}

// severityOfLevel also reads levels that the specification does not have. One
// that says nothing is no low rating, so it counts as high.
func severityOfLevel(level string) severity {
	switch strings.ToLower(strings.TrimSpace(level)) {
	case "warning", "warn":
		return medium
	case "note", "none", "info":
		return low
	}
	return cmp.Or(severityOf(level), high)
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
		} else if s := severityOf(v); s != 0 {
			return s
		}
	}
	tags, _ := p.Tags.([]any)
	for _, tag := range tags {
		word, _ := tag.(string)
		if s := severityOf(word); s != 0 {
			return s
		}
	}
	return 0
}

// format is the text of m, with its arguments put in.
func (m sarifMessage) format(rule *sarifRule) string {
	text := m.Text
	if text == "" && rule != nil {
		text = rule.Messages[m.ID].Text
	}
	if len(m.Arguments) == 0 {
		return text
	}
	return placeholder.ReplaceAllStringFunc(text, func(p string) string { // in one pass: arguments may hold braces themselves
		if i, err := strconv.Atoi(p[1 : len(p)-1]); err == nil && i < len(m.Arguments) {
			return fmt.Sprint(m.Arguments[i])
		}
		return p
	})
}

var placeholder = regexp.MustCompile(`\{\d+\}`)

func (run *sarifRun) place(r *sarifResult, root string) place {
	if len(r.Locations) == 0 {
		return place{}
	}
	l := r.Locations[0]
	uri := l.Physical.Artifact.URI
	if i := l.Physical.Artifact.Index; uri == "" && i != nil && *i >= 0 && int(*i) < len(run.Artifacts) {
		uri = run.Artifacts[*i].Location.URI
	}
	if uri != "" {
		return place{Path: line(relative(uri, root)), Line: max(int(l.Physical.Region.StartLine), 0), Column: max(int(l.Physical.Region.StartColumn), 0)}
	}
	if len(l.Logical) > 0 {
		return place{Path: line(firstOf(l.Logical[0].Qualified, l.Logical[0].Name))}
	}
	return place{}
}

// driveLetter begins an absolute path of Windows.
var driveLetter = regexp.MustCompile(`^/?[A-Za-z]:[/\\]`)

// relative is the path of uri within root, or uri as it is.
func relative(uri, root string) string {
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

func firstOf(texts ...string) string {
	for _, t := range texts {
		if strings.TrimSpace(t) != "" {
			return t
		}
	}
	return ""
}
