package broker

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/synadia-io/orbit.go/natscontext"

	"github.com/penstock-cd/penstock/events"
)

// External describes an external NATS server or cluster.
type External struct {
	URL  string `json:"url"`            // one or more server URLs, separated by commas
	CA   string `json:"ca,omitempty"`   // path of a CA bundle
	Cert string `json:"cert,omitempty"` // path of the engine's client certificate, if the server requires one
	Key  string `json:"key,omitempty"`  // path of the client certificate's private key
	// Accounts are the engine's logins by account: ENGINE, WORK_default, NOTIFY and
	// EXT_default. An optional SYS login lets the engine check the servers' storage
	// settings.
	Accounts map[string]Login `json:"accounts"`
	// AccountKeys are the public keys of the accounts in which the engine has no login
	// (USERS). They are needed in operator mode, where accounts are named by key.
	AccountKeys map[string]string `json:"accountKeys,omitempty"`
}

// Login is one of: a user and password, a NATS credentials file, or a context
// of the nats command line client. $NAME in a password stands for that
// environment variable.
type Login struct {
	User     string `json:"user,omitempty"`
	Password string `json:"password,omitempty"`
	Creds    string `json:"creds,omitempty"`   // path of a NATS credentials file
	Context  string `json:"context,omitempty"` // name of a nats CLI context
}

// engineAccounts lists the accounts in which the engine needs a login, each with the
// suffix for its user and context names.
var engineAccounts = []struct{ account, suffix string }{
	{events.AccountEngine, ""}, {events.AccountWork, "-work"}, {events.AccountNotify, "-notify"}, {events.AccountExt, "-ext"},
}

// engineName is the engine's default user name in ENGINE.
const engineName = "engine"

// usersKeyEnv is the environment variable that holds the public key of USERS.
const usersKeyEnv = "PENSTOCK_USERS_ACCOUNT"

// FindExternal determines the external server and the engine's logins from command-line
// flags and the nats client's environment variables. It returns nil if no flag is set,
// which selects the embedded server.
//
// nats is the path of a JSON file that contains an External, or a comma-separated list
// of URLs. With URLs, the four logins come from the first of these that is set: creds,
// a directory with a credentials file for each account; natsContext, the base name of
// four nats client contexts; the user in the URL; NATS_CREDS; NATS_USER with
// NATS_PASSWORD; NATS_CONTEXT.
//
// Environment variables alone never switch an engine to another server, because its
// data would appear to be gone. One of the three arguments must be set.
func FindExternal(nats, creds, natsContext string) (*External, error) {
	if nats == "" && creds == "" && natsContext == "" {
		return nil, nil
	}
	if creds != "" && natsContext != "" {
		return nil, errors.New("external nats server: --creds and --context both set the engine's login; use only one")
	}
	if isFile(nats) {
		if creds != "" || natsContext != "" {
			return nil, fmt.Errorf("external nats server: %s already sets the engine's login; use --creds and --context only with a URL", nats)
		}
		x, err := ReadExternal(nats)
		if err != nil {
			return nil, err
		}
		// Use environment variables for any settings that are still unset.
		x.URL, x.CA = cmp.Or(x.URL, os.Getenv("NATS_URL")), cmp.Or(x.CA, os.Getenv("NATS_CA"))
		x.Cert, x.Key = cmp.Or(x.Cert, os.Getenv("NATS_CERT")), cmp.Or(x.Key, os.Getenv("NATS_KEY"))
		return x, nil
	}
	x := &External{URL: cmp.Or(nats, os.Getenv("NATS_URL")), CA: os.Getenv("NATS_CA"), Cert: os.Getenv("NATS_CERT"), Key: os.Getenv("NATS_KEY"),
		Accounts: map[string]Login{}, AccountKeys: map[string]string{}}
	if key := os.Getenv(usersKeyEnv); key != "" {
		x.AccountKeys[events.AccountUsers] = key
	}
	urlLogin, err := x.extractURLLogin()
	switch {
	case err != nil:
		return nil, err
	case creds != "":
		return x, x.useCredsDir(creds)
	case natsContext != "":
		return x, x.useContexts(natsContext)
	case urlLogin != nil:
		return x, x.usePassword(urlLogin.User, urlLogin.Password)
	case os.Getenv("NATS_CREDS") != "":
		return x, x.useCredsDir(os.Getenv("NATS_CREDS"))
	case os.Getenv("NATS_PASSWORD") == "" && os.Getenv("NATS_CONTEXT") != "":
		return x, x.useContexts(os.Getenv("NATS_CONTEXT"))
	}
	return x, x.usePassword(os.Getenv("NATS_USER"), os.Getenv("NATS_PASSWORD"))
}

// isFile reports whether s is a file path rather than a list of URLs.
func isFile(s string) bool {
	if strings.Contains(s, "://") || s == "" {
		return false
	}
	_, err := os.Stat(s)
	return err == nil || filepath.Ext(s) == ".json"
}

