package integration_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine"
)

func TestConsoleJobs_Navigation(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	browser := newBrowser(t)
	d := newShellEnv(t, twoPersonDefinitions)
	marta := d.newBrowserUser(browser, d.credential(filepath.Join("data", engine.AdminFile)).HTTP, "marta")
	marta.doJob(t, "open every page with one click", func(t *testing.T, j *consoleJob) {
		for _, label := range []string{"Runs", "Environments", "Flags", "Audit", "Workflows", "Definitions", "DORA metrics", "Server", "Home"} {
			j.clicks = 0 // each page is a job of its own
			j.clickNav(label)
			j.waitFor(fmt.Sprintf("document.querySelector('.nav [aria-current]').textContent.includes(%q)", label))
			j.screenshot("nav-" + strings.ToLower(strings.Fields(label)[0]))
		}
	})
}
