package git

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/workers/deploy/internal/driver"
)

// expectedText returns the text that the live URL's response has when the environment
// runs the value at location p.
func (x *change) expectedText(p place, value, commit string) (string, error) {
	variables := x.variables(p, value)
	variables["PENSTOCK_COMMIT"] = commit
	template := "$PENSTOCK_DIGEST"
	if p.Value != "" {
		template = "$PENSTOCK_VALUE"
	}
	if template = cmp.Or(p.Live.Contains, template); commit == "" && strings.Contains(template, "PENSTOCK_COMMIT") {
		return driver.Expand(template, variables) // empty by design if no commit was needed
	}
	return p.expand("live.contains", template, variables)
}

var (
	// continuesBefore and continuesAfter match the text around a string that is only part
	// of a word or version. A "v" before it and build metadata after it do not count.
	continuesBefore = regexp.MustCompile(`(?:[[:alnum:]]v|[0-9A-Za-uw-z]|\d\.)$`)
	continuesAfter  = regexp.MustCompile(`^[._-]?[[:alnum:]]`)
	fullHashPattern = regexp.MustCompile(`^(?:[0-9a-f]{40}|[0-9a-f]{64})\b`)
	shortHashSuffix = regexp.MustCompile(`[0-9a-f]{7,}$`)
)

func isAlphanumeric(c byte) bool {
	return '0' <= c && c <= '9' || 'a' <= c && c <= 'z' || 'A' <= c && c <= 'Z'
}

// countWhole returns how often want occurs in text other than as part of a longer word
// or version. If want ends with an abbreviated hash, it also matches the full hash.
func countWhole(text, want string) (count int) {
	hash := shortHashSuffix.FindString(want)
	for from := 0; want != ""; {
		i := strings.Index(text[from:], want)
		if i < 0 {
			break
		}
		start, end := from+i, from+i+len(want)
		from = start + 1
		if isAlphanumeric(want[0]) && continuesBefore.MatchString(text[max(start-2, 0):start]) {
			continue
		}
		if !isAlphanumeric(want[len(want)-1]) || !continuesAfter.MatchString(text[end:]) || hash != "" && fullHashPattern.MatchString(text[end-len(hash):]) {
			count++
		}
	}
	return count
}

// liveBaseline describes a response that had both the old and the new version before
// the commit, such as one that lists available updates. Its zero value means that there
// was no such response.
type liveBaseline struct {
	old                string
	oldCount, newCount int
}

// check returns an error unless the body of the response from address shows that want
// is live.
func (b liveBaseline) check(body, want, address string) error {
	if u, err := url.Parse(address); err == nil {
		address = u.Host // the rest may hold credentials
	}
	switch count := countWhole(body, want); {
	case count == 0 && want != "":
		return fmt.Errorf("the response from %s does not contain %s", address, want)
	case b.newCount > 0 && count <= b.newCount && countWhole(body, b.old) >= b.oldCount:
		return fmt.Errorf("the response from %s contained %s before the commit, and still contains %s", address, want, b.old)
	}
	return nil
}

// baselineTimeout limits the request to a live URL before the commit.
const baselineTimeout = 10 * time.Second

// recordBaselines requests the live URLs before a deployment's commit, so that a
// response that already matches does not confirm the deployment. It returns an error
// if a live check is invalid. A rollback records nothing, because the environment may
// never have left the version that it restores.
func (x *change) recordBaselines(ctx context.Context, to setter) error {
	places := slices.DeleteFunc(slices.Clone(x.locations), func(p place) bool { return p.Live == nil || p.Live.URL == "" })
	if len(places) == 0 || x.request.Undo != "" || x.request.Redeploy != "" {
		return nil
	}
	var m commitRecord
	if files, err := x.editFiles(ctx, &m, to); err != nil || files == nil {
		return nil // the commit reports the error, unless the attempt has already made it
	}
	x.baselines = map[string]liveBaseline{}
	for _, p := range places {
		was, now := m.Was[p.name], m.Now[p.name]
		if was == now {
			continue
		}
		want, err := x.expectedText(p, now, "")
		if err != nil {
			return err
		}
		soon, cancel := context.WithTimeout(ctx, baselineTimeout)
		body, _ := x.fetchLiveURL(soon, p.Live.URL) // an environment that is down has no baseline
		cancel()
		b := liveBaseline{old: was, newCount: countWhole(body, want)}
		if i := strings.Index(was, "sha256:"); i >= 0 {
			b.old = was[i:]
		}
		if b.oldCount = countWhole(body, b.old); b.newCount > 0 {
			x.to.Note(fmt.Sprintf("the live URL already reports %s before the commit; check that live.contains identifies the running version", want))
		}
		if b.newCount > 0 && b.oldCount > 0 && b.old != want {
			x.baselines[p.name] = b
		}
	}
	return nil
}
