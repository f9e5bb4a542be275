package main

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine"
)

// healthTimeout is the default timeout of penstock healthcheck.
const healthTimeout = 5 * time.Second

// healthcheckCommand is for containers and supervisors that have no shell or HTTP
// client. It needs no credential.
func (a *app) healthcheckCommand() *cobra.Command {
	url := "http://" + engine.DefaultHTTP + "/readyz"
	cmd := &cobra.Command{
		Use:   "healthcheck",
		Short: "Check whether a server is ready, for containers",
		Long: `Requests a URL once and exits with 0 if the response status is 200. It needs no
credential or shell, so it works as the health check of images built FROM
scratch.`,
		Example: `  penstock healthcheck
  penstock healthcheck --url http://127.0.0.1:8222/healthz    check a local NATS server`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			ctx, cancel := context.WithTimeout(cmd.Context(), cmp.Or(max(a.timeout, 0), healthTimeout))
			defer cancel()
			body, err := checkHealth(ctx, url)
			if err != nil {
				return &failure{exitCode: exitFailed, code: "not_ready", message: stripControlChars(err.Error())}
			}
			return printResult(a, map[string]string{"url": url, "answer": body}, func(map[string]string) { fmt.Fprintln(a.stdout, body) })
		},
	}
	cmd.Flags().StringVar(&url, "url", url, "URL to request: /readyz, or /livez to check only that the process responds")
	return cmd
}

// checkHealth requests url and returns the response body if the status is 200.
func checkHealth(ctx context.Context, url string) (string, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return "", fmt.Errorf("healthcheck: %w", err)
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return "", fmt.Errorf("healthcheck: no response: %w", err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	if err != nil {
		return "", fmt.Errorf("healthcheck: %s: %w", url, err)
	}
	text := stripControlChars(string(bytes.TrimSpace(body)))
	if resp.StatusCode != http.StatusOK {
		if why := strings.TrimSuffix(url, "/readyz"); why != url { // ?verbose gives local clients more detail
			if _, err := checkHealth(ctx, url+"?verbose"); err != nil {
				return "", err
			}
		}
		return "", fmt.Errorf("healthcheck: %s returned %s: %s", url, resp.Status, text)
	}
	return text, nil
}
