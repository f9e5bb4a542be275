package env_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/engine/env"
	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows/parse"
)

func TestTriggers_PlainKeys(t *testing.T) {
	type fields = map[string]any // nil removes a field
	const starts, ignores = "", "-"
	manyPaths := make([]string, 2000)
	for i := range manyPaths {
		manyPaths[i] = fmt.Sprintf("search/index/%d.go", i)
	}
	for _, c := range []struct {
		trigger string
		event   fields
		want    string // starts, ignores, or a word of the error
	}{
		{"on: merge", nil, starts},
		{"on: merge", fields{"branch": "next"}, ignores},
		{"on: merge", fields{"repository": "other/shop"}, ignores},
		{"on: merge", fields{"repository": "acme/cart", "defaultBranch": nil}, ignores},
		{"on: merge", fields{"url": "https://Git.acme.example/acme/shop.git"}, starts},
		{"on: merge", fields{"url": "git@git.acme.example:acme/shop.git"}, starts},
		{"on: merge", fields{"url": "https://git.acme.example.other.example/acme/shop.git"}, ignores},
		{"on: merge, repository: acme/shop", fields{"url": "https://mirror.example/acme/shop.git"}, starts},
		{"on: merge", fields{"fork": true}, ignores},
		{"on: merge", fields{"fork": nil}, "fork"},
		{"on: merge", fields{"branch": nil}, "branch"},
		{"on: merge", fields{"defaultBranch": nil}, "defaultBranch"},
		{"on: merge", fields{"commit": nil}, "commit"},
		{"on: merge, forks: true", fields{"fork": true}, starts},
		{"on: merge, repository: acme/cart", fields{"repository": "acme/cart"}, starts},
		{"on: merge, branch: next", fields{"branch": "next", "defaultBranch": nil}, starts},
		{"on: merge, when: 'false || true // always'", fields{"branch": "next"}, ignores},
		{"on: push, branch: [main, 'release/*']", fields{"branch": "release/1"}, starts},
		{"on: push, branch: [main, 'release/*']", fields{"branch": "main-2"}, ignores},
		{"on: push, paths: cart", fields{"paths": append(manyPaths, "cart/a.go")}, starts},
		{"on: push, paths: cart", fields{"paths": []string{"carts/a.go"}}, ignores},
		{"on: push, paths: [cart/, '!**/*.md']", fields{"paths": []string{"cart/README.md", "go.mod"}}, ignores},
		{"on: push, paths: '!docs'", fields{"paths": []string{"docs/a.md", "go.mod"}}, starts},
		{"on: push, paths: cart", nil, "paths"},
		{"on: tag, tag: 'v*'", fields{"tag": "v1", "branch": nil}, starts},
		{"on: tag, tag: 'v*'", fields{"tag": "nightly"}, ignores},
		{"on: tag", fields{"defaultBranch": nil}, "defaultBranch"},
		{"on: tag, branch: '**'", fields{"defaultBranch": nil, "branch": nil}, starts},
		{"on: release", nil, starts},
		{"on: release", fields{"prerelease": true}, ignores},
		{"on: release, prereleases: true", fields{"prerelease": true}, starts},
		{"on: image, image: r.example/shop", fields{"image": "r.example/shop:1"}, starts},
		{"on: image, image: r.example/shop", fields{"image": "r.example/shop-test:1"}, ignores},
		{"on: image, image: r.example/shop", fields{"image": "r.example/shop:1", "branch": "next"}, ignores},
		{"on: image, image: r.example/shop", nil, "image"},
		{"on: image, image: shop", fields{"image": "shop:5000/other:1"}, ignores},
		{"on: image, image: shop, tag: '**'", fields{"image": "shop:5000/other:1"}, ignores},
		{"on: image, image: shop, tag: 'v*', branch: '**'", fields{"image": "shop:v1@sha256:aa", "branch": nil}, starts},
		{"on: image, image: shop, tag: 'v*'", fields{"image": "shop:latest"}, ignores},
	} {
		set, problems := parse.Files([]parse.File{{Name: "shop.yaml", Content: []byte("apiVersion: penstock/v1\nkind: Workflow\nmetadata: {name: shop}\n" +
			"spec: {repository: 'https://git.acme.example/acme/shop.git', steps: {build: {task: build}}, triggers: [{" + c.trigger + "}]}")}})
		if len(problems) > 0 {
			t.Fatal(parse.Text(problems))
		}
		custom := fields{"repository": "acme/shop", "branch": "main", "defaultBranch": "main", "fork": false, "commit": strings.Repeat("a", 40)}
		maps.Copy(custom, c.event)
		maps.DeleteFunc(custom, func(_ string, v any) bool { return v == nil })
		data, err := json.Marshal(fields{"customData": custom})
		if err != nil {
			t.Fatal(err)
		}
		w := set.Catalog().Workflows["shop"]
		ev := &events.Event{ID: "1", Source: "git", Type: strings.Replace(w.Spec.Triggers[0].Event, "*", "0.1.0", 1), DataContentType: "application/json", Data: data}
		got := env.ExplainTriggers(set.Catalog(), w, record.Input{}, ev, env.Scope(ev, 0))[0]
		want, ok := map[string]string{starts: events.TriggerMatched, ignores: events.TriggerConditionFalse}[c.want]
		if ok && got.Result != want || !ok && (got.Result != events.TriggerError || !strings.Contains(got.Error, c.want)) {
			t.Errorf("%s with %.200v: got %s %s, want %q", c.trigger, fmt.Sprint(c.event), got.Result, got.Error, c.want)
		}
	}
}
