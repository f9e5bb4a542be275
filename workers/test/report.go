package test

import (
	"strings"

	"github.com/penstock-cd/penstock/events/render"
)

// maxNames limits the test names in a result, which is stored forever.
const maxNames = 100

// report counts tests by their result.
type report struct {
	passed, failed, skipped int
	failures                []string
	flaky                   []string // tests that failed at first and passed on a rerun
}

func (r *report) fail(name string) {
	r.failed++
	if len(r.failures) < maxNames {
		const maxLength = 300
		r.failures = append(r.failures, strings.ToValidUTF8(render.TruncateBytes(name, maxLength), ""))
	}
}

// names returns the failed tests. It is never nil, so that it encodes as a JSON
// list.
func (r *report) names() []string {
	return append([]string{}, r.failures...)
}
