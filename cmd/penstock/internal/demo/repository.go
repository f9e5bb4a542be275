package demo

import (
	"context"
	"embed"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"strings"
)

// files are the definitions, and the service: files/shop/N is what commit N
// changes. Their names end in .txt so that the go command does not take them
// for packages of this module.
//
//go:embed files
var files embed.FS

// commit is a change of the service.
type commit struct {
	sha, subject string
	version      string // what the service calls itself
}

// subjects of the commits, oldest first.
var subjects = []string{
	"sell things",
	"ten cents less",
	"a discount from ten things on",
	"fix the discount, prices in the currency of the place",
	"EUR where no currency is configured, ask the warehouse for prices",
	"remember the prices of the warehouse",
	"a shorter price tag",
}

// copyFiles copies a folder of files, without the ending .txt.
func copyFiles(from, to string) {
	check(os.MkdirAll(to, 0o700))
	for _, e := range must(fs.ReadDir(files, from)) {
		text := must(files.ReadFile(path.Join(from, e.Name())))
		check(os.WriteFile(filepath.Join(to, strings.TrimSuffix(e.Name(), ".txt")), text, 0o600))
	}
}

// makeRepository makes the git repository of the service, all commits written
// by ana.
func makeRepository(ctx context.Context, dir string) (list []commit) {
	check(os.MkdirAll(dir, 0o700))
	git(ctx, dir, "init", "--quiet")
	for i, subject := range subjects {
		copyFiles(fmt.Sprintf("files/shop/%d", i+1), dir)
		git(ctx, dir, "add", "--all")
		git(ctx, dir, "commit", "--quiet", "--message", subject)
		list = append(list, commit{git(ctx, dir, "rev-parse", "HEAD"), subject, fmt.Sprintf("v%d", i+1)})
	}
	return list
}

// git runs git in dir as ana, without what this machine's user has configured.
func git(ctx context.Context, dir string, args ...string) string {
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Dir = dir
	cmd.Env = append(scrubbed(os.Environ()), "GIT_CONFIG_GLOBAL="+os.DevNull, "GIT_CONFIG_NOSYSTEM=1",
		"GIT_AUTHOR_NAME=Ana", "GIT_AUTHOR_EMAIL=ana@shop.example", "GIT_COMMITTER_NAME=Ana", "GIT_COMMITTER_EMAIL=ana@shop.example")
	out, err := cmd.CombinedOutput()
	if err != nil {
		check(fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(string(out))))
	}
	return strings.TrimSpace(string(out))
}
