// Package slack posts one message per run to Slack channels and handles button
// clicks and the /penstock command. It makes no access decisions: Slack
// authenticates the user, Roles maps the Slack identity to a Penstock user, and the
// engine applies that user's permissions as usual.
package slack

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/slack-go/slack"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/repeat"
	"github.com/penstock-cd/penstock/workflows"
)

// Options connect an App to a Slack workspace and to the engine.
type Options struct {
	Connection connect.Connection
	Ask        connect.Ask                           // calls the engine with access to all runs
	As         func(user string) connect.Ask         // calls the engine as a user from Roles
	User       func(identity string) (string, error) // maps an identity to a user, or to ""; errors are shown in Slack
	Catalog    func() *workflows.Catalog             // returns the active definitions
	Link       func(run string) string               // returns a run's URL, or "" if it is unknown
	Carrier    string                                // the workflow whose runs only deliver a message
	// Heard is called with nil when a socket receives a message, and with the error when
	// a socket cannot be opened.
	Heard func(problem error)
	Log   *slog.Logger
	Every time.Duration // minimum interval between messages to a channel; defaults to 1s
}

// App is the Penstock app in one Slack workspace. It implements connect.Mirror.
type App struct {
	opts          Options
	runHasMessage sync.Map // run ID → bool; missing if unknown
	limiter       channelLimiter
	team          struct {
		sync.Mutex
		id string
	}
}

// New returns an App. Its secrets are read when they are needed.
func New(o Options) *App {
	return &App{opts: o, limiter: channelLimiter{interval: cmp.Or(o.Every, time.Second), nextAllowed: map[string]time.Time{}}}
}

// httpClient sends all HTTP requests to Slack.
var httpClient = &http.Client{Timeout: 20 * time.Second}

// newClient returns a Slack API client. It uses Slack's default URL unless the
// connection sets one, such as the one for slack-gov.com.
func (a *App) newClient() (*slack.Client, error) {
	token, err := a.opts.Connection.Secret(connect.SecretToken)
	if err != nil {
		return nil, err
	}
	app, err := a.opts.Connection.Secret(connect.SecretApp)
	if err != nil {
		return nil, err
	}
	options := []slack.Option{slack.OptionHTTPClient(httpClient), slack.OptionAppLevelToken(app)}
	if at := a.opts.Connection.URL; at != "" {
		options = append(options, slack.OptionAPIURL(strings.TrimSuffix(at, "/")+"/"))
	}
	return slack.New(token, options...), nil
}

// Check validates a connection's tokens with Slack and returns the name of the
// workspace.
func Check(ctx context.Context, c connect.Connection) (workspace string, err error) {
	a := New(Options{Connection: c})
	api, err := a.newClient()
	if err != nil {
		return "", err
	}
	if token, _ := c.Secret(connect.SecretToken); strings.HasPrefix(token, "xapp-") {
		return "", errors.New("the bot token must start with xoxb-, but starts with xapp-; the bot and app-level tokens may be swapped")
	}
	auth, err := api.AuthTestContext(ctx)
	if err != nil {
		return "", fmt.Errorf("cannot verify the bot token (xoxb-…): %w", a.classifyError(err, ""))
	}
	if app, _ := c.Secret(connect.SecretApp); app != "" {
		if _, _, err := api.StartSocketModeContext(ctx); err != nil { // opening a socket is the only way to check the app token's permissions
			return "", fmt.Errorf("cannot verify the app-level token (xapp-…): %w", a.classifyError(err, ""))
		}
	}
	return auth.Team, nil
}

// teamID returns the ID of the Slack team that the app is installed in. It caches
// the result.
func (a *App) teamID(ctx context.Context, api *slack.Client) (string, error) {
	a.team.Lock()
	defer a.team.Unlock()
	if a.team.id == "" {
		auth, err := api.AuthTestContext(ctx)
		if err != nil {
			return "", err
		}
		a.team.id = auth.TeamID
	}
	return a.team.id, nil
}

// Slack error codes that affect a single channel or message.
const (
	codeMessageNotFound = "message_not_found"
	codeChannelNotFound = "channel_not_found"
	codeNotInChannel    = "not_in_channel"
	codeChannelArchived = "is_archived"
)

// Slack error codes that affect every request from the app.
var (
	authErrorCodes   = []string{"not_authed", "invalid_auth", "account_inactive", "token_revoked", "token_expired", "no_permission", "org_login_required", "not_allowed_token_type"}
	outageErrorCodes = []string{"ratelimited", "rate_limited", "internal_error", "fatal_error", "service_unavailable", "request_timeout", "team_added_to_org"}
)

// classifyError converts a Slack error to a connect.Busy if all requests must wait,
// or to a connect.Refused if only one message was rejected. The error text suggests
// a fix.
func (a *App) classifyError(err error, channel string) error {
	if limit, ok := errors.AsType[*slack.RateLimitedError](err); ok {
		return &connect.Busy{After: limit.RetryAfter, Err: fmt.Errorf("rate limited by Slack for %v", limit.RetryAfter)}
	}
	refusal, ok := errors.AsType[slack.SlackErrorResponse](err)
	if !ok {
		return &connect.Busy{Err: fmt.Errorf("cannot reach Slack: %w", err)}
	}
	refused := func(format string, args ...any) error {
		return &connect.Refused{Err: fmt.Errorf(format+" (%w)", append(args, err)...)}
	}
	switch code := refusal.Err; {
	case code == "missing_scope":
		return &connect.Busy{Err: fmt.Errorf("the app is missing the scope %s; add it in the app's Slack settings and reinstall the app", refusal.Needed)}
	case slices.Contains(authErrorCodes, code):
		return &connect.Busy{Err: fmt.Errorf("the token was rejected by Slack (%w); get a new one from the app's Slack settings and save it with penstock connect slack", err)}
	case slices.Contains(outageErrorCodes, code):
		return &connect.Busy{Err: fmt.Errorf("temporary Slack error: %w", err)}
	case code == codeNotInChannel, code == codeChannelNotFound:
		return refused("channel %s does not exist or the app is not a member; run /invite @Penstock in the channel", channel)
	case code == codeChannelArchived:
		return refused("channel %s is archived; choose another one in the Channel definition", channel)
	case code == codeMessageNotFound:
		return refused("the run's message in channel %s was deleted; the next notification posts a new one", channel)
	}
	return refused("Slack rejected a message to channel %s %v", channel, refusal.ResponseMetadata.Messages)
}

// channelLimiter spaces out the messages to each channel, because Slack allows about
// one per second.
type channelLimiter struct {
	interval    time.Duration
	mu          sync.Mutex
	nextAllowed map[string]time.Time
}

func (p *channelLimiter) wait(ctx context.Context, channel string) error {
	p.mu.Lock()
	now := time.Now()
	at := p.nextAllowed[channel]
	if at.Before(now) {
		at = now
	}
	p.nextAllowed[channel] = at.Add(p.interval)
	p.mu.Unlock()
	repeat.Pause(ctx, time.Until(at))
	return ctx.Err()
}
