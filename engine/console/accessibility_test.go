package console

import (
	"fmt"
	"math"
	"net/http"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"golang.org/x/net/html"

	"github.com/penstock-cd/penstock/events"
)

// accessibilityProblems returns the problems that would keep screen reader or
// keyboard users from using a page. assertPageShows runs it on every page.
func accessibilityProblems(page string) (found []string) {
	root, err := html.Parse(strings.NewReader(page))
	if err != nil {
		return []string{err.Error()}
	}
	report := func(format string, args ...any) { found = append(found, fmt.Sprintf(format, args...)) }
	ids := map[string]*html.Node{}
	count := map[string]int{}
	for n := range root.Descendants() {
		count[n.Data]++
		if id := attrValue(n, "id"); id != "" {
			if ids[id] != nil {
				report("two elements have the id %s", id)
			}
			ids[id] = n
		}
	}
	for _, one := range []string{"main", "h1"} {
		if count[one] != 1 {
			report("the page has %d %s", count[one], one)
		}
	}
	level := 0
	for n := range root.Descendants() {
		if n.Type != html.ElementNode || hasAttr(n, "hidden") {
			continue
		}
		for _, to := range []string{"for", "aria-labelledby", "aria-describedby", "aria-controls", "href"} {
			for id := range strings.FieldsSeq(attrValue(n, to)) {
				if at, local := strings.CutPrefix(id, "#"); (local || to != "href") && ids[at] == nil {
					report("%s points to %s, which is not there", spokenText(n), id)
				}
			}
		}
		switch n.Data {
		case "html":
			if attrValue(n, "lang") == "" {
				report("the page has no language")
			}
		case "title", "a", "button", "summary", "select", "textarea", "input", "nav", "dialog", "option":
			if attrValue(n, "type") != "hidden" && n.Namespace == "" && accessibleName(n, root, ids) == "" {
				report("%s %v has no name", n.Data, n.Attr)
			}
		case "svg":
			if attrValue(n, "aria-hidden") != "true" && accessibleName(n, root, ids) == "" {
				report("a picture has no text: %v", n.Attr)
			}
		case "th":
			if spokenText(n) == "" {
				report("a header cell of %s is empty", spokenText(n.Parent))
			}
		case "tr":
			if !slices.ContainsFunc(slices.Collect(n.ChildNodes()), func(c *html.Node) bool { return c.Data == "th" }) {
				report("a row has no header cell: %s", spokenText(n))
			}
		case "h1", "h2", "h3", "h4":
			now := int(n.Data[1] - '0')
			if now > level+1 {
				report("%s %q comes after h%d", n.Data, spokenText(n), level)
			}
			level = now
		}
		if i, err := strconv.Atoi(attrValue(n, "tabindex")); err == nil && i > 0 {
			report("%s is out of turn", spokenText(n))
		}
	}
	if count["header"] > 0 && !strings.Contains(page, `id="told" role="status"`) {
		report("changes are not told")
	}
	return found
}

func attrValue(n *html.Node, key string) string {
	for _, a := range n.Attr {
		if a.Key == key {
			return a.Val
		}
	}
	return ""
}

func hasAttr(n *html.Node, key string) bool {
	return slices.ContainsFunc(n.Attr, func(a html.Attribute) bool { return a.Key == key })
}

// spokenText returns what a screen reader reads for an element.
func spokenText(n *html.Node) string {
	if n.Type == html.TextNode {
		return strings.TrimSpace(n.Data)
	}
	if attrValue(n, "aria-hidden") == "true" || hasAttr(n, "hidden") {
		return ""
	}
	parts := []string{attrValue(n, "aria-label")}
	for c := range n.ChildNodes() {
		parts = append(parts, spokenText(c))
	}
	return strings.TrimSpace(strings.Join(parts, " "))
}

