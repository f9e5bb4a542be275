package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"os"
	"os/signal"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/docker/go-units"
	"github.com/spf13/cobra"

	"github.com/penstock-cd/penstock/engine"
	"github.com/penstock-cd/penstock/events"
)

func (a *app) serverCommand() *cobra.Command {
	o := engine.Options{}
	var debug, noRemember bool
	var secret, oidcSecret, oidcDeviceSecret string
	cmd := &cobra.Command{
		Use:   "server",
		Short: "Run the engine, with an embedded or external NATS server",
		Long: `Runs the engine and, unless --nats is set, an embedded NATS server. All data is
stored in --data and is written to disk before a request is acknowledged. The
first start creates credentials for an administrator (admin.json, mode 0600),
which other commands find automatically, and for workers on this host
(worker.json).

--workflows watches a folder of definitions. A saved file takes effect within a
second, a file with errors is reported and changes nothing, and deleting a file
removes its definitions. It can also watch a Git repository:
git+https://HOST/REPOSITORY#BRANCH:PATH (or git+ssh://, git+file://). The
repository is polled every minute, and immediately after a webhook to
/v1/webhooks/git, using the Git and SSH configuration of the server's user.`,
		Example: `  penstock server --data ./data --workflows ./penstock
  penstock server --workflows git+ssh://git@git.acme.example/release.git#main:penstock
  penstock server --listen 0.0.0.0:4222 --nats-url nats://ci.acme.example:4222   for workers on other hosts
  penstock server --nats nats://nats-1:4222,nats://nats-2:4222 --creds /etc/penstock/creds   on an external NATS cluster
  penstock server --nats deployments/external.json            the same, configured in a file`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			dir, err := a.serverDataDir()
			if err != nil {
				return err
			}
			o.Dir, o.Log = dir, newLogger(a.stderr, debug)
			if o.WebhookSecret, err = readSecretFile("--webhook-secret", secret); err != nil {
				return err
			}
			if o.OIDC.Secret, err = readSecretFile("--oidc-secret-file", oidcSecret); err != nil {
				return err
			}
			if o.OIDC.DeviceSecret, err = readSecretFile("--oidc-device-secret-file", oidcDeviceSecret); err != nil {
				return err
			}
			if o.OIDC.DeviceClient != "" && o.OIDC.Issuer == "" || o.OIDC.DeviceSecret != "" && o.OIDC.DeviceClient == "" {
				return usagef("--oidc-device-secret-file requires --oidc-device-client, which requires --oidc-issuer")
			}
			if (o.OIDC.Issuer == "") != (o.OIDC.Client == "") {
				return usagef("--oidc-issuer and --oidc-client must be set together")
			}
			return a.serve(cmd.Context(), o, !noRemember)
		},
	}
	f := cmd.Flags()
	f.StringArrayVar(&o.Workflows, "workflows", nil, "folder `DIR` or repository git+URL#BRANCH:PATH of definitions to apply and watch; repeatable")
	f.DurationVar(&o.WorkflowsPoll, "workflows-poll", 0, "interval for polling definition repositories (default 1m)")
	f.StringVar(&secret, "webhook-secret", "", "`FILE` with the secret of the webhook that Git servers send after a push")
	f.StringVar(&o.Listen, "listen", "", "`ADDRESS` of the embedded NATS server (default 127.0.0.1:4222; port 0 picks a free port)")
	f.StringVar(&o.HTTP, "http", "", "`ADDRESS` of the HTTP API (default "+engine.DefaultHTTP+"; port 0 picks a free port, none disables it)")
	f.StringVar(&o.NATS, "nats-url", "", "`URL` at which others reach the NATS server, if different from --listen: from other hosts, behind a proxy")
	f.StringVar(&o.URL, "http-url", "", "`URL` at which others reach the HTTP API, if different from --http: behind a proxy, in a container")
	f.StringVar(&o.OIDC.Issuer, "oidc-issuer", "", "`URL` of the OpenID provider for signing in to the web console")
	f.StringVar(&o.OIDC.Client, "oidc-client", "", "client `ID` of this server at the OpenID provider")
	f.StringVar(&oidcSecret, "oidc-secret-file", "", "`FILE` with the OpenID client secret")
	f.StringVar(&o.OIDC.NameClaim, "oidc-username-claim", "email", "`CLAIM` that contains the user name used in Roles")
	f.StringVar(&o.OIDC.GroupsClaim, "oidc-groups-claim", "groups", "`CLAIM` that contains the user's groups, which Roles refer to as oidc:GROUP")
	f.StringSliceVar(&o.OIDC.Scopes, "oidc-scopes", nil, "`SCOPES` to request (default openid,profile,email)")
	f.BoolVar(&o.OIDC.TrustEmail, "oidc-trust-email", false, "accept email addresses that the OpenID provider does not mark as verified or unverified")
	f.StringVar(&o.OIDC.DeviceClient, "oidc-device-client", "", "client `ID` for penstock login, if the OpenID provider requires a separate or public client")
	f.StringVar(&oidcDeviceSecret, "oidc-device-secret-file", "", "`FILE` with the secret of --oidc-device-client, if it has one")
	f.StringVar(&o.TLSCert, "tls-cert", "", "PEM `FILE` with the TLS certificate and chain for both listeners; reloaded when it changes")
	f.StringVar(&o.TLSKey, "tls-key", "", "`FILE` with the private key for --tls-cert")
	f.StringVar(&o.TLSCA, "tls-ca", "", "`FILE` with the CA for --tls-cert, to include in credentials if clients do not already trust it")
	f.StringVar(&o.Sync, "sync", "always", "when to sync records to disk: always, or lazy (a power failure loses up to two minutes)")
	addExternalNATSFlags(cmd, &o)
	f.Var((*byteSize)(&o.MaxStore), "max-store", "maximum `BYTES` of stored data, such as 20GiB (default: 80% of the free disk space at the first start; with an external NATS server, its limit)")
	f.DurationVar(&o.KeepRecords, "keep-records", 24*time.Hour, "how long to keep the records of an ended run outside the audit log, which keeps them forever (negative: forever)")
	f.DurationVar(&o.Heartbeat, "heartbeat", 0, "interval between worker heartbeats (default 2s)")
	f.DurationVar(&o.HeartbeatTimeout, "heartbeat-timeout", 0, "time without a heartbeat after which a worker is considered lost (default 20s)")
	f.BoolVar(&debug, "debug", false, "enable debug logging")
	f.BoolVar(&noRemember, "no-remember", false, "do not let other commands find this server automatically")
	return cmd
}