// ReadExternal reads a JSON file with an External.
func ReadExternal(path string) (*External, error) {
	p, err := os.ReadFile(path)
	if err != nil {
		return nil, fmt.Errorf("external nats server: %w", err)
	}
	var x External
	d := json.NewDecoder(bytes.NewReader(p))
	d.DisallowUnknownFields()
	if err := d.Decode(&x); err != nil {
		return nil, fmt.Errorf("external nats server: %s: invalid JSON (see deployments/external.json for the format): %w", path, err)
	}
	return &x, nil
}

// extractURLLogin removes the login from the URLs and returns it. Otherwise the client
// would use it for every account.
func (x *External) extractURLLogin() (*Login, error) {
	var urlLogin *Login
	var list []string
	for entry := range strings.SplitSeq(x.URL, ",") {
		if entry = strings.TrimSpace(entry); entry == "" {
			continue
		}
		if !strings.Contains(entry, "://") {
			entry = "nats://" + entry
		}
		u, err := url.Parse(entry)
		if err != nil || u.Host == "" {
			return nil, fmt.Errorf("external nats server: %q is neither a file nor a URL such as nats://nats.acme.example:4222", entry)
		}
		if u.User != nil && urlLogin == nil {
			password, _ := u.User.Password()
			urlLogin = &Login{User: u.User.Username(), Password: password}
		}
		u.User = nil
		list = append(list, u.String())
	}
	x.URL = strings.Join(list, ",")
	return urlLogin, nil
}

