package webhook

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/connect"
)

func TestMissed_RedeliversOldestFirst(t *testing.T) {
	for _, tc := range []struct {
		kind, list, resend, entry string
		perCheck                  int
	}{
		{connect.GitHub, "repos/acme/shop/hooks/6/deliveries", "attempts", `{"id":%d,"guid":"g%d","delivered_at":"2026-11-23T16:00:00Z","status_code":502}`, 40},
		{connect.GitLab, "projects/acme%2Fshop/hooks/6/events", "resend", `{"id":%d,"request_headers":{"Idempotency-Key":"g%d"},"response_status":"502"}`, 4},
	} {
		s, a := newFakeSite(tc.kind, "", map[string]string{})
		var entries, want []string
		for id := 1; id <= 40; id++ {
			entries = slices.Insert(entries, 0, fmt.Sprintf(tc.entry, id, id))
			want = append(want, fmt.Sprintf("POST %s/%d/%s", tc.list, id, tc.resend))
			a.responses[want[id-1]] = ""
		}
		if tc.kind == connect.GitHub { // the oldest event has failed again, with a newer ID
			entries = slices.Insert(entries, 0, fmt.Sprintf(tc.entry, 41, 1))
			want[0] = "POST " + tc.list + "/41/attempts"
			a.responses[want[0]] = ""
		}
		a.responses["GET "+tc.list] = "[" + strings.Join(entries, ",") + "]"
		sent, _, err := s.NewMissed("acme/shop", Hook{ID: "6"}).Look(t.Context(), now)
		if err != nil || sent != tc.perCheck || !slices.Equal(a.requests[1:], want[:tc.perCheck]) {
			t.Errorf("%s: sent %d (%v): %q", tc.kind, sent, err, a.requests)
		}
	}
}

func TestEventTime_IsTheSendersTime(t *testing.T) {
	sent := time.Unix(1795446000, 0) // 15:00 UTC
	const merged = `{"action":"closed","pull_request":{"merged":true,"merged_at":"2026-11-23T15:00:00Z","updated_at":"2026-11-23T16:00:00Z"}}`
	for _, tc := range []struct {
		kind, event, body string
		want              time.Time
	}{
		{connect.GitHub, "push", `{"ref":"refs/heads/main","before":"a","after":"b","repository":{"pushed_at":1795446000}}`, sent},
		{connect.GitHub, "push", `{"ref":"refs/tags/v1","before":"0","after":"b","repository":{"pushed_at":1795446000}}`, sent},
		{connect.GitHub, "pull_request", merged, sent},
		{connect.Gitea, "pull_request", merged, sent},
		{connect.GitLab, "Merge Request Hook", `{"object_attributes":{"action":"merge","merged_at":"2026-11-23 15:00:00 UTC","updated_at":"2026-11-23 16:00:00 UTC"}}`, sent},
		{connect.GitLab, "Merge Request Hook", `{"object_attributes":{"action":"merge","updated_at":"2026-11-23 15:00:00 UTC"}}`, sent},
		{connect.GitLab, "Push Hook", `{"ref":"refs/heads/main","before":"a","after":"b","commits":[{"id":"b","timestamp":"2020-01-01T00:00:00Z"}]}`, now},
	} {
		header := http.Header{}
		header.Set(senders[tc.kind].events[0], tc.event)
		d, err := Read(tc.kind, header, []byte(tc.body))
		if err != nil {
			t.Fatal(err)
		}
		if list, err := d.Messages("code", now); err != nil || len(list) != 1 || !list[0].Time.Equal(tc.want) {
			t.Errorf("%s %s: got %+v (%v), want the time %v", tc.kind, tc.body, list, err, tc.want)
		}
	}
	retry := http.Header{"Webhook-Id": {"m1"}, "Webhook-Timestamp": {fmt.Sprint(now.Unix())}}
	for body, want := range map[string]time.Time{`{"timestamp":"2026-11-23T15:00:00Z"}`: sent, `{"timestamp":7}`: now} {
		if e, err := ReadStandard("billing", retry, []byte(body)); err != nil || !e.Time.Equal(want) {
			t.Errorf("%s: got %+v (%v), want the time %v", body, e, err, want)
		}
	}
}
