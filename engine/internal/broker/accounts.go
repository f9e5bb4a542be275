package broker

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
	"github.com/penstock-cd/penstock/workflows"
)

// Account describes a NATS account and what it shares with the others. It is the source
// for the embedded server's configuration, the printed configuration for an external
// server, and the accounts of a server in operator mode.
type Account struct {
	Name      string  `json:"name"`
	About     string  `json:"about"`
	JetStream bool    `json:"jetStream,omitempty"`
	Exports   []Share `json:"exports,omitempty"`
	Imports   []Share `json:"imports,omitempty"`
	Users     []User  `json:"users,omitempty"`
}

// Share is a subject that an account exports (Account is the importer) or imports
// (Account is the exporter). A service import must share the requester's identity.
type Share struct {
	Kind    string `json:"kind"` // "service", for requests, or "stream", for messages
	Subject string `json:"subject"`
	Account string `json:"account"`
}

// User is a login. A user with no permissions listed is unrestricted in its account.
type User struct {
	Name      string   `json:"name"`
	Publish   []string `json:"publish,omitempty"`
	Subscribe []string `json:"subscribe,omitempty"`

	passwordVar string // environment variable that holds the password
}

const (
	shareService = "service"
	shareStream  = "stream"
)

// baseAccounts returns all accounts, without users.
func baseAccounts() []Account {
	user, admin := events.UserPrefix+">", events.AdminPrefix+">"
	worker := events.WorkerPrefix + events.Token(events.DefaultDomain) + ".>"
	return []Account{
		{Name: events.AccountSystem, About: "The NATS system account. For monitoring the servers only."},
		{Name: events.AccountEngine, About: "The record log. Engines only.", JetStream: true, Exports: []Share{
			{shareService, user, events.AccountUsers}, {shareService, admin, events.AccountUsers}, {shareService, worker, events.AccountWork}}},
		{Name: events.AccountWork, About: "Tasks, artifacts and output.", JetStream: true, Imports: []Share{
			{shareService, worker, events.AccountEngine}}},
		{Name: events.AccountNotify, About: "Outgoing events, for subscribers.", JetStream: true, Exports: []Share{
			{shareStream, liveSubjects, events.AccountUsers}}},
		{Name: events.AccountExt, About: "Incoming events from other services.", JetStream: true},
		{Name: events.AccountUsers, About: "People and bots. No JetStream.", Imports: []Share{
			{shareService, user, events.AccountEngine}, {shareService, admin, events.AccountEngine}, {shareStream, liveSubjects, events.AccountNotify}}},
	}
}

// Accounts returns all accounts, with the engine's users and a user for each member.
func Accounts(members []Member) ([]Account, error) {
	users, err := serverUsers(members)
	all := baseAccounts()
	for i := range all {
		all[i].Users = users[all[i].Name]
	}
	return all, err
}

// liveSubjects matches the subjects on which users receive live events.
const liveSubjects = "penstock.live.>"

// embeddedConf returns the account configuration without users. The embedded server
// gets its users from the authenticator.
func embeddedConf() string {
	var b strings.Builder
	writeAccounts(&b, baseAccounts())
	return b.String()
}

func writeAccounts(b *strings.Builder, all []Account) {
	fmt.Fprintf(b, "system_account: %s\n\naccounts {\n", events.AccountSystem)
	for i, a := range all {
		if i > 0 {
			b.WriteByte('\n')
		}
		fmt.Fprintf(b, "  # %s\n  %s {\n", a.About, a.Name)
		if a.JetStream {
			b.WriteString("    jetstream: enabled\n")
		}
		writeList(b, "users", formatEach(a.Users, userLine))
		writeList(b, "exports", formatEach(a.Exports, func(s Share) string {
			return fmt.Sprintf("{ %s: %q, accounts: [%s] }", s.Kind, s.Subject, s.Account)
		}))
		writeList(b, "imports", formatEach(a.Imports, func(s Share) string {
			shared := ""
			if s.Kind == shareService { // sharing tells the engine who sent each request
				shared = ", share: true"
			}
			return fmt.Sprintf("{ %s: { account: %s, subject: %q }%s }", s.Kind, s.Account, s.Subject, shared)
		}))
		b.WriteString("  }\n")
	}
	b.WriteString("}\n")
}

