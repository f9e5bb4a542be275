package service

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/coreos/go-oidc/v3/oidc"
)

// ciClaims holds the claims of a CI job's ID token that Penstock reads.
type ciClaims struct {
	Ref     string `json:"ref"`
	RefType string `json:"ref_type"`

	// GitHub Actions
	Repository   string `json:"repository"`
	RepositoryID string `json:"repository_id"`
	EventName    string `json:"event_name"`
	RunID        string `json:"run_id"`

	// GitLab
	ProjectPath    string `json:"project_path"`
	ProjectID      string `json:"project_id"`
	JobProjectID   string `json:"job_project_id"` // differs from ProjectID for a merge request from a fork
	RefPath        string `json:"ref_path"`
	PipelineSource string `json:"pipeline_source"`
	JobID          string `json:"job_id"`
}

// ciJob is a CI job that runs for a branch of its own repository.
type ciJob struct{ repository, repositoryID, branch, id string }

// branchCauses lists, by provider, the causes of jobs that only someone with write access
// can bring about. Jobs for pull_request_target, workflow_run and comments also have the
// default branch as their ref, but a fork can cause them. GitLab gives merge request
// pipelines and their children the name of the source branch.
var branchCauses = map[string][]string{
	"github": {"push", "schedule", "workflow_dispatch", "repository_dispatch"},
	"gitlab": {"push", "schedule", "web", "api", "trigger", "pipeline"},
}

// job returns the job that the claims describe, or an error if it does not run for a
// branch.
func (c ciClaims) job(provider string) (ciJob, error) {
	job, ref, cause := ciJob{repository: c.Repository, repositoryID: c.RepositoryID, id: c.RunID}, c.Ref, c.EventName
	if provider == "gitlab" {
		job, ref, cause = ciJob{repository: c.ProjectPath, repositoryID: c.ProjectID, id: c.JobID}, c.RefPath, c.PipelineSource
	}
	var isBranch bool
	switch job.branch, isBranch = strings.CutPrefix(ref, "refs/heads/"); {
	case !slices.Contains(branchCauses[provider], cause):
		return job, fmt.Errorf("the job was started by %q, but only these can sign in: %s", cause, strings.Join(branchCauses[provider], ", "))
	case !isBranch || c.RefType != "branch":
		return job, fmt.Errorf("the job runs for %q, which is not a branch", ref)
	case c.JobProjectID != "" && c.JobProjectID != c.ProjectID:
		return job, errors.New("the job runs the code of a fork")
	}
	return job, nil
}

// unverifiedIssuer returns the issuer that a JWT claims, or "".
func unverifiedIssuer(token string) string {
	parts := strings.SplitN(token, ".", 4)
	if len(parts) != 3 {
		return ""
	}
	var claims struct {
		Issuer string `json:"iss"`
	}
	payload, err := base64.RawURLEncoding.DecodeString(parts[1])
	if err != nil || json.Unmarshal(payload, &claims) != nil {
		return ""
	}
	return claims.Issuer
}

const (
	ciIssuerTimeout    = 10 * time.Second
	ciIssuerRetryDelay = 5 * time.Second // keeps anonymous requests from flooding an unreachable issuer
)

// ciIssuer caches the discovery document and the keys of a token issuer.
type ciIssuer struct {
	mu       sync.Mutex
	provider *oidc.Provider
	err      error
	failedAt time.Time
}

func (i *ciIssuer) discover(ctx context.Context, url string) (*oidc.Provider, error) {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.provider == nil && time.Since(i.failedAt) >= ciIssuerRetryDelay {
		ctx = oidc.ClientContext(context.WithoutCancel(ctx), &http.Client{Timeout: ciIssuerTimeout})
		if i.provider, i.err = oidc.NewProvider(ctx, url); i.err != nil {
			i.failedAt = time.Now()
		}
	}
	return i.provider, i.err
}
