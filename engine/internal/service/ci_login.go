package service

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/coreos/go-oidc/v3/oidc"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows"
)

// LoginCI exchanges the ID token of a CI job for a short-lived credential of the user
// whose ci entry in Roles covers the job.
func (s *Service) LoginCI(ctx context.Context, token string) (*bus.Credential, error) {
	issuer := unverifiedIssuer(token)
	trusted := ciJobsByUser(s.o.Definitions.Current(), issuer)
	switch {
	case issuer == "":
		return nil, requestErrorf(events.CodeInvalid, "the token is not an OpenID Connect ID token")
	case len(trusted) == 0: // only issuers that Roles lists are ever contacted
		return nil, requestErrorf(events.CodeDenied, "no user in Roles has a ci entry for the issuer %q", render.TruncateBytes(issuer, 200))
	}
	cached, _ := s.ciIssuers.LoadOrStore(issuer, &ciIssuer{})
	provider, err := cached.(*ciIssuer).discover(ctx, issuer)
	if err != nil {
		s.o.Log.Warn("cannot read the OpenID configuration of a CI provider", "issuer", issuer, "error", err)
		return nil, busyErrorf(ciIssuerRetryDelay.Milliseconds(), "cannot read the OpenID configuration of %s; see the server's log", issuer)
	}
	user, job, err := s.verifyCIJob(ctx, provider, token, trusted)
	if err != nil {
		return nil, s.denyCILogin("", err)
	}
	in, err := s.o.Broker.BeginCISession(user, issuer, fmt.Sprintf("CI job %s of %s, branch %s", job.id, job.repository, job.branch))
	if err != nil {
		return nil, s.denyCILogin(user, err)
	}
	s.afterSignIn(ctx, "http", in.Session)
	return s.withServerDetails(ctx, s.o.Broker.LoginCredential(in)), nil
}

// ciJobsByUser returns the ci entries for an issuer.
func ciJobsByUser(cat *workflows.Catalog, issuer string) map[string][]*workflows.CIJobs {
	found := map[string][]*workflows.CIJobs{}
	for _, doc := range cat.Roles {
		for name, user := range doc.Spec.Users {
			if user == nil {
				continue
			}
			for _, jobs := range user.CI {
				if jobs != nil && jobs.TokenIssuer() == issuer {
					found[name] = append(found[name], jobs)
				}
			}
		}
	}
	return found
}

// verifyCIJob checks a token's signature, audience and lifetime, and returns the one user
// that its job may sign in as.
func (s *Service) verifyCIJob(ctx context.Context, provider *oidc.Provider, token string, trusted map[string][]*workflows.CIJobs) (user string, job ciJob, err error) {
	verified, err := provider.Verifier(&oidc.Config{ClientID: strings.TrimSuffix(s.o.Info(ctx).HTTP, "/")}).Verify(ctx, token)
	var claims ciClaims
	if err == nil {
		err = verified.Claims(&claims)
	}
	if err != nil {
		return "", job, fmt.Errorf("invalid ID token: %s", render.TruncateBytes(err.Error(), 500))
	}
	for _, name := range slices.Sorted(maps.Keys(trusted)) {
		for _, jobs := range trusted[name] {
			if job, err = claims.job(jobs.Provider); err != nil {
				return "", job, err
			}
			if !jobs.Covers(job.repositoryID, job.branch) {
				continue
			}
			if user != "" && user != name {
				return "", job, fmt.Errorf("the ci entries of both %s and %s cover this job; keep one", user, name)
			}
			user = name
		}
	}
	if user == "" {
		return "", job, fmt.Errorf("no user in Roles has a ci entry with repositoryId %s (%s) and branch %s", job.repositoryID, job.repository, job.branch)
	}
	return user, job, nil
}

// denyCILogin writes a failed sign-in to the audit log and returns its error.
func (s *Service) denyCILogin(user string, why error) error {
	if s.o.Notes != nil {
		s.o.Notes.Refused(audit.Note{At: s.Now().UnixMilli(), By: user, Via: "http", Verb: verbSessionBegin, Status: events.StatusError, Code: events.CodeDenied, Reason: why.Error()})
	}
	return requestErrorf(events.CodeDenied, "%v", why)
}
