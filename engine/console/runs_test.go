package console

import (
	"encoding/json"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestRunList_FiltersFromURL(t *testing.T) {
	t.Parallel()
	var asked events.ListRuns
	h := newTestConsole(fakeService{events.VerbList: func(body []byte) any {
		var q events.ListRuns
		if err := json.Unmarshal(body, &q); err != nil {
			return err
		}
		if q.Workflow != "" { // ignore the query that counts pending approvals
			asked = q
		}
		return events.RunList{Runs: []events.RunView{{ID: "r7", Title: "mail: fewer retries", Status: "done", Outcome: "superseded"}}, Next: "r7"}
	}, events.VerbDefinitions: events.Definitions{Definitions: []events.Definition{{Kind: "Workflow", Name: "mail"}}}})
	body := httpGet(h, "marta's", "/runs?workflow=mail&status=done&cursor=r9&by=ana&environment=production&text=it's&mine=").Body.String()
	if asked.Workflow != "mail" || asked.Status != "done" || asked.Cursor != "r9" ||
		asked.By != "ana" || asked.Environment != "production" || asked.Text != "it's" || asked.Mine {
		t.Errorf("asked for %+v", asked)
	}
	assertContainsAll(t, body, "mail: fewer retries", "Superseded", `penstock runs mail --status done --by ana --environment production --text &#39;it&#39;\&#39;&#39;s&#39;`,
		`&amp;cursor=r7&amp;environment=production&amp;status=done&amp;text=it%27s&amp;workflow=mail" rel="next"`, "<option selected>mail</option>", `value="ana"`)
	body = httpGet(h, "marta's", "/runs?workflow=mail&status=failed&cursor=r9").Body.String()
	assertContainsAll(t, body, `href="/runs?workflow=mail">All`, `href="/runs?mine=true&amp;workflow=mail"`, `href="/runs?by=marta&amp;status=failed&amp;workflow=mail"`)
}

func TestRuns_ShowFailedCleanup(t *testing.T) {
	t.Parallel()
	end := &events.EndReason{Cause: events.EndedInState, Message: "released", FailedFinally: []events.FailedTask{{Task: "finally.1", Outcome: events.Failed}}}
	f := fakeService{events.VerbList: events.RunList{Runs: []events.RunView{{ID: "r1", Title: "shop", Status: "done", Outcome: events.Succeeded, End: end}}}}
	assertPageShows(t, httpGet(newTestConsole(f), "marta's", "/runs"), "released", "cleanup task finally.1 failed")
}
