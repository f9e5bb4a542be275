package sample

import (
	"slices"
	"testing"
)

var selectorCases = map[string]string{
	" up ":                           `{__name__="up"}`,
	`a:b{ c =~ "5..", d!='x"}\'', }`: `{__name__="a:b",c=~"5..",d!="x\"}'"}`,
	"{\"a.b\", \"c.d\"!~`\\d`}":      `{__name__="a.b","c.d"!~"\\d"}`,
	`up{tag="\x22"}`:                 `{__name__="up",tag="\""}`,
	`sum(up)`:                        "",
	`up[5m]`:                         "",
	`up{a="1"} or up{a="2"}`:         "",
	`up{a}`:                          "",
	`up{a="\q"}`:                     "",
	`{}`:                             "",
}

func TestParseSelector(t *testing.T) {
	for text, want := range selectorCases {
		s, err := parseSelector(text)
		if got := formatSelector(s.matchers); (err != nil) != (want == "") || err == nil && got != want {
			t.Errorf("%s: got %s, %v", text, got, err)
		}
	}
}

func FuzzParseSelector(f *testing.F) {
	for text := range selectorCases {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		s, err := parseSelector(text)
		if err != nil {
			return
		}
		if again, err := parseSelector(formatSelector(s.matchers)); err != nil || !slices.Equal(again.matchers, s.matchers) {
			t.Errorf("%q became %v, then %v, %v", text, s.matchers, again.matchers, err)
		}
	})
}
