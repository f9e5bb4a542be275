package api

import (
	"cmp"
	"context"
	"flag"
	"maps"
	"net/http/httptest"
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/integration/pages"
)

var update = flag.Bool("update", false, "write the generated parts of the documentation")

func readDocs(t *testing.T) string {
	t.Helper()
	p, err := os.ReadFile("../../docs/http.md")
	if err != nil {
		t.Fatal(err)
	}
	return string(p)
}

// splitShellWords splits a shell command into words. It handles quotes and the two
// variables that the docs use.
func splitShellWords(t *testing.T, line string) (out []string) {
	t.Helper()
	line = strings.NewReplacer("$PENSTOCK_TOKEN", "t-user", "$PENSTOCK_HTTP", "http://127.0.0.1:8420").Replace(line)
	var word strings.Builder
	quote, inside := rune(0), false
	for _, r := range line {
		switch {
		case quote == 0 && (r == '\'' || r == '"'):
			quote, inside = r, true
		case r == quote:
			quote = 0
		case quote == 0 && r == ' ':
			if inside {
				out = append(out, word.String())
			}
			word.Reset()
			inside = false
		default:
			word.WriteRune(r)
			inside = true
		}
	}
	if quote != 0 {
		t.Fatalf("a quote is not closed: %s", line)
	}
	if inside {
		out = append(out, word.String())
	}
	return out
}

// curlCommand is one curl command from the documentation.
type curlCommand struct {
	route, body string
	headers     []string
}

func parseCurlCommands(t *testing.T, doc string) (out []curlCommand) {
	t.Helper()
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(doc, -1) {
		for line := range strings.Lines(strings.ReplaceAll(block[1], "\\\n", "")) {
			if !strings.HasPrefix(line, "curl ") {
				continue
			}
			c, method, url := curlCommand{}, "GET", ""
			args := splitShellWords(t, strings.TrimSpace(line))[1:]
			for i := 0; i < len(args); i++ {
				switch args[i] {
				case "-N":
				case "-X", "-H", "--json", "--data-binary":
					i++
					switch value := args[i]; args[i-1] {
					case "-X":
						method = value
					case "-H":
						name, value, _ := strings.Cut(value, ": ")
						c.headers = append(c.headers, name, value)
					case "--json":
						c.headers = append(c.headers, "Content-Type", "application/json")
						fallthrough
					default:
						method, c.body = "POST", value
					}
				default:
					if strings.HasPrefix(args[i], "-") || url != "" {
						t.Fatalf("the test does not know %q of %s", args[i], line)
					}
					url = args[i]
				}
			}
			if c.body == "@apply.json" {
				c.body = `{"files":[{"name":"release.yaml","content":"kind: Workflow\n"}]}`
			}
			c.route = method + " " + strings.TrimPrefix(url, "http://127.0.0.1:8420")
			out = append(out, c)
		}
	}
	return out
}

func TestDocumentation_CurlCommandsWork(t *testing.T) {
	t.Parallel()
	list := parseCurlCommands(t, readDocs(t))
	if len(list) < 15 {
		t.Fatalf("only %d commands were found", len(list))
	}
	for _, c := range list {
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		f := &fakeService{respond: func(_ context.Context, verb string, _ []byte) events.Answer {
			return events.Answer{Status: events.StatusApplied, Result: []byte(`{}`)}
		}}
		method, path, _ := strings.Cut(c.route, " ")
		r := httptest.NewRequestWithContext(ctx, method, "http://127.0.0.1:8420"+path, strings.NewReader(c.body))
		for i := 0; i+1 < len(c.headers); i += 2 {
			r.Header.Set(c.headers[i], c.headers[i+1])
		}
		r.RemoteAddr = "127.0.0.1:5000"
		w := httptest.NewRecorder()
		if strings.HasPrefix(c.route, "GET /v1/events") {
			f.respond = func(_ context.Context, _ string, _ []byte) events.Answer {
				if f.callCount() > 1 {
					cancel() // cancel the request, because an event stream never ends
				}
				return events.Answer{Status: events.StatusApplied, Result: []byte(`{}`)}
			}
		}
		New(testOptions(f)).ServeHTTP(w, r)
		cancel()
		if w.Code >= 300 {
			t.Errorf("%s: %d %s", c.route, w.Code, w.Body)
		}
		if strings.HasPrefix(path, "/v1/") && f.callCount() == 0 {
			t.Errorf("%s: the service was not asked", c.route)
		}
	}
}

func TestHTTPPage_ListsRoutesAndFields(t *testing.T) {
	doc := fetchOpenAPI(t)
	schemas := doc["components"].(map[string]any)["schemas"].(map[string]any)
	var rows [][]string
	for path, item := range fetchOpenAPIPaths(t) {
		for method, operation := range item {
			operation := operation.(map[string]any)
			var takes []string
			parameters, _ := operation["parameters"].([]any)
			for _, p := range parameters {
				if p := p.(map[string]any); p["in"] == "query" {
					takes = append(takes, p["name"].(string))
				}
			}
			if body, ok := operation["requestBody"].(map[string]any); ok {
				sent, _ := body["content"].(map[string]any)["application/json"].(map[string]any)
				schema, _ := sent["schema"].(map[string]any)
				ref, _ := schema["$ref"].(string)
				of, _ := schemas[strings.TrimPrefix(ref, "#/components/schemas/")].(map[string]any)
				members, _ := of["properties"].(map[string]any)
				takes = append(takes, slices.Sorted(maps.Keys(members))...)
			}
			list := ""
			if len(takes) > 0 {
				list = "`" + strings.Join(takes, "`, `") + "`"
			}
			rows = append(rows, []string{"`" + strings.ToUpper(method) + " " + path + "`", operation["summary"].(string), list})
		}
	}
	slices.SortFunc(rows, func(a, b []string) int {
		of := func(row []string) string { // returns a sort key that orders rows by path, then by method
			method, path, _ := strings.Cut(strings.Trim(row[0], "`"), " ")
			return path + method
		}
		return cmp.Or(-cmp.Compare(strings.Count(a[0], "/v1/"), strings.Count(b[0], "/v1/")), cmp.Compare(of(a), of(b)))
	})
	pages.Holds(t, "docs/http.md", "requests", pages.Table([]string{"Request", "Description", "Parameters"}, rows...), *update)
}

func TestHTTPPage_ListsErrorCodes(t *testing.T) {
	var rows [][]string
	for code, p := range errorCodes {
		rows = append(rows, []string{strconv.Itoa(p.status), "`" + code + "`", p.description})
	}
	slices.SortFunc(rows, slices.Compare)
	pages.Holds(t, "docs/http.md", "problems", pages.Table([]string{"Status", "Code", "Meaning"}, rows...), *update)
}

// The engine's service must implement Service.
var _ Service = (*service.Service)(nil)
