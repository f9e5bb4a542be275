package deploy_test

import (
	"encoding/json"
	"testing"

	"github.com/penstock-cd/penstock/workers/deploy"
)

func TestDecode_TypeErrorsNameTheSetting(t *testing.T) {
	type probe struct {
		URL string `json:"url"`
	}
	type limits struct {
		CPUs float64 `json:"cpus"`
	}
	type target struct {
		Live   *probe           `json:"live"`
		Probes map[string]probe `json:"probes"`
		limits
		deploy.Settings
	}
	for input, want := range map[string]string{
		`{"instances": "two"}`:            "instances: expected a whole number, got a string",
		`{"instances": 1.5}`:              "instances: expected a whole number, got 1.5",
		`{"cpus": true}`:                  "cpus: expected a number, got a boolean",
		`{"sticky": "yes"}`:               "sticky: expected true or false, got a string",
		`{"args": {}}`:                    "args: expected a list, got a mapping",
		`{"args": [1]}`:                   "args: expected a string for each entry, got a number",
		`{"env": []}`:                     "env: expected a mapping, got a list",
		`{"env": {"PORT": 80}}`:           "env: expected a string for each entry, got a number",
		`{"live": "up"}`:                  "live: expected a mapping, got a string",
		`{"live": {"url": 1}}`:            "live.url: expected a string, got a number",
		`{"probes": {"web": {"url": 1}}}`: "probes.url: expected a string, got a number",
		`{"bake": "soon"}`:                `bake: expected a duration like "10s", got "soon"`,
		`{"drain": true}`:                 `drain: expected a duration like "10s", got true`,
		`{"color": "blue"}`:               `unknown field "color"`,
	} {
		var settings map[string]any
		if err := json.Unmarshal([]byte(input), &settings); err != nil {
			t.Fatal(err)
		}
		if err := deploy.Decode(settings, new(target)); err == nil || err.Error() != want {
			t.Errorf("Decode(%s) = %v, want %s", input, err, want)
		}
	}
}
