package parse

import (
	"strings"
	"testing"
)

func TestReplace_PreservesRestOfFile(t *testing.T) {
	const file = "# the shop\r\napiVersion: v1\r\nkind: Kustomization # ours\r\nimages:\r\n" +
		"  - name:   café   # Ünïcode\r\n    digest:    'sha256:1' # set by a robot\r\n" +
		"  - {name: \"shop\",  digest: sha256:2,newTag: \"1\"}\r\n  - name: web\r\n    digest:\r\n    newTag: 1.10\r\n" +
		"---\r\nkind: Deployment\r\nmetadata: {name: shop, labels: {acme.example/version: \"a\\\"b\"}}\r\nspec:\r\n- image: shop:1\r\n- deep: [{image: shop:1}]\r\n...\r\n"
	for _, c := range []struct{ path, value, old, new string }{
		{"images[name=café].digest", "sha256:3", "'sha256:1'", "'sha256:3'"},
		{"images[name=shop].digest", "sha256:3", "sha256:2", "sha256:3"},
		{"images[name=shop].digest", "a,b", "sha256:2", `"a,b"`},
		{"images[name=shop].newTag", "2", `"1"`, `"2"`},
		{"images[name=web].digest", "sha256:3", "digest:\r", "digest: sha256:3\r"},
		{"images[2].newTag", "1.11", "1.10", "1.11"},
		{"images[2].newTag", "true", "1.10", `"true"`},
		{"images[2].newTag", "a: #b", "1.10", `"a: #b"`},
		{`[kind=Deployment].metadata.labels["acme.example/version"]`, `c\"`, `"a\"b"`, `"c\\\""`},
		{"[metadata.name=shop]..image", "shop:2", "shop:1", "shop:2"},
		{"..image", "shop:1", "", ""},
		{"..spec..image", "shop:2", "shop:1", "shop:2"},
		{"images[name=none].digest", "x", "", ""},
	} {
		for _, start := range []string{"", bom} {
			got, err := Replace([]byte(start+file), c.path, func(string) (string, error) { return c.value, nil })
			if want := start + strings.ReplaceAll(file, c.old, c.new); err != nil || string(got) != want {
				t.Errorf("%s: %v\n%q\n%q", c.path, err, got, want)
			}
		}
	}
}

func TestReplace_Errors(t *testing.T) {
	for _, c := range []struct{ file, path, want string }{
		{"a: &x 1\nb: *x\n", "a", "line 1: the value has the anchor &x"},
		{"a: &x 1\nb: *x\n", "b", "line 2: *x is an alias"},
		{"a: |\n  1\n", "a", "multiple lines"},
		{"a: 'x\n  y'\n", "a", "multiple lines"},
		{"a: x\n  y\n", "a", "multiple lines"},
		{"a: !!str 1\n", "a", "a tag"},
		{"a: {b: 1}\n", "a", "a mapping"},
		{"a: [b\n", "a", "invalid YAML"},
		{"a: b\n", "a..", "invalid path"},
		{"a: b\n", "", "empty"},
		{"a: b\n", ".a", "invalid path"},
		{"a: b\n", "a[0", "invalid path"},
	} {
		got, err := Replace([]byte(c.file), c.path, func(string) (string, error) { return "z", nil })
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%q %s: %q %v", c.file, c.path, got, err)
		}
	}
}

func TestReplace_LongLine(t *testing.T) {
	const many = 10_000
	file := "{a: [" + strings.Repeat("{image: shop:1}, ", many) + "]}"
	got, err := Replace([]byte(file), "..image", func(string) (string, error) { return "shop:2", nil })
	if err != nil || strings.Count(string(got), "shop:2") != many {
		t.Error(err)
	}
}