// addExternalNATSFlags adds the flags that select an external NATS server instead of
// the embedded one.
func addExternalNATSFlags(cmd *cobra.Command, o *engine.Options) {
	f := cmd.Flags()
	f.StringVar(&o.External, "nats", "", "`URL` or JSON FILE of a NATS server to use instead of the embedded one; URLs are separated by commas")
	f.StringVar(&o.Creds, "creds", "", "`DIR` with ACCOUNT.creds for each of ENGINE, WORK_default, NOTIFY and EXT_default ($NATS_CREDS)")
	f.StringVar(&o.Context, "context", "", "`NAME` of the nats client's contexts: NAME, NAME-work, NAME-notify and NAME-ext ($NATS_CONTEXT)")
	f.IntVar(&o.Replicas, "replicas", 0, "number of replicas for each stream (default: unchanged; 3 on a new cluster of three servers)")
	f.BoolVar(&o.Strict, "strict", false, "reject a NATS server that could lose acknowledged data because it has fewer than three replicas or does not sync to disk")
}

// minSecretLength is the minimum length of a secret read from a file.
const minSecretLength = 16

// readSecretFile reads a secret from a file. It returns "" if file is empty.
func readSecretFile(flag, file string) (string, error) {
	if file == "" {
		return "", nil
	}
	p, err := os.ReadFile(file)
	if err != nil {
		return "", usagef("%s: %v", flag, err)
	}
	text, err := events.Text(p)
	if err != nil {
		return "", usagef("%s %s: %v", flag, file, err)
	}
	secret := strings.TrimSpace(string(text))
	if len(secret) < minSecretLength {
		return "", usagef("%s: the secret in %s has %d characters; at least %d are required", flag, file, len(secret), minSecretLength).
			withHint("openssl rand -hex 32 > %s", file)
	}
	return secret, nil
}

// serverDataDir returns the server's data directory: --data, $PENSTOCK_DATA, or the
// user's default.
func (a *app) serverDataDir() (string, error) {
	if dir := cmp.Or(a.dataFlag, os.Getenv("PENSTOCK_DATA")); dir != "" {
		return filepath.Abs(dir)
	}
	if dir := os.Getenv("XDG_DATA_HOME"); dir != "" {
		return filepath.Join(dir, "penstock"), nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", fmt.Errorf("cannot determine the data directory: %w; specify one with --data", err)
	}
	return filepath.Join(home, ".local", "share", "penstock"), nil
}

// serve runs an engine and prints its addresses. If the engine exits because a
// stream in its store stopped accepting writes, serve restarts it with backoff,
// which recovers the store once the disk allows it.
func (a *app) serve(ctx context.Context, o engine.Options, remember bool) error {
	remembered := false
	admin := filepath.Join(o.Dir, engine.AdminFile)
	defer func() {
		if remembered {
			_ = markServerStopped(admin) // best effort: other commands also probe the server
		}
	}()
	err := a.serveOnce(ctx, o, func(e *engine.Engine) error {
		if remember {
			if err := rememberServer(admin, o.Workflows...); err != nil {
				a.noteOrLog(o.Log, "other commands will not find this server automatically: "+err.Error())
			} else {
				remembered = true
			}
		}
		return a.printServerReady(e, o)
	})
	for delay := time.Second; errors.Is(err, engine.ErrFrozen) && ctx.Err() == nil; delay = min(2*delay, time.Minute) {
		o.Log.Error("restarting the engine", "in", delay, "error", err)
		select {
		case <-time.After(delay):
		case <-ctx.Done():
			return nil
		}
		start := time.Now()
		restartErr := a.serveOnce(ctx, o, func(*engine.Engine) error { return nil })
		if time.Since(start) > time.Hour { // the engine had recovered, so reset the backoff
			delay = time.Second
		}
		if restartErr == nil {
			return nil
		}
		err = fmt.Errorf("%w: %w", engine.ErrFrozen, restartErr) // keep retrying, whatever the new error is
	}
	return err
}

