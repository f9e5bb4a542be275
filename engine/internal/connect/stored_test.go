package connect

import (
	"slices"
	"strings"
	"testing"
)

func TestDecodeConnection_WithoutSealedSecrets(t *testing.T) {
	encode := func(c Connection) string {
		p, err := encodeConnection(c)
		if err != nil || strings.Contains(string(p), "hunter2") {
			t.Fatalf("%s, %v", p, err)
		}
		return string(p)
	}
	for name, c := range map[string]struct {
		entry string
		lost  []string
		token string
	}{
		"no secret":                  {encode(Connection{Kind: CDEvents}), nil, ""},
		"value and reference":        {encode(Connection{Kind: GitHub, Secrets: map[string]string{SecretWebhook: "hunter2", SecretToken: "env:TOKEN"}}), []string{SecretWebhook}, "env:TOKEN"},
		"lost in an earlier restore": {encode(Connection{Kind: CDEvents, Lost: []string{SecretWebhook}}), []string{SecretWebhook}, ""},
		"earlier version":            {`{"name":"tools","kind":"cdevents"}`, []string{SecretWebhook}, ""},
	} {
		got, err := decodeConnection([]byte(c.entry), nil)
		if err != nil || !slices.Equal(got.Lost, c.lost) || got.Secrets[SecretToken] != c.token {
			t.Errorf("%s: %+v, %v", name, got, err)
		}
		if err := (&Sink{Connection: got}).Check(); (err != nil) != (c.lost != nil) {
			t.Errorf("%s: Check() = %v", name, err)
		}
	}
	if got, err := decodeConnection([]byte(`{"name":"tools","kind":"cdevents"}`), []byte("null")); err != nil || got.Lost != nil {
		t.Errorf("an unsigned connection of an earlier version that was not restored: %+v, %v", got, err)
	}
}
