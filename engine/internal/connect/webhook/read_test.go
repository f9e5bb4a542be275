package webhook

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/textproto"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
)

// parseRecordedRequest parses headers, an empty line and the body.
func parseRecordedRequest(t *testing.T, recorded []byte) (http.Header, []byte) {
	t.Helper()
	r := bufio.NewReader(bytes.NewReader(recorded))
	header, err := textproto.NewReader(r).ReadMIMEHeader()
	if err != nil {
		t.Fatal(err)
	}
	body, err := io.ReadAll(r)
	if err != nil {
		t.Fatal(err)
	}
	return http.Header(header), body
}

var now = time.Date(2026, 11, 23, 17, 0, 0, 0, time.UTC)

// formatEvent formats an event and the fields that would be fetched from the
// provider.
func formatEvent(t *testing.T, e *events.Event, open missing) string {
	t.Helper()
	if err := e.Validate(); err != nil {
		t.Errorf("%s: %v", e.ID, err)
	}
	var data struct {
		Subject, CustomData json.RawMessage
	}
	if err := json.Unmarshal(e.Data, &data); err != nil {
		t.Fatal(err)
	}
	text := fmt.Sprintf("%s %s of %s at %s\n  %s\n  %s\n", e.Type, e.ID, e.Source, e.Time.Format(time.RFC3339), data.Subject, data.CustomData)
	if open != (missing{}) {
		text += fmt.Sprintf("  asks for %+v\n", open)
	}
	return text
}