// accessibleName returns the name that a screen reader announces for an element.
// Placeholders do not count.
func accessibleName(n, root *html.Node, ids map[string]*html.Node) string {
	if by := ids[attrValue(n, "aria-labelledby")]; by != nil {
		return spokenText(by)
	}
	if n.Data == "nav" || n.Data == "dialog" {
		return attrValue(n, "aria-label")
	}
	name := spokenText(n)
	if slices.Contains([]string{"input", "select", "textarea"}, n.Data) {
		name = attrValue(n, "aria-label")
		for l := range root.Descendants() {
			if l.Data == "label" && (attrValue(l, "for") != "" && attrValue(l, "for") == attrValue(n, "id") || slices.Contains(slices.Collect(n.Ancestors()), l)) {
				name += spokenText(l)
			}
		}
	}
	return name
}

var (
	cssRulePattern    = regexp.MustCompile(`([^{}]+)\{([^{}]*)\}`)
	cssTokenPattern   = regexp.MustCompile(`(--[\w-]+):\s*([^;]+)`)
	cssStatusPattern  = regexp.MustCompile(`^\s*\.st\.(\w+), `)
	cssCommentPattern = regexp.MustCompile(`(?s)/\*.*?\*/`)
)

// resolveColor returns the RGB values of a CSS color in light and dark mode. ok is
// false for values that are not concrete colors, such as inherit.
func resolveColor(tokens map[string]string, value string) (both [2][3]float64, ok bool) {
	value = strings.TrimSpace(value)
	if name, isVar := strings.CutPrefix(value, "var("); isVar {
		return resolveColor(tokens, tokens[strings.TrimSuffix(name, ")")])
	}
	pair := []string{value, value}
	if inner, isPair := strings.CutPrefix(value, "light-dark("); isPair {
		pair = strings.Split(strings.TrimSuffix(inner, ")"), ",")
	}
	for i, hex := range pair {
		hex = strings.TrimPrefix(strings.TrimSpace(hex), "#")
		if len(hex) == 3 {
			hex = string([]byte{hex[0], hex[0], hex[1], hex[1], hex[2], hex[2]})
		}
		n, err := strconv.ParseUint(hex, 16, 32)
		if err != nil || len(hex) != 6 {
			return both, false
		}
		both[i] = [3]float64{float64(n >> 16), float64(n >> 8 & 255), float64(n & 255)}
	}
	return both, true
}

// contrastRatio returns the WCAG 2 ratio between two colors, from 1 to 21.
func contrastRatio(a, b [3]float64) float64 {
	light := func(c [3]float64) (sum float64) {
		for i, part := range []float64{0.2126, 0.7152, 0.0722} {
			v := c[i] / 255
			if v <= 0.04045 {
				v /= 12.92
			} else {
				v = math.Pow((v+0.055)/1.055, 2.4)
			}
			sum += part * v
		}
		return sum
	}
	x, y := light(a), light(b)
	return (max(x, y) + 0.05) / (min(x, y) + 0.05)
}

