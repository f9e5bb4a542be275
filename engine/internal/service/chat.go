package service

import (
	"context"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/connect/slack"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// chatIdentityPrefix is the prefix of the user identities that Slack authenticates,
// which have the form slack:TEAM/USER.
const chatIdentityPrefix = "slack:"

// verifySlackConnection checks the tokens of a Slack connection and returns the name
// of its workspace. It returns "" for other kinds of connections.
func (s *Service) verifySlackConnection(ctx context.Context, c connect.Connection) (string, error) {
	if c.Kind != connect.Slack {
		return "", nil
	}
	if !slack.HasSocket(c) && c.Secrets[connect.SecretWebhook] == "" {
		return "", requestErrorf(events.CodeInvalid, "a Slack connection requires an app-level token (xapp-…) or, if Slack can reach this server, the app's signing secret")
	}
	ctx, cancel := context.WithTimeout(ctx, webhookInstallTimeout)
	defer cancel()
	name, err := slack.Check(ctx, c)
	if err != nil {
		return "", requestErrorf(events.CodeInvalid, "the connection was not saved: %v", err)
	}
	return name, nil
}

// ByChat returns the user with a chat identity, or "". The user needs no credential,
// but is rejected if a credential was revoked.
func (s *Service) ByChat(identity string) (string, error) {
	cat := s.o.Definitions.Current()
	name := cat.UserByIdentity(identity)
	if name != "" && s.isRevokedUser(cat, name) {
		return "", requestErrorf(events.CodeDenied, "the credential of %s was revoked; an administrator can create a new one with penstock auth user add %s", name, name)
	}
	return name, nil
}

// canActInChat reports whether a user can act from a chat, even without a
// credential.
func (s *Service) canActInChat(cat *workflows.Catalog, who string) bool {
	proved := slices.ContainsFunc(cat.IdentitiesOf(who), func(id string) bool { return strings.HasPrefix(id, chatIdentityPrefix) })
	return proved && !s.isRevokedUser(cat, who)
}

// isRevokedUser reports whether a user's credential was revoked and the user has no
// other credential.
func (s *Service) isRevokedUser(cat *workflows.Catalog, who string) bool {
	names := cat.NamesOf(who)
	revoked := func(name string) bool { return !s.o.Broker.Revoked(name).IsZero() }
	return slices.ContainsFunc(names, revoked) && !slices.ContainsFunc(names, s.o.Broker.HasLogin)
}
