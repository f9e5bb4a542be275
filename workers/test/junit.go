package test

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/htmlindex"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/penstock-cd/penstock/workers/internal/kind"
)

// maxReportSize limits one JUnit file, which may include all test output.
// maxReports limits the number of files.
const (
	maxReportSize = 64 << 20
	maxReports    = 10_000
)

// readReports reads all files below dir that match the pattern.
func readReports(dir, pattern string) (*report, error) {
	r := &report{}
	found, err := eachReport(dir, pattern, func(root *os.Root, name string) error {
		f, err := root.Open(name)
		if err != nil {
			return err
		}
		defer f.Close()
		b, err := io.ReadAll(io.LimitReader(f, maxReportSize+1))
		if err != nil {
			return err
		}
		if err := r.addJUnit(b); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		return nil
	})
	if err == nil && found == 0 {
		err = fmt.Errorf("the command did not write %s", pattern)
	}
	return r, err
}

// removeReports deletes existing files that match the pattern, so that a stale
// report is not read after the command runs.
func removeReports(dir, pattern string) error {
	_, err := eachReport(dir, pattern, func(root *os.Root, name string) error { return root.Remove(name) })
	if err != nil {
		return fmt.Errorf("cannot remove an old report: %w", err)
	}
	return nil
}

// eachReport calls do for every file under dir that matches the pattern. It
// does not follow symlinks and skips anything but regular files, because
// reading a named pipe would block forever.
func eachReport(dir, pattern string, do func(root *os.Root, name string) error) (found int, err error) {
	root, err := os.OpenRoot(dir)
	if err != nil {
		return 0, err
	}
	defer root.Close()
	want := strings.Split(path.Clean(filepath.ToSlash(pattern)), "/")
	if _, err := path.Match(path.Join(want...), ""); err != nil {
		return 0, kind.Fail(kind.BadInputs, "report %q is not a valid pattern: %v", pattern, err)
	}
	err = fs.WalkDir(root.FS(), ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if d.IsDir() && d.Name() == ".git" {
			return fs.SkipDir
		}
		if !d.Type().IsRegular() || name != path.Join(want...) && !matches(want, strings.Split(name, "/")) { // also match literally, as for "out [1].xml"
			return nil
		}
		if found++; found > maxReports {
			return fmt.Errorf("more than %d files match %s", maxReports, pattern)
		}
		return do(root, name)
	})
	return found, err
}

// matches reports whether the elements of a path match those of a pattern,
// in which ** stands for any number of them.
func matches(pattern, name []string) bool {
	if len(pattern) == 0 {
		return len(name) == 0
	}
	if pattern[0] == "**" {
		return matches(pattern[1:], name) || len(name) > 0 && matches(pattern, name[1:])
	}
	if len(name) == 0 {
		return false
	}
	ok, err := path.Match(pattern[0], name[0])
	return err == nil && ok && matches(pattern[1:], name[1:])
}

// addJUnit counts the test cases of a JUnit document: a testsuites or bare
// testsuite element, nested to any depth. The format is not standardized, so
// unknown elements are ignored.
func (r *report) addJUnit(document []byte) error {
	if len(document) > maxReportSize {
		return fmt.Errorf("the report is larger than %d MB", maxReportSize>>20)
	}
	document, err := toUTF8(document)
	if err != nil {
		return err
	}
	d := xml.NewDecoder(bytes.NewReader(stripInvalidChars(document)))
	d.Strict = false // undeclared entities and unquoted attributes are common
	j := junitReader{report: r}
	for {
		token, err := d.RawToken()
		if errors.Is(err, io.EOF) {
			return j.finish()
		}
		if err != nil {
			return fmt.Errorf("invalid XML: %w", err)
		}
		switch t := token.(type) {
		case xml.StartElement:
			err = j.start(t)
		case xml.EndElement:
			err = j.end(t)
		}
		if err != nil {
			return err
		}
	}
}

