package workers

import (
	"encoding/json"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers/internal/blank"
)

func TestMasking_KeepsAncestryValid(t *testing.T) {
	const reported = `{"ancestors": "aaaaaaaabbbbb123456cccccdddddddd", "depth": 123456, "ahead": {"aaaaaaaa": 1, "bb123456": 2}}`
	for secret, want := range map[string]events.CommitAncestry{
		"hunter2": {Ancestors: "aaaaaaaabbbbb123456cccccdddddddd", Depth: 123456, Ahead: map[string]int{"aaaaaaaa": 1, "bb123456": 2}},
		"123456":  {Ancestors: "aaaaaaaa", Ahead: map[string]int{"aaaaaaaa": 1}},
	} {
		var fact any
		if err := json.Unmarshal([]byte(reported), &fact); err != nil {
			t.Fatal(err)
		}
		var a attempt
		a.blanker.Store(blank.New(map[string]string{"pin": secret}))
		p, _ := json.Marshal(a.maskResult(events.Result{Facts: map[string]any{events.FactAncestry: fact}}).Facts[events.FactAncestry])
		var got events.CommitAncestry
		if err := json.Unmarshal(p, &got); err != nil || !cmp.Equal(got, want) {
			t.Errorf("secret %s: got %s (%v), want %+v", secret, p, err, want)
		}
	}
}
