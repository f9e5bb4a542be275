package main

import (
	"bytes"
	"cmp"
	"flag"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/integration/pages"
)

// forEachLeafCommand calls fn for every visible command that has no subcommands.
func forEachLeafCommand(c *cobra.Command, fn func(*cobra.Command)) {
	for _, sub := range c.Commands() {
		if len(sub.Commands()) == 0 && sub.Name() != "help" && !sub.Hidden {
			fn(sub)
		}
		forEachLeafCommand(sub, fn)
	}
}

var update = flag.Bool("update", false, "write the generated parts of the documentation")

func TestCLIPage_ListsCommandsAndFlags(t *testing.T) {
	root := newApp(nil, nil, nil).rootCommand()
	var text strings.Builder
	for _, g := range helpGroups {
		var rows [][]string
		for _, c := range root.Commands() {
			if c.GroupID == g.ID && !c.Hidden && c.Name() != "help" {
				rows = append(rows, commandRows(c, "penstock ")...)
			}
		}
		text.WriteString("### " + strings.TrimSuffix(g.Title, ":") + "\n\n" + pages.Table([]string{"command", "description", "flags"}, rows...) + "\n")
	}
	pages.Holds(t, "docs/cli.md", "commands", text.String(), *update)
}

// isParentCommand reports whether c only groups subcommands.
func isParentCommand(c *cobra.Command) bool {
	return c.RunE == nil || reflect.ValueOf(c.RunE).Pointer() == reflect.ValueOf(requireSubcommand).Pointer()
}

// commandRows returns a table row for c and for each of its subcommands.
func commandRows(c *cobra.Command, before string) (rows [][]string) {
	holds := isParentCommand(c)
	switch {
	case c.CommandPath() == "penstock completion":
		return [][]string{{"`penstock completion SHELL`", "Print a completion script for bash, zsh, fish or powershell; it also completes runs and workflows", ""}}
	case !holds:
		var flags []string
		c.LocalNonPersistentFlags().VisitAll(func(f *pflag.Flag) {
			if f.Hidden || f.Name == "help" {
				return
			}
			value, _ := pflag.UnquoteUsage(f)
			flag := strings.TrimSpace("--" + f.Name + " " + value)
			if f.Shorthand != "" {
				flag = "-" + f.Shorthand + ", " + flag
			}
			flags = append(flags, "`"+flag+"`")
		})
		rows = append(rows, []string{"`" + before + c.Use + "`", c.Short, strings.Join(flags, " ")})
	}
	kinds := ""
	for _, sub := range c.Commands() {
		if c.Name() == "auth" && sub.Name() != "session" && len(sub.Commands()) > 0 { // all credential kinds have the same subcommands, so list them only for workers
			if kinds += "|" + sub.Name(); sub.Name() != bus.KindWorker {
				continue
			}
		}
		if !sub.Hidden && sub.Name() != "help" {
			rows = append(rows, commandRows(sub, before+c.Name()+" ")...)
		}
	}
	for i := range rows {
		if kinds != "" {
			rows[i][0] = strings.Replace(rows[i][0], " auth "+bus.KindWorker+" ", " auth "+kinds[1:]+" ", 1)
			rows[i][1] = strings.Replace(rows[i][1], "List worker credentials", "List the credentials of one kind", 1)
		}
	}
	return rows
}

// These patterns find penstock command lines in documentation, in shell code blocks
// and in inline code.
var (
	shellBlock         = regexp.MustCompile("(?ms)^```(?:sh|bash|console|shell)?(?: [^\n]*)?\n(.*?)^```$")
	fencedBlock        = regexp.MustCompile("(?ms)^```.*?^```$")
	inlineCommand      = regexp.MustCompile("`((?:go run \\./cmd/)?penstock [^`]+)`")
	penstockInvocation = regexp.MustCompile(`(?:^|[|;&(])\s*(?:\w+=\S*\s+)*(?:go run )?(?:\S*/)?penstock((?:\s+[^|;&()\n]+)?)`)
	quotedText         = regexp.MustCompile(`'[^']*'|"[^"]*"`)
)

func extractCommandLines(text string) (lines []string) {
	var blocks []string
	for _, m := range shellBlock.FindAllStringSubmatch(text, -1) {
		blocks = append(blocks, strings.ReplaceAll(m[1], "\\\n", " "))
	}
	for _, m := range inlineCommand.FindAllStringSubmatch(fencedBlock.ReplaceAllString(text, ""), -1) {
		if m[1] != "penstock task group" { // the prefix of a signed task, not a command
			blocks = append(blocks, strings.NewReplacer("\n", " ", `\|`, ",").Replace(m[1]))
		}
	}
	for _, block := range blocks {
		for line := range strings.Lines(block) {
			line, _, _ = strings.Cut(quotedText.ReplaceAllString(line, "TEXT"), " #")
			for _, m := range penstockInvocation.FindAllStringSubmatch(line, -1) {
				lines = append(lines, m[1])
			}
		}
	}
	return lines
}