// junitReader holds the parser's state within a document.
type junitReader struct {
	report  *report
	open    []string   // enclosing elements
	suites  []string   // names of the enclosing suites
	cases   []testCase // enclosing test cases; at most one in all known reports
	sawRoot bool

	failures   []failure
	attempts   map[string][]int // by test case key: indexes of its failures that have no later pass
	hasResults bool             // the document has a test case, or a failure outside of one
	declared   int              // failures and errors according to suite attributes
}

type testCase struct {
	name            string
	key             string // identical for every attempt of a test
	failed, skipped bool
}

// failure is one failure in the document. Failures are kept in document order.
type failure struct {
	name   string
	passed bool // a later attempt passed
}

func (j *junitReader) parent() string {
	if len(j.open) == 0 {
		return ""
	}
	return j.open[len(j.open)-1]
}

func (j *junitReader) start(e xml.StartElement) error {
	const maxDepth = 1000
	name := e.Name.Local
	switch {
	case len(j.open) == 0 && (j.sawRoot || name != "testsuites" && name != "testsuite"):
		return fmt.Errorf("not a JUnit report: its root element is %s", name)
	case len(j.open) >= maxDepth:
		return errors.New("not a JUnit report: it is nested too deeply")
	case name == "testsuite" || name == "testsuites":
		for _, a := range []string{"failures", "errors"} {
			n, _ := strconv.Atoi(attribute(e, a)) // some tools leave the attribute empty
			j.declared = max(j.declared, n)
		}
		if name == "testsuite" {
			j.suites = append(j.suites, attribute(e, "name"))
		}
	case name == "testcase":
		j.startTestCase(e)
	case name == "failure" || name == "error":
		// flakyFailure and rerunFailure are separate elements and are ignored. The
		// first marks a test that eventually passed; the second accompanies a failure.
		j.recordFailure()
	case name == "skipped" && j.parent() == "testcase":
		j.cases[len(j.cases)-1].skipped = true
	}
	j.sawRoot = true
	j.open = append(j.open, name)
	return nil
}

func (j *junitReader) startTestCase(e xml.StartElement) {
	class := attribute(e, "classname")
	if class == "" && len(j.suites) > 0 {
		class = j.suites[len(j.suites)-1]
	}
	c := testCase{name: strings.TrimPrefix(class+"."+attribute(e, "name"), "."),
		key: strings.Join(append(slices.Clone(j.suites), attribute(e, "file"), attribute(e, "line"), class, attribute(e, "name")), "\x00")}
	for _, a := range []string{"status", "result"} {
		switch strings.ToLower(attribute(e, a)) {
		case "notrun", "skipped", "disabled", "ignored", "suppressed":
			c.skipped = true
		case "fail", "failed", "failure", "error", "errored":
			c.failed = true
		}
	}
	j.cases = append(j.cases, c)
}

// recordFailure attributes a failure or error element to its parent.
func (j *junitReader) recordFailure() {
	switch j.parent() {
	case "testcase":
		j.cases[len(j.cases)-1].failed = true
	case "testsuite", "testsuites":
		j.hasResults = true
		j.failures = append(j.failures, failure{name: strings.TrimPrefix(strings.Join(j.suites, ".")+" (failed outside its tests)", " ")})
	}
}

func (j *junitReader) end(e xml.EndElement) error {
	if j.parent() != e.Name.Local {
		return fmt.Errorf("invalid XML: element %s is closed by %s", j.parent(), e.Name.Local)
	}
	j.open = j.open[:len(j.open)-1]
	switch e.Name.Local {
	case "testsuite":
		j.suites = j.suites[:len(j.suites)-1]
	case "testcase":
		c := j.cases[len(j.cases)-1]
		j.cases = j.cases[:len(j.cases)-1]
		j.count(c)
	}
	return nil
}