func formatEach[T any](list []T, line func(T) string) []string {
	var out []string
	for _, s := range list {
		out = append(out, line(s))
	}
	return out
}

func writeList(b *strings.Builder, name string, list []string) {
	if len(list) == 0 {
		return
	}
	fmt.Fprintf(b, "    %s: [\n", name)
	for _, text := range list {
		b.WriteString("      " + strings.ReplaceAll(text, "\n", "\n      ") + "\n")
	}
	b.WriteString("    ]\n")
}

// Member is a principal that has a user on an external server.
type Member struct {
	Kind, Name string
	Pool       string   // worker pool; set only for workers
	Kinds      []string // workers only: allowed task kinds; empty means the built-in kinds
}

// Cluster describes the external server or cluster to generate a configuration for.
type Cluster struct {
	Members []Member
	Routes  []string // cluster routes, as nats://host:6222
}

// Configuration returns the configuration for an external nats-server: the same
// accounts as the embedded server, with the engine's users and a least-privilege user
// for each member. Passwords come from environment variables.
func Configuration(c Cluster) (string, error) {
	all, err := Accounts(c.Members)
	if err != nil {
		return "", err
	}
	var b strings.Builder
	b.WriteString(confHeader)
	for _, name := range envVariables(all) {
		b.WriteString("#   " + name + "\n")
	}
	b.WriteByte('\n')
	b.WriteString(serverConf("$PENSTOCK_SERVER_NAME", "$PENSTOCK_STORE_DIR", c.Routes))
	b.WriteByte('\n')
	writeAccounts(&b, all)
	return b.String(), nil
}

// envVariables returns the environment variables that the configuration reads.
func envVariables(all []Account) []string {
	list := []string{"PENSTOCK_SERVER_NAME", "PENSTOCK_STORE_DIR"}
	for _, a := range all {
		for _, u := range a.Users {
			if !slices.Contains(list, u.passwordVar) {
				list = append(list, u.passwordVar)
			}
		}
	}
	return list
}

// serverConf returns the configuration without the accounts.
func serverConf(name, dir string, routes []string) string {
	conf := fmt.Sprintf(serverTemplate, name, dir)
	if len(routes) > 0 {
		conf += fmt.Sprintf("\ncluster {\n  name: penstock\n  listen: \"0.0.0.0:6222\"\n  routes: [%s]\n}\n", strings.Join(quoted(routes), ", "))
	}
	return conf
}

const confHeader = `# Configuration of a self-hosted NATS server for Penstock (nats-server 2.14 or
# newer), as printed by penstock admin bootstrap:
#
#   nats-server -c nats.conf
#   penstock server --nats nats://127.0.0.1:4222        with NATS_PASSWORD set
#
# The accounts match those of the embedded server. They are the security
# boundary, so do not change them. Add one user for each person, bot, worker and
# publisher. User names appear in subjects, where any byte other than a letter,
# digit, "_" or "-" is encoded as "=" and two hex digits ("a.b" becomes "a=2Eb").
# Only the engine may create consumers, use direct get, or access $JS.API.> in
# general: those permissions would let a client make the server publish messages
# with the server's own privileges.
#
# Passwords come from environment variables. Give each user a unique password
# that starts with a letter (NATS parses values that look like numbers as numbers),
# for example: export PENSTOCK_ENGINE_PASSWORD="p$(openssl rand -hex 32)"
# With --out DIR, penstock admin bootstrap generates the passwords and a credential
# for each user, and adding a user later only requires a reload.
#
# The server requires all of these environment variables:
#
`

