package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"

	"github.com/spf13/cobra"
	"golang.org/x/oauth2"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

func (a *app) loginCommand() *cobra.Command {
	out, ci := "", false
	cmd := &cobra.Command{
		Use:   "login [URL]",
		Short: "Sign in through a server's OpenID provider",
		Long: `Signs you in to the server at URL through its OpenID provider. Open the printed
link on any device and confirm the code. Other commands then use your
credential, which expires after 12 hours.

With --ci, a GitHub Actions or GitLab job signs in with its own ID token, for
one hour. A ci entry of a user in Roles must cover its repository and branch.`,
		Example: `  penstock login https://penstock.acme.example
  penstock login                                 use the last login's server, or the local one`,
		RunE: func(cmd *cobra.Command, arg []string) error {
			own, err := loginFile()
			if err != nil {
				return err
			}
			file, url := cmp.Or(out, own), strings.Join(arg, "")
			if last, err := bus.ReadCredential(own); err == nil {
				url = cmp.Or(url, last.HTTP)
			}
			logIn := a.logIn
			if ci {
				logIn = a.logInCI
			}
			cred, err := logIn(cmd.Context(), strings.TrimSuffix(cmp.Or(url, "http://"+engine.DefaultHTTP), "/"))
			if err != nil {
				return err
			}
			if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
				return err
			}
			if err := cred.Write(file); err != nil {
				return err
			}
			a.printNote("signed in as %s; the credential %s", cred.Name, a.describeExpiry(cred))
			return nil
		},
	}
	cmd.Flags().BoolVar(&ci, "ci", false, "sign in with the ID token of the current CI job")
	cmd.Flags().StringVar(&out, "out", "", "`FILE` to write the credential to, instead of the default location")
	return cmd
}

// sourceLogin labels a credential that was found in the file that penstock login
// writes.
const sourceLogin = "penstock login"

// loginFile returns the path of the credential from the last login.
func loginFile() (string, error) {
	dir, err := stateDir()
	return filepath.Join(dir, "login.json"), err
}

// logIn obtains a credential with the OAuth device flow (RFC 8628).
func (a *app) logIn(ctx context.Context, url string) (*bus.Credential, error) {
	config := oauth2.Config{ClientID: "penstock", Endpoint: oauth2.Endpoint{DeviceAuthURL: url + "/signin/device", TokenURL: url + "/signin/device/token", AuthStyle: oauth2.AuthStyleInParams}}
	auth, err := config.DeviceAuth(ctx)
	if err != nil {
		return nil, loginFailure(url, err)
	}
	page := cmp.Or(auth.VerificationURIComplete, auth.VerificationURI)
	a.printNote("open %s\nand confirm the code %s", page, auth.UserCode)
	if a.interactive {
		_ = a.openBrowser(ctx, page) // the user can open the printed link instead
	}
	token, err := config.DeviceAccessToken(ctx, auth)
	if err != nil {
		return nil, loginFailure(url, err)
	}
	text, err := json.Marshal(token.Extra("credential"))
	if err != nil {
		return nil, err
	}
	var cred bus.Credential
	if err := events.DecodeJSON(text, &cred); err != nil || cred.Token == "" {
		return nil, loginFailure(url, errors.New("the server returned no credential"))
	}
	return &cred, nil
}

// loginFailure converts a device flow error to a failure.
func loginFailure(url string, err error) error {
	f := &failure{exitCode: exitFailed, code: "failed", message: fmt.Sprintf("cannot sign in at %s: %s", url, stripControlChars(err.Error()))}
	oauthErr, ok := errors.AsType[*oauth2.RetrieveError](err)
	switch {
	case !ok:
		return f
	case oauthErr.ErrorCode == "":
		f.message = url + " has no OpenID provider configured"
		return f.withHint("an administrator can configure one with penstock server --oidc-issuer, or create a credential: penstock auth user add NAME")
	}
	f.exitCode, f.code, f.message = exitDenied, events.CodeDenied, fmt.Sprintf("cannot sign in at %s: %s", url, stripControlChars(cmp.Or(oauthErr.ErrorDescription, oauthErr.ErrorCode)))
	return f
}

func (a *app) logoutCommand() *cobra.Command {
	return &cobra.Command{
		Use: "logout", Short: "Sign out and revoke the credential from penstock login", Example: "  penstock logout",
		RunE: func(cmd *cobra.Command, _ []string) error {
			file, err := loginFile()
			if err != nil {
				return err
			}
			cred, err := bus.ReadCredential(file)
			if err != nil {
				a.printNote("you are not signed in")
				return nil
			}
			if a.now().Before(cred.Expires) { // an expired credential needs no revocation
				if err := a.logOut(cmd.Context(), cred); err != nil {
					return err
				}
			}
			if err := os.Remove(file); err != nil {
				return err
			}
			a.printNote("signed out")
			return nil
		},
	}
}

// logOut signs out over HTTP, as a browser does. On the bus, the connection would be
// revoked before the response arrived.
func (a *app) logOut(ctx context.Context, cred *bus.Credential) error {
	transport, err := newHTTPTransport(cred)
	if err != nil {
		return err
	}
	ctx, cancel := a.withRequestTimeout(ctx)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, cred.HTTP+"/signout", nil)
	if err != nil {
		return err
	}
	r.AddCookie(&http.Cookie{Name: "penstock", Value: cred.Token})
	resp, err := transport.RoundTrip(r)
	if err != nil {
		return fmt.Errorf("cannot sign out, so the credential stays valid until %s: %w", a.formatTime(cred.Expires), err)
	}
	resp.Body.Close()
	if resp.StatusCode != http.StatusSeeOther {
		return fmt.Errorf("cannot sign out, so the credential stays valid until %s: %s returned %s", a.formatTime(cred.Expires), r.URL, resp.Status)
	}
	return nil
}