func TestStylesheet_ContrastInLightAndDark(t *testing.T) {
	t.Parallel()
	file, err := staticFiles.ReadFile("static/console.css")
	if err != nil {
		t.Fatal(err)
	}
	sheet := cssCommentPattern.ReplaceAllString(string(file), "")
	tokens := map[string]string{}
	for _, m := range cssTokenPattern.FindAllStringSubmatch(sheet, -1) {
		if _, ok := tokens[m[1]]; !ok {
			tokens[m[1]] = m[2]
		}
	}
	checked := 0
	check := func(where, front, back string, least float64) {
		f, ok := resolveColor(tokens, front)
		b, also := resolveColor(tokens, back)
		if !ok || !also {
			return
		}
		checked++
		for i, scheme := range []string{"light", "dark"} {
			if c := contrastRatio(f[i], b[i]); c < least {
				t.Errorf("%s: %s on %s has a contrast of %.2f in %s, and needs %.1f", where, front, back, c, scheme, least)
			}
		}
	}
	surfaces := []string{"var(--page)", "var(--card)", "var(--well)"}
	washes := []string{"var(--water-wash)", "var(--people-wash)", "var(--good-wash)", "var(--bad-wash)", "var(--still-wash)"}
	for _, text := range []string{"var(--ink)", "var(--soft)"} {
		for _, back := range slices.Concat(surfaces, washes) {
			check("text", text, back, 4.5)
		}
	}
	for _, state := range []string{"water", "people", "good", "bad", "still"} {
		for _, back := range append(surfaces, "var(--"+state+"-wash)") {
			check("state", "var(--"+state+")", back, 4.5)
		}
	}
	for _, back := range surfaces {
		check("the border of a control", "var(--edge)", back, 3)
		check("the focus", "var(--water)", back, 3)
	}
	states := map[string]map[string]string{}
	for _, rule := range cssRulePattern.FindAllStringSubmatch(sheet, -1) {
		if m := cssStatusPattern.FindStringSubmatch(rule[1]); m != nil {
			own := map[string]string{}
			for _, token := range cssTokenPattern.FindAllStringSubmatch(rule[2], -1) {
				own[token[1]] = strings.TrimSpace(token[2])
			}
			states[m[1]] = own
		}
	}
	for _, rule := range cssRulePattern.FindAllStringSubmatch(sheet, -1) {
		own := map[string]string{}
		for part := range strings.SplitSeq(rule[2], ";") {
			key, value, _ := strings.Cut(part, ":")
			own[strings.TrimSpace(key)] = value
		}
		where, least := strings.TrimSpace(rule[1]), 4.5
		if strings.HasSuffix(where, " .node") { // icons need less contrast than text
			least = 3
		}
		for _, state := range []string{"people", "work", "good", "bad", "still"} { // each status class overrides some color variables
			for name, value := range states[state] {
				tokens[name] = value
			}
			check(where+" of "+state, own["color"], own["background"], least)
		}
	}
	if checked < 50 {
		t.Errorf("only %d pairs of colours were found", checked)
	}
}

func TestPages_AreAccessible(t *testing.T) {
	t.Parallel()
	now := time.Now()
	runs := []events.RunView{{ID: "r1", Title: "new prices", Workflow: "flow", Status: "waiting", Doing: events.DoingPeople, You: true, StartedAt: now, Since: &now, Until: &now, Step: 1, Steps: 3, Seats: []events.SeatView{{}}},
		{ID: "r2", Title: "old prices", Workflow: "flow", Status: "running", StartedAt: now, Since: &now}, {ID: "r3", Workflow: "flow", Title: "no prices", Status: "done", Outcome: events.Failed, StartedAt: now, EndedAt: &now}}
	rich := newTestConsole(fakeWithShopEnvironment(fakeService{events.VerbList: events.RunList{Runs: runs}, events.VerbOutput: events.Output{Done: true},
		events.VerbWorkflows:        events.Workflows{Workflows: []events.WorkflowView{{Name: "flow", Start: true, Inputs: []events.InputView{{Name: "commit", Type: "string"}, {Name: "fast", Type: "bool"}, {Name: "to", Type: "string", Enum: []any{"a", "b"}}}}}},
		events.VerbAuditDefinitions: events.DefinitionLog{Changes: []events.DefinitionChange{{By: "ana", Definitions: []events.ChangedDefinition{{Kind: "Roles", Name: "acme"}}}}}}))
	for _, h := range []http.Handler{rich, newTestConsole(fakeService{events.VerbWorkflows: events.Answer{Status: events.StatusError, Code: events.CodeNotFound, Reason: "there is no workflow"}})} {
		for _, path := range []string{"/", "/runs", "/runs?status=done", "/jump", "/jump?q=prices", "/runs/new", "/runs/new?workflow=flow", "/workflows", "/workflows/flow", "/environments/shop/output", "/audit/definitions", "/measures", "/nowhere"} {
			for _, b := range accessibilityProblems(httpGet(h, "marta's", path).Body.String()) {
				t.Errorf("%s: %s", path, b)
			}
		}
		for _, b := range accessibilityProblems(httpGet(h, "", "/signin").Body.String()) {
			t.Errorf("signing in: %s", b)
		}
	}
}
