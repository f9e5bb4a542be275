package events

// Verbs for channels.
const (
	VerbChannelPreview = "channel.preview" // PreviewChannel → ChannelMessage
	VerbChannelTest    = "channel.test"    // TestChannel → RunView of the run that sends the message
)

// PreviewChannel renders the notification that a channel would receive about a run.
type PreviewChannel struct {
	Channel  string `json:"channel" validate:"required,max=200"`
	Run      string `json:"run,omitempty" validate:"max=200"`      // ID of the run; defaults to the newest run
	Template string `json:"template,omitempty" validate:"max=200"` // template name; defaults to that of the workflow's notify rule for the channel
}

// ChannelMessage is a preview of a notification. Nothing is sent.
type ChannelMessage struct {
	Run      string   `json:"run"`
	Service  string   `json:"service,omitempty"` // the scheme of the channel's URL, if it identifies the service
	Template string   `json:"template,omitempty"`
	Title    string   `json:"title"`
	Text     string   `json:"text"`
	Markup   []string `json:"markup,omitempty"`  // the parts of the text whose markup is preserved
	Problem  string   `json:"problem,omitempty"` // why the template could not be rendered
}

// TestChannel sends a test message to a channel. The ID makes the request
// idempotent.
type TestChannel struct {
	ID      string `json:"id" validate:"required,max=100"`
	Channel string `json:"channel" validate:"required,max=200"`
}
