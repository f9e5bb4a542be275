package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// pageCommandPattern matches a command at the start of a line or in backticks.
var pageCommandPattern = regexp.MustCompile("(?m)(?:^[ $]*|`)(?:go run ./cmd/penstock|penstock) ([a-z][^`\n#|]*)")

var commandWord, flagWord = regexp.MustCompile(`^[a-z][a-z-]*$`), regexp.MustCompile(`^--[a-z][a-z-]*`)

// notCommands are phrases that look like commands but are not.
var notCommands = []string{"task group"} // the prefix of a signed task

// TestPagesShowCommandsThatExist runs --help for every command in the documentation
// and checks that the help lists each flag used.
func TestPagesShowCommandsThatExist(t *testing.T) {
	pages := []string{"README.md"}
	for _, path := range manualPages(t) {
		pages = append(pages, strings.TrimPrefix(path, "../../"))
	}
	pages = append(pages, "docker-compose.yml", "deployments/nats.conf", "deployments/prometheus-rules.yml", "deployments/compose/workflows/change.yaml")
	commands := 0
	for _, page := range pages {
		p, err := os.ReadFile(filepath.Join("..", "..", filepath.FromSlash(page)))
		if err != nil {
			t.Error(err)
			continue
		}
		text := strings.ReplaceAll(strings.ReplaceAll(string(p), `\|`, "|"), "\n# ", "\n")
		for _, m := range pageCommandPattern.FindAllStringSubmatch(text, -1) {
			if slices.ContainsFunc(notCommands, func(n string) bool { return strings.HasPrefix(m[1], n) }) {
				continue
			}
			commands++
			if problem := findUnknownWord(t, m[1]); problem != "" {
				t.Errorf("%s shows `penstock %s`: %s", page, strings.TrimSpace(m[1]), problem)
			}
		}
	}
	if commands < 10 {
		t.Errorf("only %d commands were found in %d pages", commands, len(pages))
	}
}

// commandHelp returns the path and help text of the command that words resolve to.
func commandHelp(t *testing.T, words []string) (path, text string) {
	t.Helper()
	got := runCLI(t, append(slices.Clone(words), "--help")...)
	if got.code != exitOK {
		t.Errorf("penstock %s --help exits with %d\n%s", strings.Join(words, " "), got.code, got.stderr)
	}
	_, usage, _ := strings.Cut(got.out, "Usage:\n")
	line, _, _ := strings.Cut(strings.TrimSpace(usage), "\n")
	var found []string
	for _, w := range strings.Fields(line) {
		if !commandWord.MatchString(w) {
			break
		}
		found = append(found, w)
	}
	return strings.Join(found, " "), got.out
}

// findUnknownWord describes the first unknown command or flag in line, or returns
// "".
func findUnknownWord(t *testing.T, line string) string {
	line, _, _ = strings.Cut(line, "&&")
	var words, flags []string
	for i, w := range strings.Fields(line) {
		if w == "--" || w == "|" || w == ">" {
			break
		}
		w, _, _ = strings.Cut(w, "|") // check only the first of alternatives such as add|list|revoke
		if flag := flagWord.FindString(w); flag != "" {
			flags = append(flags, flag)
		} else if commandWord.MatchString(w) && len(words) == i {
			words = append(words, w)
		}
	}
	path, text := commandHelp(t, words)
	depth := strings.Count(path, " ")                                          // number of words after "penstock"
	takes := regexp.MustCompile(`(?m)^  ` + path + ` [A-Z]`).MatchString(text) // whether the command accepts positional arguments
	if depth == 0 || depth < len(words) && strings.Contains(text, "Available Commands") && !takes {
		return "there is no such command"
	}
	for _, f := range flags {
		if !strings.Contains(text, f) {
			return "it has no flag " + f
		}
	}
	return ""
}