func (j *junitReader) count(c testCase) {
	j.hasResults = true
	switch {
	case c.failed:
		if j.attempts == nil {
			j.attempts = map[string][]int{}
		}
		j.attempts[c.key] = append(j.attempts[c.key], len(j.failures))
		j.failures = append(j.failures, failure{name: c.name})
	case c.skipped:
		j.report.skipped++
	default:
		j.report.passed++
		for _, i := range j.attempts[c.key] {
			j.failures[i].passed = true
		}
		delete(j.attempts, c.key)
	}
}

func (j *junitReader) finish() error {
	if !j.sawRoot {
		return errors.New("the report is empty")
	}
	if len(j.open) > 0 {
		return fmt.Errorf("the report ends inside element %s", j.parent())
	}
	if j.declared > 0 && !j.hasResults {
		return fmt.Errorf("the report counts %d failures but contains no test cases", j.declared)
	}
	for _, f := range j.failures {
		if f.passed {
			j.report.flaky = append(j.report.flaky, f.name)
		} else {
			j.report.fail(f.name)
		}
	}
	return nil
}

func attribute(e xml.StartElement, name string) string {
	for _, a := range e.Attr {
		if a.Name.Local == name {
			return a.Value
		}
	}
	return ""
}

var characterReference = regexp.MustCompile(`&#(x[0-9a-fA-F]{1,6}|[0-9]{1,7});`)

// stripInvalidChars replaces control characters, literal or as character
// references. XML forbids them, but reports contain them because tests print
// them.
func stripInvalidChars(document []byte) []byte {
	document = characterReference.ReplaceAllFunc(document, func(ref []byte) []byte {
		digits, base := string(ref[2:len(ref)-1]), 10
		if digits[0] == 'x' {
			digits, base = digits[1:], 16
		}
		if n, err := strconv.ParseUint(digits, base, 32); err != nil || !isXMLChar(rune(n)) {
			return []byte("?")
		}
		return ref
	})
	return bytes.Map(func(r rune) rune {
		if !isXMLChar(r) {
			return ' '
		}
		return r
	}, document)
}

func isXMLChar(r rune) bool {
	return r == '\t' || r == '\n' || r == '\r' || r >= ' ' && r < 0xd800 || r >= 0xe000 && r < 0xfffe || r >= 0x10000 && r <= 0x10ffff
}

var declaration = regexp.MustCompile(`^\s*<\?xml\s[^>]*?(?:encoding\s*=\s*["']([^"']*)["'][^>]*)?\?>`)

// toUTF8 converts document to UTF-8 and removes its XML declaration. The
// encoding is detected from the first bytes, or else taken from the
// declaration.
func toUTF8(document []byte) ([]byte, error) {
	var order encoding.Encoding = encoding.Nop
	switch {
	case bytes.HasPrefix(document, []byte("<\x00")):
		order = unicode.UTF16(unicode.LittleEndian, unicode.IgnoreBOM)
	case bytes.HasPrefix(document, []byte("\x00<")):
		order = unicode.UTF16(unicode.BigEndian, unicode.IgnoreBOM)
	}
	text, _, err := transform.Bytes(unicode.BOMOverride(order.NewDecoder()), document)
	if err != nil {
		return nil, err
	}
	m := declaration.FindSubmatch(text)
	if m == nil {
		return text, nil
	}
	body, name := text[len(m[0]):], strings.ToLower(string(m[1]))
	// Ignore a declared UTF-16: .NET declares it for text that it saves as UTF-8.
	if name == "" || strings.HasPrefix(name, "utf-") || len(text) != len(document) {
		return body, nil
	}
	e, err := htmlindex.Get(name)
	if err != nil { // retry without separators, for names such as Python's latin-1 and Java's ISO8859_1
		e, err = htmlindex.Get(strings.NewReplacer("-", "", "_", "").Replace(name))
	}
	if err != nil {
		return nil, fmt.Errorf("encoding %s is not supported; write the report in UTF-8", m[1])
	}
	return e.NewDecoder().Bytes(body)
}
