package workflows

import (
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
)

// Emit publishes an event each time the run enters the state. Triggers and waiting
// runs receive it like any other incoming event.
type Emit struct {
	Type string `yaml:"type" json:"type" validate:"required,max=255"` // event type: com.acme.shop.released
	Data *Data  `yaml:"data" json:"data,omitempty"`                   // data over inputs, run and states
}

// Emits lists the types of the events that runs of the workflow send.
func (w *Workflow) Emits() (types []string) {
	for _, s := range w.Ordered() {
		if s.Emit != nil && !slices.Contains(types, s.Emit.Type) {
			types = append(types, s.Emit.Type)
		}
	}
	return types
}

var eventTypePattern = regexp.MustCompile(`^[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)+$`)

func (e *Emit) kind() string       { return "emit" }
func (e *Emit) outcomes() []string { return []string{"succeeded", "cancelled"} }
func (e *Emit) summary() []string  { return []string{"emit " + e.Type} }

func (e *Emit) check(k *docChecker, _ *Workflow, path string) {
	path += ".emit.type"
	switch typ := e.Type; {
	case typ == "":
	case !eventTypePattern.MatchString(typ):
		k.errorAtValue(path, "bad-event-type", "use a reverse-DNS name, such as com.acme.shop.released", "invalid event type %q", typ)
	case strings.HasPrefix(strings.ToLower(typ)+".", events.TypePrefix):
		k.errorAtValue(path, "bad-event-type", "start it with your own domain, such as com.acme.shop.released", "event types %s* are reserved for Penstock", events.TypePrefix)
	}
}
