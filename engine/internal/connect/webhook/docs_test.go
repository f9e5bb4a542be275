package webhook

import (
	"encoding/json"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func readDocsPage(t *testing.T, name string) string {
	t.Helper()
	text, err := os.ReadFile("../../../../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestThePageNamesEveryTypeAndField checks that the manual covers everything that
// triggers can read.
func TestThePageNamesEveryTypeAndField(t *testing.T) {
	text := readDocsPage(t, "git-providers-reference.md")
	for _, typ := range []string{BranchPushed, BranchCreated, BranchDeleted, TagCreated, TagDeleted, ReleaseCreated, CommentCreated, ChangeCreated, ChangeUpdated,
		ChangeReviewed, ChangeMerged, ChangeAbandoned, RunQueued, RunStarted, RunFinished} {
		name := regexp.MustCompile(`(.*)(\.[a-z]+)\.\d+\.\d+\.\d+$`).FindStringSubmatch(typ)
		if !strings.Contains(text, "`"+name[1]+name[2]+"`") && !regexp.MustCompile("`"+regexp.QuoteMeta(name[1])+`\.[a-z]+`+"`[^|]*`"+regexp.QuoteMeta(name[2])+"`").MatchString(text) {
			t.Errorf("docs/git-providers-reference.md does not name %s", typ)
		}
	}
	custom := reflect.TypeFor[Custom]()
	for i := range custom.NumField() {
		if name, _, _ := strings.Cut(custom.Field(i).Tag.Get("json"), ","); !strings.Contains(text, "`"+name+"`") {
			t.Errorf("docs/git-providers-reference.md does not name the field %s", name)
		}
	}
}

// recordedEvents returns the events of all recorded requests.
func recordedEvents(t *testing.T) (all []*events.Event) {
	t.Helper()
	for _, forge := range []string{connect.GitHub, connect.GitLab, connect.Gitea, connect.Bitbucket} {
		ar, err := txtar.ParseFile("testdata/" + forge + ".txtar")
		if err != nil {
			t.Fatal(err)
		}
		for _, f := range ar.Files {
			header, body := parseRecordedRequest(t, f.Data)
			d, err := Read(forge, header, body)
			if err != nil {
				t.Fatal(err)
			}
			list, err := d.Messages("code", now)
			if err != nil {
				t.Fatal(err)
			}
			all = append(all, list...)
		}
	}
	return all
}

// TestTheTriggersOfThePageStartRuns evaluates the manual's triggers against
// recorded events, as if those came from the example's repository.
func TestTheTriggersOfThePageStartRuns(t *testing.T) {
	all, tried := recordedEvents(t), 0
	text := readDocsPage(t, "git-providers.md") + readDocsPage(t, "git-providers-reference.md")
	for _, block := range regexp.MustCompile("(?s)```yaml\n(.*?)```").FindAllStringSubmatch(text, -1) {
		set, problems := parse.Files([]parse.File{{Name: "example.yaml", Content: []byte(strings.ReplaceAll(block[1], "acme/checkout", "acme/shop"))}})
		if parse.Failed(problems) {
			t.Fatal(parse.Text(problems))
		}
		for name, w := range set.Catalog().Workflows {
			for i, trig := range w.Spec.Triggers {
				tried++
				if !slices.ContainsFunc(all, func(e *events.Event) bool { return workflows.Match(trig.Event, e.Type) && triggerStartsRun(t, trig, e) }) {
					t.Errorf("trigger %d of %s matches no recorded event", i+1, name)
				}
			}
		}
	}
	if tried < 7 {
		t.Errorf("only %d triggers were found", tried)
	}
}

func triggerStartsRun(t *testing.T, trig *workflows.Trigger, e *events.Event) bool {
	t.Helper()
	scope := env.Scope(e, now.UnixMilli())
	ok, err := trig.When.Bool(t.Context(), scope)
	if err != nil || !ok {
		return false
	}
	v, err := trig.Inputs["commit"].Eval(t.Context(), scope)
	text, _ := json.Marshal(v)
	return err == nil && len(text) > 10
}
