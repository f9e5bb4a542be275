package console

import (
	"context"
	"errors"
	"fmt"

	"github.com/coreos/go-oidc/v3/oidc"
	"golang.org/x/oauth2"

	"github.com/penstock-cd/penstock/engine/internal/service"
	"github.com/penstock-cd/penstock/events"
)

// claims holds the claims of an ID token or a userinfo response.
type claims map[string]any

// emailVerified returns whether the provider has verified the email address, and whether
// it says so at all. Microsoft Entra has no email_verified, but the optional xms_edov.
func (c claims) emailVerified() (verified, known bool) {
	for _, name := range []string{"email_verified", "xms_edov"} {
		if value := c[name]; value != nil {
			text := fmt.Sprint(value) // some providers send a string
			return text == "true" || text == "1", true
		}
	}
	return false, false
}

// omitsGroups reports whether the provider replaced the groups claim with a marker, as
// Microsoft Entra does for a member of more than 200 groups.
func (c claims) omitsGroups(groupsClaim string) bool {
	elsewhere, _ := c["_claim_names"].(map[string]any)
	return elsewhere[groupsClaim] != nil || groupsClaim == "groups" && fmt.Sprint(c["hasgroups"]) == "true"
}

// groups returns the groups in a claim, with the prefix that Roles use.
func (c claims) groups(groupsClaim string) (list []string) {
	values, ok := c[groupsClaim].([]any)
	if !ok {
		values = []any{c[groupsClaim]}
	}
	for _, value := range values {
		if name, ok := value.(string); ok {
			list = append(list, "oidc:"+name)
		}
	}
	return list
}

// identify returns the user of a verified ID token. Claims that the token lacks are
// requested from the userinfo endpoint, which is the only place where some providers
// put them.
func (p *oidcProvider) identify(ctx context.Context, found *oidc.Provider, token *oauth2.Token, id *oidc.IDToken) (who service.Login, err error) {
	var c claims
	if err := id.Claims(&c); err != nil {
		return who, fmt.Errorf("cannot read the claims in the OpenID provider's ID token: %w", err)
	}
	byEmail := p.NameClaim == "email"
	var userinfoErr error
	if _, known := c.emailVerified(); found.UserInfoEndpoint() != "" && (c[p.NameClaim] == nil || c[p.GroupsClaim] == nil || byEmail && !known) {
		if userinfoErr = p.addUserinfo(ctx, found, token, id.Subject, c); userinfoErr != nil {
			p.log.Warn("cannot read the OpenID provider's userinfo", "subject", id.Subject, "error", userinfoErr)
		}
	}
	who = service.Login{Issuer: id.Issuer, Subject: id.Subject, Groups: c.groups(p.GroupsClaim)}
	who.Name, _ = c[p.NameClaim].(string)
	verified, known := c.emailVerified()
	switch {
	case who.Name == "" && userinfoErr != nil:
		return who, fmt.Errorf("cannot read the %q claim from the OpenID provider's userinfo endpoint: %w", p.NameClaim, userinfoErr)
	case who.Name == "":
		return who, fmt.Errorf("the OpenID provider returned no %q claim for this user; ask an administrator to add it or to choose another claim with --oidc-username-claim", p.NameClaim)
	case byEmail && known && !verified:
		return who, fmt.Errorf("the OpenID provider has not verified the email address %s", who.Name)
	}
	who.Unverified = byEmail && !known && !p.TrustEmail
	switch {
	case c[p.GroupsClaim] != nil:
	case c.omitsGroups(p.GroupsClaim):
		who.GroupsProblem = events.GroupsOverage
		p.log.Warn("the OpenID provider sent no groups because the user has too many; configure it to send only the groups assigned to the application", "user", who.Name)
	case userinfoErr != nil:
		who.GroupsProblem = events.GroupsUnavailable
	}
	return who, nil
}

// addUserinfo adds the claims that c lacks from the userinfo endpoint.
func (p *oidcProvider) addUserinfo(ctx context.Context, found *oidc.Provider, token *oauth2.Token, subject string, c claims) error {
	response, err := found.UserInfo(ctx, oauth2.StaticTokenSource(token))
	if err != nil {
		return err
	}
	if response.Subject != subject { // required by OpenID Connect Core 1.0, section 5.3.2
		return errors.New("the response describes another user")
	}
	var more claims
	if err := response.Claims(&more); err != nil {
		return err
	}
	for _, name := range []string{p.NameClaim, p.GroupsClaim} {
		if c[name] == nil {
			c[name] = more[name]
		}
	}
	email, _ := c["email"].(string)
	if _, known := c.emailVerified(); !known && email == response.Email {
		c["email_verified"] = more["email_verified"]
	}
	return nil
}