// checkCommandLine returns why a command line is invalid, or "" if its command and
// flags exist.
func checkCommandLine(root *cobra.Command, line string) string {
	cmd := root
	value := false // whether the next word is the value of a flag
	for word := range strings.FieldsSeq(line) {
		if value {
			value = false
			continue
		}
		switch {
		case word == "--":
			return ""
		case strings.HasPrefix(word, "-") && word != "-":
			name, _, given := strings.Cut(strings.TrimLeft(word, "-"), "=")
			cmd.InheritedFlags() // merges the parents' flags into cmd
			long := cmd.Flag(name)
			if len(name) == 1 {
				long = cmp.Or(cmd.Flags().ShorthandLookup(name), cmd.InheritedFlags().ShorthandLookup(name))
			}
			if long == nil && name != "help" && name != "h" {
				return cmd.CommandPath() + " has no flag " + word
			}
			value = long != nil && long.NoOptDefVal == "" && !given
		case len(cmd.Commands()) > 0 && strings.Contains(word, ","): // a table cell that lists several subcommands
			for name := range strings.SplitSeq(word, ",") {
				if why := checkCommandLine(cmd, name); why != "" {
					return why
				}
			}
			return ""
		case len(cmd.Commands()) > 0:
			sub, _, err := cmd.Find([]string{word})
			if err == nil && sub != cmd {
				cmd = sub
			} else if (isParentCommand(cmd) || !cmd.HasParent()) && strings.ToUpper(word) != word {
				return cmd.CommandPath() + " has no command " + word
			}
		}
	}
	return ""
}

// manualIndex is the page that must link to every other page of the manual.
const manualIndex = "../../docs/README.md"

// manualPages returns the paths of all pages in docs/ and its subdirectories.
func manualPages(t *testing.T) (paths []string) {
	t.Helper()
	err := filepath.WalkDir("../../docs", func(path string, _ fs.DirEntry, err error) error {
		if filepath.Ext(path) == ".md" {
			paths = append(paths, path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return paths
}

func TestDocumentation_CommandLinesExist(t *testing.T) {
	root := newApp(nil, nil, nil).rootCommand()
	root.InitDefaultCompletionCmd()
	for _, name := range append(manualPages(t), "../../README.md") {
		page, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		lines := extractCommandLines(string(page))
		for _, line := range lines {
			if why := checkCommandLine(root, line); why != "" {
				t.Errorf("%s: penstock%s: %s", name, line, why)
			}
		}
		if len(lines) == 0 && strings.Contains(string(page), "`penstock ") {
			t.Errorf("%s: no command line was found", name)
		}
	}
}

var (
	pageLink       = regexp.MustCompile(`\]\(([^)#\s]*)(?:#([^)\s]+))?\)`)
	heading        = regexp.MustCompile(`(?m)^#+ (.*)$`)
	nonAnchorChars = regexp.MustCompile(`[^\pL\pN _-]`) // characters that a heading's anchor omits
)

func TestDocumentation_LinksResolve(t *testing.T) {
	names := append(manualPages(t), "../../README.md", "../../CHANGELOG.md", "../../SECURITY.md")
	texts, anchors := map[string]string{}, map[string]bool{}
	for _, name := range names {
		p, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		texts[name] = fencedBlock.ReplaceAllString(string(p), "")
		for _, m := range heading.FindAllStringSubmatch(texts[name], -1) {
			anchors[name+"#"+strings.ReplaceAll(strings.ToLower(nonAnchorChars.ReplaceAllString(m[1], "")), " ", "-")] = true
		}
	}
	for name, text := range texts {
		for _, m := range pageLink.FindAllStringSubmatch(text, -1) {
			if strings.Contains(m[1], "://") {
				continue
			}
			to := name
			if m[1] != "" {
				to = filepath.Join(filepath.Dir(name), m[1])
			}
			if _, err := os.Stat(to); err != nil || m[2] != "" && !anchors[to+"#"+m[2]] {
				t.Errorf("%s: broken link %s", name, m[0])
			}
		}
		if page, ok := strings.CutPrefix(name, "../../docs/"); ok && name != manualIndex && !strings.Contains(texts[manualIndex], "]("+page+")") {
			t.Errorf("docs/README.md does not link to %s", page)
		}
	}
}

func TestCheckCommandLine_FindsErrors(t *testing.T) {
	root := newApp(nil, nil, nil).rootCommand()
	for text, want := range map[string]string{
		"```sh\npenstock frobnicate\n```":                                  "penstock has no command frobnicate",
		"see `penstock auth user ad marta`":                                "penstock auth user has no command ad",
		"```sh nats\nx=1 ./penstock run release --inptu a=b # c\n```":      "penstock run has no flag --inptu",
		"```\ncat f | penstock events publish - && penstock run -z w\n```": "penstock run has no flag -z",
		"`penstock worker exec --kind NAME -- COMMAND --any-flag`":         "",
		"`penstock auth worker add\\|list\\|revoke`":                       "",
		"`penstock auth worker add\\|lost`":                                "penstock auth worker has no command lost",
	} {
		var got []string
		for _, line := range extractCommandLines(text) {
			if why := checkCommandLine(root, line); why != "" {
				got = append(got, why)
			}
		}
		if strings.Join(got, "; ") != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

func TestEveryCommandHasSummaryAndExample(t *testing.T) {
	forEachLeafCommand(newApp(nil, nil, nil).rootCommand(), func(c *cobra.Command) {
		if c.Parent().Name() == "completion" { // generated by cobra
			return
		}
		if c.Short == "" || strings.HasSuffix(c.Short, ".") {
			t.Errorf("%s: short text %q", c.CommandPath(), c.Short)
		}
		if !strings.Contains(c.Example, c.CommandPath()) {
			t.Errorf("%s: the example does not show it: %q", c.CommandPath(), c.Example)
		}
	})
}

func TestColor_RequiresTerminalAndHonorsNoColor(t *testing.T) {
	t.Setenv("TERM", "xterm")
	for _, value := range []string{"1", "yes", "0"} {
		if t.Setenv("NO_COLOR", value); envAllowsColor() {
			t.Errorf("NO_COLOR=%s: colour is wanted", value)
		}
	}
	if t.Setenv("NO_COLOR", ""); !envAllowsColor() {
		t.Error("NO_COLOR is empty, and colour is not wanted")
	}
	if got := colorize(&bytes.Buffer{}, "failed", "failed"); got != "failed" {
		t.Errorf("a pipe gets %q", got)
	}
}
