package forgeapi_test

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events/forgeapi"
)

func TestIsOwnCommit(t *testing.T) {
	title := "Deploy v2 to production " + forgeapi.TitleTag("ours")
	const commit = "Deploy v2 to production\n\nPenstock-Run: r1\nPenstock-Task: t1 1.2 ours\n"
	for message, want := range map[string]bool{
		commit:                                   true,
		strings.ReplaceAll(commit, "\n", "\r\n"): true,
		title + " (#5)":                          true,
		"Merge pull request #5 from acme/penstock/production/1a\n\n" + title:                         true,
		"Merge pull request '" + title + "' (#5) from penstock/production/1a into main":              true,
		"Merged in penstock/production/1a (pull request #5)\n\n" + title + "\n\n* Deploy v2 to prod": true,

		"Fix the cart": false,
		strings.ReplaceAll(commit, "ours", "theirs"):        false,
		"Deploy v2 " + forgeapi.TitleTag("theirs"):          false,
		`Revert "` + title + ` (#5)"`:                       false,
		"Release (#6)\n\n* Fix the cart\n\n* " + commit:     false,
		"Squashed commit:\n\n    Penstock-Task: t 1.2 ours": false,
	} {
		if got := forgeapi.IsOwnCommit(message, "ours"); got != want {
			t.Errorf("%q: got %t", message, got)
		}
	}
}

func FuzzIsOwnCommit(f *testing.F) {
	f.Add("Deploy\n\nPenstock-Task: t1 1.2 ours\n")
	f.Fuzz(func(t *testing.T, message string) {
		if forgeapi.IsOwnCommit(message, "ours") && !strings.Contains(message, "ours") && !strings.Contains(message, forgeapi.TitleTag("ours")) {
			t.Errorf("%q does not name the installation", message)
		}
	})
}
