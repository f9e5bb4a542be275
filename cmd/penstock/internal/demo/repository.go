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

// embeddedFiles holds the demo's definitions and the source of its service.
// files/shop/N has the files that commit N changes. Their names end in .txt so
// that the go command does not treat them as packages of this module.
//
//go:embed files
var embeddedFiles embed.FS

// commit is a commit of the demo service.
type commit struct {
	sha, subject string
	version      string // the version that the service reports
}

// commitSubjects are the subjects of the demo's commits, oldest first.
var commitSubjects = []string{
	"add the shop",
	"lower the price by ten cents",
	"add a discount for ten or more items",
	"fix the discount and use the local currency",
	"default to EUR and fetch prices from the warehouse",
	"cache warehouse prices",
	"shorten the price tag",
}

// copyFiles copies an embedded directory to disk, removing the .txt suffixes.
func copyFiles(from, to string) {
	abortOnError(os.MkdirAll(to, 0o700))
	for _, e := range must(fs.ReadDir(embeddedFiles, from)) {
		text := must(embeddedFiles.ReadFile(path.Join(from, e.Name())))
		abortOnError(os.WriteFile(filepath.Join(to, strings.TrimSuffix(e.Name(), ".txt")), text, 0o600))
	}
}

// createRepository creates the service's Git repository, with all commits authored
// by ana.
func createRepository(ctx context.Context, dir string) (list []commit) {
	abortOnError(os.MkdirAll(dir, 0o700))
	runGit(ctx, dir, "init", "--quiet")
	for i, subject := range commitSubjects {
		copyFiles(fmt.Sprintf("files/shop/%d", i+1), dir)
		runGit(ctx, dir, "add", "--all")
		runGit(ctx, dir, "commit", "--quiet", "--message", subject)
		list = append(list, commit{runGit(ctx, dir, "rev-parse", "HEAD"), subject, fmt.Sprintf("v%d", i+1)})
	}
	return list
}

// runGit runs git in dir as ana, ignoring the user's Git configuration.
func runGit(ctx context.Context, dir string, args ...string) string {
	cmd := exec.CommandContext(ctx, "git", args...)
	cmd.Dir = dir
	cmd.Env = append(isolatedEnv(os.Environ()), "GIT_CONFIG_GLOBAL="+os.DevNull, "GIT_CONFIG_NOSYSTEM=1",
		"GIT_AUTHOR_NAME=Ana", "GIT_AUTHOR_EMAIL=ana@shop.example", "GIT_COMMITTER_NAME=Ana", "GIT_COMMITTER_EMAIL=ana@shop.example")
	out, err := cmd.CombinedOutput()
	if err != nil {
		abortOnError(fmt.Errorf("git %s: %w: %s", args[0], err, strings.TrimSpace(string(out))))
	}
	return strings.TrimSpace(string(out))
}
