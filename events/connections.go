package events

import "time"

// Verbs for connections to external services, such as Git providers and chat.
const (
	VerbConnectionSet    = "connection.set"    // SetConnection → ConnectionSet; administrators
	VerbConnectionList   = "connection.list"   // nothing → Connections; administrators
	VerbConnectionRemove = "connection.remove" // RemoveConnection → ConnectionRemoved; administrators
)

// SetConnection creates a connection, or updates the one with the same name. Omitted
// fields are left unchanged.
type SetConnection struct {
	Name string `json:"name,omitempty" validate:"max=63"` // name of the connection, which prefixes the sources of its events; defaults to the kind
	// Kind is the type of service. Use gitea also for Forgejo, webhook for any
	// sender that signs according to Standard Webhooks, and cdevents for a URL that
	// receives CDEvents.
	Kind string `json:"kind" validate:"required,oneof=github gitlab gitea bitbucket webhook slack cdevents"`
	URL  string `json:"url,omitempty" validate:"max=2000"` // URL of a self-hosted server
	// Secrets are the secrets by name: "token" for the API, "webhook" for webhook
	// signatures, and "app" for a socket. References of the form env:NAME and file:PATH
	// are resolved on the server.
	Secrets map[string]string `json:"secrets,omitempty" validate:"max=10"`
	// Repository is the repository in which to create the webhook. It requires a token.
	Repository string `json:"repository,omitempty" validate:"max=1000"`
	// NewSecret generates a new webhook secret. Manually created webhooks fail until
	// they are updated with it.
	NewSecret bool `json:"newSecret,omitempty"`
	// NoComments disables comments on merge requests.
	NoComments *bool `json:"noComments,omitempty"`
}

// ConnectionSet is the result of creating or updating a connection.
type ConnectionSet struct {
	Connection ConnectionView `json:"connection"`
	// Secret is the webhook signing secret. It is returned only once, when the server
	// has just generated it and a user must enter it at the service.
	Secret string `json:"secret,omitempty"`
	// Enter lists the values to enter at the service to create the webhook manually.
	Enter []FormField `json:"enter,omitempty"`
	Page  string      `json:"page,omitempty"` // the page of the service on which to enter the values
	// Webhook describes the webhook that the server created automatically.
	Webhook *WebhookMade `json:"webhook,omitempty"`
	Warning string       `json:"warning,omitempty"` // why the service may be unable to reach the server
	// Workspace is the chat workspace that the tokens belong to.
	Workspace string `json:"workspace,omitempty"`
}

// FormField is a field in a form of an external service.
type FormField struct {
	Field string `json:"field"`
	Value string `json:"value"` // the value to enter
}

// WebhookMade is a webhook at a Git provider.
type WebhookMade struct {
	Repository string `json:"repository"`
	Made       bool   `json:"made"`              // whether the webhook exists
	Reached    bool   `json:"reached"`           // whether the provider has reached the server through it
	Untold     bool   `json:"untold,omitempty"`  // whether the provider does not report delivery status
	Problem    string `json:"problem,omitempty"` // why the webhook was not created or did not reach the server
}

// RemoveConnection removes a connection and its secrets, or only the webhook of one
// repository.
type RemoveConnection struct {
	Name       string `json:"name" validate:"required,max=63"`
	Repository string `json:"repository,omitempty" validate:"max=1000"` // remove only the webhook of this repository, and keep the connection
}

// ConnectionRemoved is the result of removing a connection.
type ConnectionRemoved struct {
	Left []string `json:"left,omitempty"` // manual steps that remain to be done outside Penstock
}

// Connections lists connections, without their secrets.
type Connections struct {
	Connections []ConnectionView `json:"connections"` // the connections, sorted by name
}

// ConnectionView is a connection to an external service.
type ConnectionView struct {
	Name         string    `json:"name"`                   // name of the connection, which prefixes the sources of its events
	Kind         string    `json:"kind"`                   // the type of service
	URL          string    `json:"url,omitempty"`          // URL of a self-hosted server
	Address      string    `json:"address"`                // the URL that the service sends webhooks to
	Repositories []string  `json:"repositories,omitempty"` // the repositories in which the server has created a webhook
	Secrets      []string  `json:"secrets,omitempty"`      // names of its secrets
	NoComments   bool      `json:"noComments,omitempty"`   // whether comments on merge requests are disabled
	By           string    `json:"by"`                     // who created or last changed the connection
	At           time.Time `json:"at"`
	ReceivedAt   time.Time `json:"receivedAt,omitzero"` // when the last delivery was received, accurate to a minute
	// Problems are the current failures of the connection.
	Problems []ConnectionProblem `json:"problems,omitempty"`
}

// ConnectionProblem is a current failure of a connection.
type ConnectionProblem struct {
	What   string    `json:"what"` // what is failing: "receive" (receiving events), "missed" (missed deliveries) or "show" (publishing run status)
	Reason string    `json:"reason"`
	Since  time.Time `json:"since,omitzero"` // when the failure started
}
