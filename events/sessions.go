package events

import (
	"crypto/sha256"
	"encoding/hex"
	"time"
)

// Verbs for sign-in sessions. Users can access their own sessions, and
// administrators can access all.
const (
	VerbSignInLink = "session.link" // nothing → SignInLink
	VerbSessions   = "session.list" // ListSessions → Sessions
	VerbEndSession = "session.end"  // EndSession → Sessions, the sessions that were ended
)

// Session purposes.
const (
	SessionBrowser = "browser" // the web console
	SessionCommand = "command" // the CLI, including its access to the bus
	SessionLink    = "link"    // a single-use link that can only start a browser session, within a minute
)

// SessionID returns the public ID of the session with the given secret.
func SessionID(secret string) string {
	h := sha256.Sum256([]byte(secret))
	return hex.EncodeToString(h[:6])
}

// SignInLink is a single-use URL that signs a browser in.
type SignInLink struct {
	URL    string    `json:"url"`
	EndsAt time.Time `json:"endsAt"`
}

// Session is a user's sign-in session. It expires at EndsAt or after a period of
// inactivity.
type Session struct {
	ID            string    `json:"id"`
	Kind          string    `json:"kind"` // kind of principal: "user" or "admin"
	Name          string    `json:"name"`
	For           string    `json:"for"`
	By            string    `json:"by"` // how the user authenticated: "credential", or an OpenID provider
	Agent         string    `json:"agent,omitempty"`
	Groups        []string  `json:"groups,omitempty"`        // groups reported by the provider, such as "oidc:release-managers"
	GroupsProblem string    `json:"groupsProblem,omitempty"` // why the provider's groups are unknown: "overage" or "unavailable"
	BeganAt       time.Time `json:"beganAt"`
	EndsAt        time.Time `json:"endsAt"`
	LastUsedAt    time.Time `json:"lastUsedAt"` // accurate to a few minutes
}

// Reasons why a user's groups are unknown. The user then has no groups.
const (
	GroupsOverage     = "overage"     // the user has more groups than the provider puts in a token
	GroupsUnavailable = "unavailable" // the provider's userinfo endpoint failed
)

// ListSessions lists sessions.
type ListSessions struct {
	Name string `json:"name,omitempty"` // a user name; defaults to the caller or, for an administrator, to all users
}

// EndSession ends one session, or all sessions of a user.
type EndSession struct {
	Session string `json:"session,omitempty" validate:"required_without=Name"` // ID of the session
	Name    string `json:"name,omitempty" validate:"required_without=Session"`
}

// Sessions lists sessions, without their secrets.
type Sessions struct {
	Sessions []Session `json:"sessions"`
}
