package main

import (
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// adminFile is the name of the administrator's credential file in a server's data
// directory.
const adminFile = "admin.json"

// localDataDir is the data directory to look for in the working directory.
const localDataDir = ".penstock"

// Labels for where a credential came from, when the user specified its data
// directory.
const (
	sourceDataFlag = "--data"
	sourceDataEnv  = "$PENSTOCK_DATA"
)

// credentialLocation is a path where a credential may be found. If explicit is set,
// the user specified it, so it must exist and no other location is tried.
type credentialLocation struct {
	path, source string
	explicit     bool
	server       *localServer // set if the credential belongs to a discovered local server
}

// credentialLocations returns the locations to search for a credential, in priority
// order.
func (a *app) credentialLocations() []credentialLocation {
	var list []credentialLocation
	add := func(path, from string, explicit bool) {
		if path != "" {
			list = append(list, credentialLocation{path: path, source: from, explicit: explicit})
		}
	}
	add(a.credentialFlag, "--credential", true)
	if a.dataFlag != "" { // flags take precedence over environment variables
		add(filepath.Join(a.dataFlag, adminFile), sourceDataFlag, true)
	}
	add(os.Getenv("PENSTOCK_CREDENTIAL"), "$PENSTOCK_CREDENTIAL", true)
	if dir := os.Getenv("PENSTOCK_DATA"); dir != "" {
		add(filepath.Join(dir, adminFile), sourceDataEnv, true)
	}
	add(filepath.Join(localDataDir, adminFile), "the working directory", false)
	if file, err := loginFile(); err == nil {
		add(file, sourceLogin, false)
	}
	return list
}

// findCredential returns the credential to use and where it was found.
func (a *app) findCredential() (*bus.Credential, credentialLocation, error) {
	var searched []string
	places := a.credentialLocations()
	if !slices.ContainsFunc(places, func(p credentialLocation) bool { return p.explicit || fileExists(p.path) }) {
		if p, ok := a.findLocalServer(); ok {
			places = append(places, p)
		}
	}
	for _, p := range places {
		c, err := bus.ReadCredential(p.path)
		if err == nil {
			return bus.FromEnvironment(c), p, nil
		}
		missing := !fileExists(p.path)
		if p.explicit || !missing {
			f := &failure{exitCode: exitDenied, code: "no_credential", message: fmt.Sprintf("%s (from %s)", err, p.source)}
			if missing && (p.source == sourceDataFlag || p.source == sourceDataEnv) {
				f.hint = "the server creates this file when it starts: penstock server --data " + shellQuote(filepath.Dir(p.path))
			}
			return nil, p, f
		}
		searched = append(searched, p.path)
	}
	if c := bus.FromEnvironment(nil); c != nil {
		return c, credentialLocation{source: "$NATS_URL"}, nil
	}
	searched = append([]string{"--credential, $PENSTOCK_CREDENTIAL, --data and $PENSTOCK_DATA, which are not set"}, searched...)
	if pointer, err := lastServerFile(); err == nil {
		if _, err := lastServerCredential(); err != nil {
			searched = append(searched, pointer+", which points to the most recently started server")
		}
	}
	f := &failure{exitCode: exitDenied, code: "no_credential",
		message: "no credential found; searched\n  " + strings.Join(searched, "\n  ")}
	return nil, credentialLocation{}, f.withHint("to start a server: penstock server\nto use a credential that you received: --credential FILE")
}

// newHTTPTransport returns a transport for a single HTTP request to the credential's
// server.
func newHTTPTransport(cred *bus.Credential) (*http.Transport, error) {
	secure, err := cred.TLS()
	return &http.Transport{Proxy: http.ProxyFromEnvironment, TLSClientConfig: secure, DisableKeepAlives: true}, err
}

// fileExists reports whether path exists, even if it is unreadable.
func fileExists(path string) bool {
	_, err := os.Stat(path)
	return !errors.Is(err, fs.ErrNotExist)
}

// credentialView is the output of penstock credential. It contains no secret.
type credentialView struct {
	File string `json:"file"`
	From string `json:"from"`
	Kind string `json:"kind"`
	Name string `json:"name"`
	Pool string `json:"pool,omitempty"`
	NATS string `json:"nats"`
	HTTP string `json:"http,omitempty"`

	Expires time.Time `json:"expires,omitzero"` // expiration time at the time the credential was issued
}

func (a *app) credentialCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "credential",
		Short: "Show which credential is used, and where it comes from",
		Long: `Shows which credential other commands use. The first match in this list wins:

  --credential FILE or --data DIR
  $PENSTOCK_CREDENTIAL
  $PENSTOCK_DATA/admin.json
  ./.penstock/admin.json
  the last penstock login
  the server on this machine that watches this folder,
  or else the most recently started one

$NATS_URL, $NATS_USER, $NATS_PASSWORD, $NATS_CREDS and $NATS_CA override the
file. A credential file is also a context file for the nats command.`,
		Example: `  penstock credential
  penstock credential --credential marta.json
  export PENSTOCK_CREDENTIAL=marta.json`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			c, p, err := a.findCredential()
			if err != nil {
				return err
			}
			file := p.path
			if abs, err := filepath.Abs(file); err == nil && file != "" {
				file = abs
			}
			view := credentialView{File: file, From: p.source, Kind: c.Kind, Name: c.Name, Pool: c.Pool, NATS: c.URL, HTTP: c.HTTP, Expires: c.Expires}
			return printResult(a, view, func(credentialView) {
				ends := ""
				if !c.Expires.IsZero() {
					ends = a.formatRelativeTime(&c.Expires, "left")
				}
				printFields(a.stdout, "", "File", file, "From", p.source, "Identity", joinWords(c.Kind, c.Name), "Pool", c.Pool, "NATS", c.URL, "HTTP", c.HTTP, "Expires", ends)
				if file != "" {
					a.printNATSHints(file, c)
				}
			})
		},
	}
}

// printNATSHints prints how to use the credential file with the nats command.
func (a *app) printNATSHints(file string, c *bus.Credential) {
	a.printNote("\nThe nats command can use the same file as a context:")
	a.printNote("  cp %s ~/.config/nats/context/penstock.json", shellQuote(file))
	switch c.Kind {
	case "publisher":
		subject := events.IngressSubject(events.DefaultTenant, c.Name, "KEY", "TYPE")
		a.printNote("  nats --context penstock publish %s \"$(cat event.json)\"", subject)
	case "user", "admin":
		a.printNote("  nats --context penstock subscribe 'penstock.live.>'")
	}
}

// warnIfCredentialExpiring warns an interactive user, at most once a day, that the
// credential expires soon.
func (a *app) warnIfCredentialExpiring() {
	if a.expiringCredential == nil || !a.interactive || a.output == "json" {
		return
	}
	dir, err := stateDir()
	if err != nil {
		return
	}
	today, name := a.now().UTC().Format(time.DateOnly), filepath.Join(dir, "warned", events.Token(a.expiringCredential.Kind+":"+a.expiringCredential.Name))
	if before, err := os.ReadFile(name); err == nil && string(before) == today {
		return
	}
	if writePrivateFile(name, []byte(today)) != nil { // without the marker file, the warning would repeat every time
		return
	}
	a.printNote("your credential expires at %s; ask an administrator to renew it: penstock auth %s renew %s", a.formatTime(a.expiringCredential.ExpiresAt), a.expiringCredential.Kind, shellQuote(a.expiringCredential.Name))
}
