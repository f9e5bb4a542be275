package console

import "github.com/penstock-cd/penstock/events"

// uncertaintyNote says that an environment may not be running its live version. Pages
// show it in place of "Live".
type uncertaintyNote struct {
	badge
	Why string
}

// describeUncertainty returns the note for a value such as events.UncertainDrift, or nil
// if the value is empty.
func describeUncertainty(uncertain string) *uncertaintyNote {
	switch uncertain {
	case "":
		return nil
	case events.UncertainFailed:
		return &uncertaintyNote{badge{"warn", "Unknown", "bad"}, "A deployment failed, and what runs here is unknown."}
	case events.UncertainDrift:
		return &uncertaintyNote{badge{"warn", "Drift detected", "bad"}, "What runs here differs from what was deployed."}
	case events.UncertainUnconfirmed:
		return &uncertaintyNote{badge{"warn", "Possible drift", "people"}, "A worker has just reported that what runs here differs from what was deployed."}
	}
	return &uncertaintyNote{badge{"warn", "Unknown", "people"}, "What runs here is unknown."}
}

// Uncertainty returns why the environment may not be running its live version, or nil.
func (p environmentInfo) Uncertainty() *uncertaintyNote { return describeUncertainty(p.Uncertain) }