func TestRead_NormalizesProviderRequests(t *testing.T) {
	var got strings.Builder
	for _, forge := range []string{connect.GitHub, connect.GitLab, connect.Gitea, connect.Bitbucket} {
		ar, err := txtar.ParseFile("testdata/" + forge + ".txtar")
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range ar.Files {
			fmt.Fprintf(&got, "## %s: %s\n", forge, f.Name)
			header, body := parseRecordedRequest(t, f.Data)
			d, err := Read(forge, header, body)
			if err != nil {
				t.Errorf("%s: %s: %v", forge, f.Name, err)
				continue
			}
			again, _ := Read(forge, header, body)
			list, err := d.Messages("code", now)
			if err != nil || again.ID != d.ID {
				t.Errorf("%s: %s: %v; the ids are %s and %s", forge, f.Name, err, d.ID, again.ID)
			}
			for i, e := range list {
				got.WriteString(formatEvent(t, e, d.Events[i].missing))
			}
		}
	}
	const golden = "testdata/events.golden"
	if os.Getenv("UPDATE") != "" {
		if err := os.WriteFile(golden, []byte(got.String()), 0o666); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(golden)
	if err != nil {
		t.Fatal(err)
	}
	if got.String() != string(want) {
		t.Errorf("other events than in %s; look at the difference after UPDATE=1 go test", golden)
	}
}

func TestRead_GiteaReplayIsSameEvent(t *testing.T) {
	body := []byte(`{"ref":"refs/tags/v1","before":"0","after":"1","repository":{"full_name":"a/b","updated_at":"2026-11-23T15:14:30Z"}}`)
	read := func(delivery string, body []byte) string {
		d, err := Read(connect.Gitea, http.Header{"X-Gitea-Event": {"push"}, "X-Gitea-Delivery": {delivery}}, body)
		if err != nil || len(d.Events) != 1 {
			t.Fatal(d, err)
		}
		return d.ID
	}
	if read("1", body) != read("2", body) || read("1", body) == read("1", bytes.Replace(body, []byte("30Z"), []byte("31Z"), 1)) {
		t.Error("the body does not decide which event it is")
	}
}

func TestRead_InvalidRequest(t *testing.T) {
	for forge, header := range map[string]http.Header{connect.GitHub: {"X-Gitea-Event": {"push"}}, connect.GitLab: {"X-Gitlab-Event": {"Push Hook"}},
		connect.Bitbucket: {"X-Event-Key": {"repo:push"}}, connect.Gitea: {"X-Gitea-Event": {"push"}, "Content-Type": {"application/x-www-form-urlencoded"}}} {
		if d, err := Read(forge, header, []byte(`{"ref":`)); err == nil {
			t.Errorf("%s: %+v", forge, d)
		}
	}
	d, err := Read(connect.GitHub, http.Header{"X-Github-Event": {"push"}, "Content-Type": {"application/x-www-form-urlencoded"}}, []byte(`payload=%7B%22ref%22%3A%22refs%2Fheads%2Fmain%22%2C%22before%22%3A%22a%22%2C%22after%22%3A%22b%22%7D`))
	if err != nil || len(d.Events) != 1 || d.Events[0].Branch != "main" {
		t.Errorf("a form: %+v, %v", d, err)
	}
}

func TestLargeContentIsTruncatedAndPathsAreNeverPartial(t *testing.T) {
	e := Event{Type: CommentCreated, Subject: "7", Custom: Custom{Repository: "a/b", Text: strings.Repeat("ö", maxText), Title: strings.Repeat("t", 9999) + "\nmore"}}
	for i := range 20_000 {
		e.Paths = append(e.Paths, fmt.Sprintf("service-%d/file.go", i))
	}
	d := Delivery{ID: "1", Events: []Event{e}}
	list, err := d.Messages("code", now)
	if err != nil {
		t.Fatal(err)
	}
	if text, err := json.Marshal(list[0]); err != nil || len(text) > events.MaxEventSize || bytes.Contains(text, []byte(`"paths"`)) {
		t.Errorf("it has %d bytes, %v", len(text), err)
	}
}

func TestReadStandard_CloudEventsAndPlainJSON(t *testing.T) {
	header := http.Header{"Webhook-Id": {"m1"}, "Webhook-Timestamp": {"1795446000"}}
	for body, want := range map[string]string{
		`{"type":"invoice.paid","n":1}`: "billing.invoice.paid m1 billing",
		`{"type":7}`:                    "billing m1 billing",
		`{"specversion":"1.0","id":"4","source":"/shop","type":"com.acme.sold","data":{"n":1}}`: "com.acme.sold 4 billing/shop",
		`{"specversion":"1.0","id":"4","source":"billing/eu","type":"com.acme.sold"}`:           "com.acme.sold 4 billing/eu",
	} {
		e, err := ReadStandard("billing", header, []byte(body))
		if err != nil {
			t.Errorf("%s: %v", body, err)
		} else if got := e.Type + " " + e.ID + " " + e.Source; got != want || e.Validate() != nil {
			t.Errorf("%s became %s, want %s", body, got, want)
		}
	}
	for _, wrong := range []string{"", "[]", `"x"`, `{"specversion":"1.0"}`, `{"type":"` + strings.Repeat("x", 300) + `"}`, `{"x":"` + strings.Repeat("x", events.MaxEventSize) + `"}`} {
		if e, err := ReadStandard("billing", header, []byte(wrong)); err == nil {
			t.Errorf("%.50s became %+v", wrong, e)
		}
	}
	if _, err := ReadStandard("billing", nil, []byte("{}")); err == nil {
		t.Error("a message without an id was taken")
	}
}

func TestRead_AllProvidersCoverCoreEvents(t *testing.T) {
	golden, err := os.ReadFile("testdata/events.golden")
	if err != nil {
		t.Fatal(err)
	}
	for _, forge := range []string{connect.GitHub, connect.GitLab, connect.Bitbucket} {
		sections := slices.DeleteFunc(strings.Split(string(golden), "## "), func(s string) bool { return !strings.HasPrefix(s, forge) })
		for _, typ := range []string{BranchPushed, TagCreated, ChangeMerged, CommentCreated, RunFinished} {
			if !slices.ContainsFunc(sections, func(s string) bool { return strings.Contains(s, typ) }) {
				t.Errorf("no request of %s in testdata becomes %s", forge, typ)
			}
		}
	}
}