// serveOnce runs an engine until it exits. It calls ready once the engine is
// serving.
func (a *app) serveOnce(ctx context.Context, o engine.Options, ready func(*engine.Engine) error) error {
	o.Owned = true
	e, err := engine.New(o)
	if err != nil {
		return err
	}
	done := make(chan error, 1)
	go func() { done <- e.Run(ctx) }()
	select {
	case err := <-done:
		return withServerStartHint(ignoreCanceled(ctx, err), o.Dir)
	case <-e.Ready():
	}
	if err := ready(e); err != nil {
		return err
	}
	return ignoreCanceled(ctx, <-done)
}

// printServerReady prints the engine's addresses, data directory and admin
// credential.
func (a *app) printServerReady(e *engine.Engine, o engine.Options) error {
	info := e.Info()
	admin := filepath.Join(o.Dir, engine.AdminFile)
	if !fileExists(admin) { // another engine in the installation created it
		admin = "none"
	}
	if a.output == "json" {
		if err := a.printJSON(info); err != nil {
			return err
		}
	} else {
		printFields(a.stdout, "", "Server", "ready", "NATS", info.NATS, "HTTP", cmp.Or(info.HTTP, "none"), "Data", o.Dir, "Credential", admin)
		if isTerminal(a.stderr) && o.External == "" && o.Creds == "" && o.Context == "" { // with external NATS, workers need that server's credentials
			a.printNote("next: penstock worker --data %s", shellQuote(o.Dir))
		}
	}
	return nil
}

// noteOrLog prints text as a plain line on a terminal, and logs it otherwise, so
// that redirected stderr contains only log records.
func (a *app) noteOrLog(log *slog.Logger, text string) {
	if isTerminal(a.stderr) {
		a.printNote("%s", text)
		return
	}
	log.Info(text)
}

// withServerStartHint adds a hint to an error caused by a data directory or address
// that is already in use.
func withServerStartHint(err error, dir string) error {
	if err == nil {
		return nil
	}
	f := &failure{exitCode: exitFailed, code: "failed", message: stripControlChars(err.Error())}
	switch {
	case errors.Is(err, engine.ErrDataDirInUse):
		return f.withHint("a server is already running: penstock status --data %s", shellQuote(dir))
	case strings.Contains(err.Error(), syscall.EADDRINUSE.Error()):
		hint := "to use other addresses: --listen 127.0.0.1:4223 --http 127.0.0.1:8421"
		for _, s := range reachableServers(listLocalServers()) {
			hint = fmt.Sprintf("this running server may be using the address: penstock status --data %s\n", shellQuote(s.dataDir())) + hint
		}
		return f.withHint("%s", hint)
	}
	return err
}

// ignoreCanceled returns nil if err results from canceling ctx, as in a normal
// shutdown, and err otherwise.
func ignoreCanceled(ctx context.Context, err error) error {
	if err == nil || errors.Is(err, context.Canceled) && ctx.Err() != nil {
		return nil
	}
	return err
}

// newLogger returns a logger that writes text to a terminal and JSON otherwise.
func newLogger(w io.Writer, debug bool) *slog.Logger {
	level := slog.LevelInfo
	if debug {
		level = slog.LevelDebug
	}
	opts := &slog.HandlerOptions{Level: level}
	if isTerminal(w) {
		return slog.New(slog.NewTextHandler(w, opts))
	}
	return slog.New(slog.NewJSONHandler(w, opts))
}

// exitOnSecondSignal waits for ctx to be canceled, then exits immediately on the
// next signal instead of draining.
func exitOnSecondSignal(ctx context.Context, w io.Writer) {
	<-ctx.Done()
	ch := make(chan os.Signal, 1)
	signal.Notify(ch, os.Interrupt, syscall.SIGTERM)
	sig := <-ch
	fmt.Fprintln(w, "stopped immediately")
	os.Exit(exitCodeForSignal(sig))
}

// splitList splits a comma- or space-separated list.
func splitList(s string) []string {
	return strings.FieldsFunc(s, func(r rune) bool { return r == ',' || r == ' ' })
}

// byteSize is a flag for a number of bytes: 20000000, 20GB or 20GiB.
type byteSize int64

func (b *byteSize) String() string { return strconv.FormatInt(int64(*b), 10) }

func (*byteSize) Type() string { return "bytes" }

func (b *byteSize) Set(text string) error {
	parse := units.FromHumanSize // decimal units: 1 GB is 10^9 bytes
	if strings.Contains(strings.ToLower(text), "ib") {
		parse = units.RAMInBytes
	}
	n, err := parse(text)
	if err != nil || n <= 0 {
		return errors.New("must be a number of bytes, for example 20GB or 20GiB")
	}
	*b = byteSize(n)
	return nil
}