const serverTemplate = `server_name: %s
listen: "0.0.0.0:4222"
max_payload: 4MB

# Unresponsive clients are disconnected within 15 seconds. Until then, some
# requests still go to an engine that has hung or whose machine is down, and are
# retried only after they time out.
ping_interval: "5s"
ping_max: 2

jetstream {
  store_dir: %s
  # Sync each write to disk before acknowledging it. Otherwise a power failure
  # can lose acknowledged approvals.
  sync_interval: always
  max_memory_store: 64MB
  # Set this to about 80%% of the disk size, so that a full store rejects writes
  # with an error instead of hanging.
  max_file_store: 8GB
}
`

// serverUsers returns the users of each account.
func serverUsers(members []Member) (map[string][]User, error) {
	users := map[string][]User{events.AccountSystem: {{Name: "sys", passwordVar: "PENSTOCK_SYS_PASSWORD"}}}
	usedNames := map[string]bool{"sys": true}
	for _, n := range engineAccounts {
		usedNames[engineName+n.suffix] = true
		users[n.account] = []User{{Name: engineName + n.suffix, passwordVar: "PENSTOCK_ENGINE_PASSWORD"}}
	}
	variables := map[string]bool{"PENSTOCK_ENGINE_PASSWORD": true, "PENSTOCK_SYS_PASSWORD": true}
	var errs []error
	for _, m := range members {
		if m.Kind == bus.KindWorker {
			m.Pool = cmp.Or(m.Pool, events.DefaultPool)
		}
		if err := checkPrincipal(m.Kind, m.Name, m.Pool); err != nil {
			errs = append(errs, err)
			continue
		}
		variable := passwordVariable(m, variables)
		if usedNames[m.Name] || variables[variable] {
			errs = append(errs, fmt.Errorf("%s %q: another user has the same name, or a name that maps to the same variable %s", m.Kind, m.Name, variable))
			continue
		}
		usedNames[m.Name], variables[variable] = true, true
		account := accountOf(m.Kind)
		users[account] = append(users[account], memberUser(m, variable))
	}
	return users, errors.Join(errs...)
}

// passwordVariable returns the name of the variable that holds a member's password.
// The name is derived from the user name, except that the variables of the first
// worker and the first publisher are named after the member's kind.
func passwordVariable(m Member, used map[string]bool) string {
	name := strings.Map(func(r rune) rune {
		if r >= 'A' && r <= 'Z' || r >= '0' && r <= '9' {
			return r
		}
		return '_'
	}, strings.ToUpper(m.Name))
	if first := "PENSTOCK_" + strings.ToUpper(m.Kind) + "_PASSWORD"; !isPerson(m.Kind) && !used[first] {
		return first
	}
	return "PENSTOCK_" + name + "_PASSWORD"
}

func memberUser(m Member, variable string) User {
	kinds := m.Kinds
	if len(kinds) == 0 {
		kinds = slices.Sorted(maps.Keys(workflows.ShippedKinds()))
	}
	p := permissions(&principal{Principal: events.Principal{Kind: m.Kind, Name: m.Name, Pool: m.Pool}}, kinds)
	return User{m.Name, p.Publish.Allow, p.Subscribe.Allow, variable}
}

// userLine formats a user entry for the configuration.
func userLine(u User) string {
	if len(u.Publish)+len(u.Subscribe) == 0 {
		return fmt.Sprintf("{ user: %q, password: $%s }", u.Name, u.passwordVar)
	}
	return fmt.Sprintf("{ user: %q, password: $%s, permissions: {\n    publish: { allow: [%s] }\n    subscribe: { allow: [%s] }\n} }",
		u.Name, u.passwordVar, formatSubjects(u.Publish), formatSubjects(u.Subscribe))
}

// formatSubjects formats a list of subjects, on one line if it is short.
func formatSubjects(list []string) string {
	list = quoted(list)
	if len(list) <= 2 {
		return strings.Join(list, ", ")
	}
	return "\n      " + strings.Join(list, "\n      ") + "\n    "
}

func quoted(list []string) []string {
	out := make([]string, len(list))
	for i, s := range list {
		out[i] = fmt.Sprintf("%q", s)
	}
	return out
}
