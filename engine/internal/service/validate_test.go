package service

import (
	"strings"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestDecodeAndValidate_NamesTheJSONField(t *testing.T) {
	s := &Service{validate: newValidator()}
	for _, c := range []struct {
		request    any
		body, want string
	}{
		{&events.StartRun{}, `{"id":"1"}`, `request field "workflow" is required`},
		{&events.GetRun{}, `{"run":"` + strings.Repeat("x", 201) + `"}`, `request field "run" must be at most 200 characters long`},
		{&events.ReadOutput{}, `{"waitMs":-1}`, `request field "waitMs" must be at least 0`},
		{&events.RevokePrincipal{}, `{"kind":"robot","name":"x"}`, `request field "kind" must be user, worker, publisher, client or admin`},
	} {
		if err := s.decodeAndValidate([]byte(c.body), c.request); err == nil || err.Error() != c.want {
			t.Errorf("%.40s: %v, want %s", c.body, err, c.want)
		}
	}
}
