package events

// VerbDrawing renders a diagram of a workflow or a run: Draw → Drawing.
const VerbDrawing = "workflow.drawing"

// Draw selects an active workflow or a run to draw. A run is drawn with the
// definition that it uses.
type Draw struct {
	Workflow string `json:"workflow,omitempty" validate:"max=200"`
	Run      string `json:"run,omitempty" validate:"max=200"`
	// Embedded produces CSS classes instead of colors, for a page that has its own style
	// sheet.
	Embedded bool `json:"embedded,omitempty"`
	// Links makes each state a link to this prefix followed by the state's name. The
	// prefix must start with # or /.
	Links string `json:"links,omitempty" validate:"max=500"`
}

// Drawing is a diagram of a workflow.
type Drawing struct {
	Workflow string `json:"workflow"`
	Run      string `json:"run,omitempty"`
	SVG      string `json:"svg"`
}
