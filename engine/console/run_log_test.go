package console

import (
	"context"
	"encoding/json"
	"fmt"
	"html"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// fakeLogService serves build output that consists of one 1 KB line per chunk. Line
// number errorLine contains an error.
type fakeLogService struct {
	fakeService
	chunks, errorLine int
}

func (p fakeLogService) Handle(ctx context.Context, who service.Principal, verb string, body []byte) events.Answer {
	if verb != events.VerbOutput {
		return p.fakeService.Handle(ctx, who, verb, body)
	}
	var req events.ReadOutput
	if err := json.Unmarshal(body, &req); err != nil {
		panic(err)
	}
	out := events.Output{Next: req.After}
	words := map[int]string{p.errorLine: "error: "}
	for i := int(req.After); i < p.chunks && len(out.Chunks) < req.Limit; i++ {
		out.Chunks = append(out.Chunks, events.OutputChunk{State: "build", Chunk: events.Chunk{Text: fmt.Sprintf("%d %s%s\n", i+1, words[i+1], strings.Repeat("x", 1000))}})
		out.Next++
	}
	out.Done = len(out.Chunks) == 0
	result, _ := json.Marshal(out) // cannot fail: the fields are simple values
	return events.Answer{Status: events.StatusApplied, Result: result}
}

func TestLog_OpensAtEndAndPaginates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, testLogPagination) // with a fake clock, logScanBudget cannot expire on a slow machine
}

func testLogPagination(t *testing.T) {
	const chunks, wrong = 2000, 1234
	f := fakeWithWaitingRun()
	h := New(Options{Service: fakeLogService{f, chunks, wrong}, Authenticate: func(string) (events.Principal, bool) { return events.Principal{Kind: "user", Name: "marta"}, true }})
	read := func(to string, line int) string {
		t.Helper()
		w := httpGet(h, "marta's", to)
		if size := w.Body.Len(); size > 4*logPageBytes {
			t.Fatalf("the page has %d bytes", size)
		}
		assertPageShows(t, w, fmt.Sprintf(`href="#build-L%d" aria-label="line %[1]d">%[1]d</a>%[1]d `, line))
		return w.Body.String()
	}
	// link returns the URL of the link with the given text.
	link := func(page, word string) string {
		t.Helper()
		before, _, ok := strings.Cut(page, `">`+word+"<")
		if !ok {
			t.Fatalf("there is no link %q", word)
		}
		return html.UnescapeString(before[strings.LastIndex(before, `"`)+1:])
	}
	end := read("/runs/r1?state=build", chunks)
	if strings.Contains(end, ">Later lines<") || strings.Contains(end, ">First error<") {
		t.Error("the end goes on, or there is an error in what has succeeded")
	}
	read(link(end, "Earlier lines"), chunks-len(regexp.MustCompile(`<li id="build-L`).FindAllString(end, -1)))
	page := read("/runs/r1?state=build&from=1", 1)
	for range 3 {
		numbers := regexp.MustCompile(`aria-label="line (\d+)"`).FindAllStringSubmatch(page, -1)
		last, _ := strconv.Atoi(numbers[len(numbers)-1][1])
		page = read(link(page, "Later lines"), last+1)
	}

	r := f[events.VerbGet].(events.RunView)
	r.Path[0].Outcome = "failed"
	to, anchor, _ := strings.Cut(link(read("/runs/r1?state=build", chunks), "First error"), "#")
	if anchor != fmt.Sprintf("build-L%d", wrong) {
		t.Errorf("the first error is at %s#%s", to, anchor)
	}
	assertPageShows(t, httpGet(h, "marta's", to), fmt.Sprintf(`<li id="build-L%d" class="err">`, wrong))
}

func TestLooksLikeError(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"Error: no such file", "--- FAIL: TestTotals (0.00s)", "main.go:7:2: error: x", "npm ERR! code 1", "error[E0308]: mismatched types",
		"panic: runtime error", "java.lang.NullPointerException: x", "Traceback (most recent call last):", "FAILED", "3 failed, 0 errors", "make: *** [all] Error 1"} {
		if !looksLikeError(line) {
			t.Errorf("%q tells of an error", line)
		}
	}
	for _, line := range []string{"ok  	shop/error	0.1s", "212 passed, 0 failed", "errors: 0", "failed: 0", "no errors", "compiling error_handler.go", "without failures"} {
		if looksLikeError(line) {
			t.Errorf("%q tells of no error", line)
		}
	}
}

func TestSanitizeLine(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"\x1b[31;1mred\x1b[0m and\tplain\r\n": "red and\tplain",
		"10 %\r50 %\r100 %\n":                 "100 %",
		"\x1b]0;title\x07bell\x07\x00":        "bell",
		"a\u202eb <b>":                        "ab <b>",
	} {
		if got := sanitizeLine(line); got != want {
			t.Errorf("%q reads %q, not %q", line, got, want)
		}
	}
}
