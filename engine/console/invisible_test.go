package console

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestRevealInvisible(t *testing.T) {
	for text, want := range map[string]string{
		"a\tb\r\n":                  "a\tb\r\n",
		"\u202egnp.exe":             "\ufffdgnp.exe",
		"a\u2067b\u2069":            "a\ufffdb\ufffd",
		"ad\u200bmin\x1b\x7f\u0085": "ad\ufffdmin\ufffd\ufffd\ufffd",
		"a\U000e0041\u3164\u2028":   "a\ufffd\ufffd\ufffd",
		"שלום\u200f می\u200cروم é 日本語": "שלום می\u200cروم é 日本語",
	} {
		if got := string(revealInvisible([]byte(text))); got != want {
			t.Errorf("%+q becomes %+q, want %+q", text, got, want)
		}
	}
}

func TestPages_RevealBidiOverrides(t *testing.T) {
	r := events.RunView{ID: "r1", Title: "add \u202egnp.exe", Status: "running"}
	h := newTestConsole(fakeService{events.VerbList: events.RunList{Runs: []events.RunView{r}}, events.VerbGet: r, events.VerbWhy: events.WhyView{Run: r}})
	for _, path := range []string{"/", "/runs", "/runs/r1", "/runs/r1/record", "/jump?q=add"} {
		if body := httpGet(h, "marta's", path).Body.String(); strings.Contains(body, "\u202e") || !strings.Contains(body, "add \ufffdgnp.exe") {
			t.Errorf("%s does not reveal the override", path)
		}
	}
}
