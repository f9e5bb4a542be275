package scan

import (
	"bytes"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"unicode/utf8"

	"golang.org/x/text/encoding/unicode"
)

// allowSecret marks a secret as intentional when it is on the same or the previous line.
const allowSecret = "penstock:allow-secret"

// secretPatterns are formats that rarely match anything but a secret. The slower
// regular expression runs only on lines that contain one of the substrings in signs.
var secretPatterns = []struct {
	rule, what string
	signs      []string
	form       *regexp.Regexp
}{
	{"private-key", "a private key", []string{"PRIVATE KEY"}, regexp.MustCompile(`-----BEGIN (?:[A-Z0-9]+ )*PRIVATE KEY(?: BLOCK)?-----`)},
	{"aws-access-key", "an AWS access key ID", []string{"AKIA", "ASIA"}, regexp.MustCompile(`\b(?:AKIA|ASIA)[A-Z2-7]{16}\b`)},
	{"github-token", "a GitHub token", []string{"ghp_", "gho_", "ghu_", "ghs_", "ghr_", "github_pat_"},
		regexp.MustCompile(`\b(?:gh[pousr]_[A-Za-z0-9]{36,255}|github_pat_[A-Za-z0-9]{22}_[A-Za-z0-9]{59})\b`)},
	{"slack-token", "a Slack token", []string{"xox", "xapp-"}, regexp.MustCompile(`\bxox[abeoprs]-(?:\d+-)?[A-Za-z0-9-]{20,}\b|\bxapp-\d-[A-Z0-9]+-\d+-[a-f0-9]{32,}\b`)},
	{"slack-webhook", "a Slack webhook", []string{"hooks.slack.com/"}, regexp.MustCompile(`hooks\.slack\.com/(?:services|workflows)/T[A-Z0-9]{8,}/[A-Z0-9]{8,}/[A-Za-z0-9]{20,}`)},
}

// keyBody matches a line of a PEM block, to distinguish a key from text about keys.
var keyBody = regexp.MustCompile(`[A-Za-z0-9+/]{40,}`)

// maxSourceFileSize is the size, in bytes, of the largest file searched for secrets.
const maxSourceFileSize = 64 << 20

// findSecrets searches the text files of a checkout. It does not follow symbolic
// links. Files that are too large to search are reported as a finding.
func findSecrets(root string) ([]finding, error) {
	var found []finding
	var skipped []string
	err := filepath.WalkDir(root, func(path string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case d.IsDir() && d.Name() == ".git":
			return fs.SkipDir
		case !d.Type().IsRegular():
			return nil
		}
		rel, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		if info, err := d.Info(); err != nil {
			return err
		} else if info.Size() > maxSourceFileSize {
			skipped = append(skipped, filepath.ToSlash(rel))
			return nil
		}
		p, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		found = append(found, secretsInFile(p, filepath.ToSlash(rel))...)
		return nil
	})
	if len(skipped) > 0 {
		found = append(found, finding{Tool: builtin, Rule: "unsearched-files", Severity: low, Location: findingLocation{Path: sanitizeLine(skipped[0])},
			Title: sanitizeLine(fmt.Sprintf("%d files larger than %d MiB were not scanned for secrets: %s", len(skipped), maxSourceFileSize>>20, strings.Join(skipped, ", ")))})
	}
	return found, err
}

// secretsInFile returns the secrets in content, which was read from the named file.
func secretsInFile(content []byte, name string) []finding {
	var found []finding
	allowed := false // the previous line has allowSecret
	rest := decodeText(content)
	for n := 1; len(rest) > 0; n++ {
		var l []byte
		l, rest, _ = bytes.Cut(rest, []byte("\n"))
		allows := bytes.Contains(l, []byte(allowSecret))
		if !allows && !allowed {
			found = append(found, secretsInLine(l, rest, findingLocation{Path: sanitizeLine(name), Line: n})...)
		}
		allowed = allows
	}
	return found
}

// secretsInLine returns the distinct secrets in l. rest is the remainder of the file.
func secretsInLine(l, rest []byte, at findingLocation) (found []finding) {
	for _, p := range secretPatterns {
		if !slices.ContainsFunc(p.signs, func(sign string) bool { return bytes.Contains(l, []byte(sign)) }) {
			continue
		}
		seen := map[string]bool{}
		for _, m := range p.form.FindAllIndex(l, -1) {
			value := string(l[m[0]:m[1]])
			if seen[value] || !looksLikeRealSecret(p.rule, value, l[m[1]:], rest) {
				continue
			}
			seen[value] = true
			at.Column = utf8.RuneCount(l[:m[0]]) + 1
			found = append(found, finding{Tool: builtin, Rule: p.rule, Severity: high, Location: at,
				Title: fmt.Sprintf("source contains %s: %s", p.what, maskSecret(p.rule, value))})
		}
	}
	return found
}

// decodeText returns content as UTF-8, or nil if it is binary. Windows PowerShell, SQL
// Server Management Studio and other tools write UTF-16.
func decodeText(content []byte) []byte {
	head := content[:min(len(content), 8<<10)]
	zeros := [2]int{} // zero bytes at even and odd offsets
	for i, b := range head {
		if b == 0 {
			zeros[i%2]++
		}
	}
	order := unicode.LittleEndian
	switch many := len(head) / 4; {
	case bytes.HasPrefix(head, []byte("\xff\xfe")), zeros[0] == 0 && zeros[1] > many:
	case bytes.HasPrefix(head, []byte("\xfe\xff")), zeros[1] == 0 && zeros[0] > many:
		order = unicode.BigEndian
	case zeros == [2]int{}:
		return content
	default:
		return nil
	}
	text, err := unicode.UTF16(order, unicode.UseBOM).NewDecoder().Bytes(content)
	if err != nil {
		return nil
	}
	return text
}

// looksLikeRealSecret filters out examples and text that only mentions secrets.
func looksLikeRealSecret(rule, value string, rest, following []byte) bool {
	if rule != "private-key" {
		return !strings.Contains(strings.ToUpper(value), "EXAMPLE")
	}
	if keyBody.Match(rest) { // a key on one line, with escaped newlines
		return true
	}
	for range 6 {
		var l []byte
		if l, following, _ = bytes.Cut(following, []byte("\n")); keyBody.Match(l) {
			return true
		}
	}
	return false
}

// maskSecret returns just enough of the start of a secret to locate it.
func maskSecret(rule, value string) string {
	if rule == "private-key" {
		return strings.Trim(value, "-")
	}
	if rule == "slack-webhook" {
		return "hooks.slack.com/…"
	}
	return value[:4] + "…"
}