// useCredsDir takes the logins from a directory that contains ACCOUNT.creds or, in the
// nsc layout, ACCOUNT/USER.creds.
func (x *External) useCredsDir(dir string) error {
	st, err := os.Stat(dir)
	if err != nil {
		return fmt.Errorf("external nats server: credentials: %w", err)
	}
	if !st.IsDir() {
		return fmt.Errorf("external nats server: credentials: %s is a single file, which covers only one account; specify a directory that contains ENGINE.creds, WORK_default.creds, NOTIFY.creds and EXT_default.creds", dir)
	}
	find := func(account, user string) (path string, err error) {
		for _, path = range []string{filepath.Join(dir, account+".creds"), filepath.Join(dir, account, user+".creds")} {
			if _, err = os.Stat(path); err == nil {
				return path, nil
			}
		}
		return path, err
	}
	for _, n := range engineAccounts {
		path, err := find(n.account, engineName+n.suffix)
		if err != nil {
			return fmt.Errorf("external nats server: no credentials for account %s: found neither %s.creds nor %s/%s.creds in %s", n.account, n.account, n.account, engineName+n.suffix, dir)
		}
		x.Accounts[n.account] = Login{Creds: path}
	}
	if path, err := find(events.AccountSystem, "sys"); err == nil {
		x.Accounts[events.AccountSystem] = Login{Creds: path}
	}
	key, err := os.ReadFile(filepath.Join(dir, events.AccountUsers+".pub"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return fmt.Errorf("external nats server: credentials: %w", err)
	}
	x.AccountKeys[events.AccountUsers] = strings.TrimSpace(string(key))
	return nil
}

// useContexts selects a context for each account: name, name-work, and so on.
func (x *External) useContexts(name string) error {
	for _, n := range engineAccounts {
		x.Accounts[n.account] = Login{Context: name + n.suffix}
	}
	if sys := name + "-sys"; hasContext(sys) {
		x.Accounts[events.AccountSystem] = Login{Context: sys}
	}
	return nil
}

func hasContext(name string) bool {
	dir := os.Getenv("XDG_CONFIG_HOME")
	if dir == "" {
		home, _ := os.UserHomeDir()
		dir = filepath.Join(home, ".config")
	}
	_, err := os.Stat(filepath.Join(dir, "nats", "context", name+".json"))
	return err == nil
}

// usePassword selects the conventional users (user, user-work, and so on), which share
// one password.
func (x *External) usePassword(user, password string) error {
	user, password = cmp.Or(user, engineName), cmp.Or(password, os.Getenv("PENSTOCK_ENGINE_PASSWORD"))
	if password == "" {
		return errors.New("external nats server: no login is configured for the engine: pass --creds DIR or --context NAME, or set NATS_PASSWORD to the password of the users " +
			"engine, engine-work, engine-notify and engine-ext")
	}
	for _, n := range engineAccounts {
		x.Accounts[n.account] = Login{User: user + n.suffix, Password: escapePassword(password)}
	}
	if sys := os.Getenv("PENSTOCK_SYS_PASSWORD"); sys != "" {
		x.Accounts[events.AccountSystem] = Login{User: "sys", Password: escapePassword(sys)}
	}
	return nil
}

// escapePassword escapes a password so that expandPassword returns it unchanged.
func escapePassword(password string) string {
	return strings.ReplaceAll(password, "$", "${PENSTOCK_DOLLAR}")
}

func expandPassword(password string) string {
	return os.Expand(password, func(name string) string {
		if name == "PENSTOCK_DOLLAR" {
			return "$"
		}
		return os.Getenv(name)
	})
}

// dial connects with the login of an account.
func (x *External) dial(account string, opts ...nats.Option) (*nats.Conn, error) {
	login, ok := x.Accounts[account]
	if !ok || login == (Login{}) {
		return nil, fmt.Errorf("external nats server: no login is configured for account %s (user and password, creds, or a context); the engine needs one in each of ENGINE, WORK_default, NOTIFY and EXT_default", account)
	}
	opts = append(opts, nats.Timeout(5*time.Second))
	if x.CA != "" {
		opts = append(opts, nats.RootCAs(x.CA))
	}
	if x.Cert != "" || x.Key != "" {
		opts = append(opts, nats.ClientCert(x.Cert, x.Key))
	}
	var nc *nats.Conn
	var err error
	who := ""
	switch {
	case login.Context != "":
		who = fmt.Sprintf("the login from context %q", login.Context)
		nc, err = x.dialContext(login.Context, opts)
	case x.URL == "":
		return nil, errors.New("external nats server: no URL is configured; set it with --nats, NATS_URL, or \"url\" in the file")
	case login.Creds != "":
		who = fmt.Sprintf("the login from %s", login.Creds)
		nc, err = nats.Connect(x.URL, append([]nats.Option{nats.UserCredentials(login.Creds)}, opts...)...)
	default:
		who = fmt.Sprintf("user %q", login.User)
		nc, err = nats.Connect(x.URL, append([]nats.Option{nats.UserInfo(login.User, expandPassword(login.Password))}, opts...)...)
	}
	if errors.Is(err, nats.ErrAuthorization) {
		return nil, fmt.Errorf("external nats server: account %s: %s was rejected; check the login here and in the server's configuration (penstock admin bootstrap prints the required configuration): %w", account, who, err)
	}
	if err != nil {
		return nil, fmt.Errorf("external nats server: account %s: cannot connect with %s; check that the server is running and the address is correct: %w", account, who, err)
	}
	return nc, nil
}

// dialContext connects using a nats client context. An explicit URL overrides the
// context's.
func (x *External) dialContext(name string, opts []nats.Option) (*nats.Conn, error) {
	if x.URL != "" {
		opts = append([]nats.Option{withServers(x.URL)}, opts...)
	}
	nc, settings, err := natscontext.Connect(name, opts...)
	if err == nil && (settings.JSDomain != "" || settings.JSAPIPrefix != "") {
		nc.Close()
		return nil, errors.New("the context sets a JetStream domain or API prefix, but the engine only uses the account that it logs in to")
	}
	return nc, err
}

// withServers returns an option that replaces the list of servers.
func withServers(urls string) nats.Option {
	return func(o *nats.Options) error {
		o.Servers = strings.Split(urls, ",")
		return nil
	}
}

func (b *Broker) connectExternal(ctx context.Context) error {
	x := b.opts.External
	b.url, b.maxStore = x.URL, b.opts.MaxStore
	b.accountKeys = maps.Clone(x.AccountKeys)
	if b.accountKeys == nil {
		b.accountKeys = map[string]string{}
	}
	conns := b.conns()
	for _, n := range engineAccounts {
		nc, err := x.dial(n.account, b.connOptions(n.account)...)
		if err != nil {
			return err
		}
		*conns[n.account] = nc
		check := func(ctx context.Context) error { return b.checkAccount(ctx, nc, n.account) }
		if err := b.awaitLeader(ctx, check); err != nil {
			return fmt.Errorf("external nats server %s, account %s: %w", nc.ConnectedUrlRedacted(), n.account, err)
		}
	}
	b.url = cmp.Or(b.url, b.Engine.ConnectedUrlRedacted())
	if users := b.accountKeys[events.AccountUsers]; isAccountKey(b.accountKeys[events.AccountWork]) && !isAccountKey(users) {
		return fmt.Errorf("external nats server %s is in operator mode, which identifies accounts by public key, but the key of account USERS is %q: "+
			"put its public key (56 letters and digits, starting with A) in USERS.pub next to the credentials, in %s, or under accountKeys in the file", b.url, users, usersKeyEnv)
	}
	if err := b.awaitLeader(ctx, b.checkStoreFormat); err != nil {
		return err
	}
	if err := b.awaitLeader(ctx, b.checkCluster); err != nil {
		return err
	}
	err := b.awaitLeader(ctx, b.discoverMaxStore)
	if isClusterIncomplete(err) { // a server that is down must not block startup
		b.warnUnknownLimit(err)
		err = nil
	}
	return err
}

// AccountName returns the server's name for an account, which is its public key in
// operator mode.
func (b *Broker) AccountName(account string) string { return cmp.Or(b.accountKeys[account], account) }

// singleServerOptions returns the options for connecting to one specific server without
// reconnecting.
func singleServerOptions(server string) []nats.Option {
	return []nats.Option{withServers(server), nats.NoReconnect(), nats.IgnoreDiscoveredServers(), nats.DontRandomize(), nats.Timeout(3 * time.Second)}
}

func unique(list []string) []string { return slices.Compact(slices.Sorted(slices.Values(list))) }
