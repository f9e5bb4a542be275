package broker

import (
	"cmp"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/bus"
)

// Files in the configuration directory for an external server. The first is written
// once and then belongs to the operator. The others are regenerated whenever a member
// is added or removed. They need only a server reload, which would not pick up new
// environment variables.
const (
	serverFile    = "nats.conf"
	accountsFile  = "accounts.conf"
	passwordsFile = "passwords.conf"
	engineFile    = "engine.json"
)

const passwordsHeader = `# The users of this server: penstock admin bootstrap --out reads and writes this
# file. To take a user away remove the line, run that again without --member,
# then: nats-server --signal reload

`

const accountsHeader = `# Written by penstock admin bootstrap --out. A change is lost when that runs again.

include "./passwords.conf"

`

// passwordLine matches a line of passwordsFile: a variable, its value, and its member.
var passwordLine = regexp.MustCompile(`^(PENSTOCK_\w+): "([^"]+)"(?: # (\w+:.+))?$`)

// WriteCluster writes the configuration for an external server to dir, including
// passwords, the engine's logins, and a credential for each new member. Existing
// members are kept. It returns the paths that it wrote.
func WriteCluster(dir, url string, c Cluster) (written []string, err error) {
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return nil, err
	}
	if dir, err = filepath.Abs(dir); err != nil {
		return nil, err
	}
	passwords, members, err := readPasswords(filepath.Join(dir, passwordsFile))
	if err != nil {
		return nil, err
	}
	known := len(members)
	for _, m := range c.Members {
		if m.Kind == bus.KindWorker {
			m.Pool = cmp.Or(m.Pool, events.DefaultPool)
		}
		if !slices.ContainsFunc(members, func(o Member) bool { return o.spec() == m.spec() }) {
			members = append(members, m)
		}
	}
	if len(members) == 0 {
		return nil, errors.New("no user is named: say who is to have one, for example --member admin:ops --member worker:builder-1")
	}
	accounts, err := Accounts(members)
	if err != nil {
		return nil, err
	}
	write := func(name, content string) error {
		written = append(written, filepath.Join(dir, name))
		return WriteFile(filepath.Join(dir, name), []byte(content))
	}
	var lines strings.Builder
	lines.WriteString(passwordsHeader)
	engine := External{URL: url, Accounts: map[string]Login{}}
	emitted := map[string]bool{}
	for _, account := range accounts {
		for _, u := range account.Users {
			i := slices.IndexFunc(members, func(m Member) bool { return m.Name == u.Name })
			key, owner := u.passwordVar, ""
			if i >= 0 {
				key, owner = members[i].spec(), " # "+members[i].spec()
			}
			if passwords[key] == "" {
				passwords[key] = newPassword()
			}
			if !emitted[u.passwordVar] {
				emitted[u.passwordVar] = true
				fmt.Fprintf(&lines, "%s: %q%s\n", u.passwordVar, passwords[key], owner)
			}
			if i < 0 {
				engine.Accounts[account.Name] = Login{User: u.Name, Password: passwords[key]}
			}
			if i < known {
				continue
			}
			m := members[i]
			cred := bus.Credential{Description: "Penstock " + m.Kind + " " + m.Name, URL: url, User: m.Name, Password: passwords[key],
				InboxPrefix: bus.InboxPrefix(m.Name), Kind: m.Kind, Name: m.Name, Pool: m.Pool}
			path := filepath.Join(dir, events.Token(m.Name)+".json")
			written = append(written, path)
			if err := cred.Write(path); err != nil {
				return written, err
			}
		}
	}
	login, err := json.MarshalIndent(engine, "", "  ")
	if err != nil {
		return written, err
	}
	var b strings.Builder
	b.WriteString(accountsHeader)
	writeAccounts(&b, accounts)
	if err := errors.Join(write(engineFile, string(login)+"\n"), write(passwordsFile, lines.String()), write(accountsFile, b.String())); err != nil {
		return written, err
	}
	if _, err := os.Stat(filepath.Join(dir, serverFile)); !errors.Is(err, fs.ErrNotExist) {
		return written, err
	}
	return written, write(serverFile, fmt.Sprintf(`# A NATS server of one's own for Penstock (nats-server 2.14 or newer):
#
#   nats-server -c %[1]s/nats.conf
#   penstock server --nats %[1]s/engine.json
#
# This file is yours. Each server of a cluster needs the folder, and a
# server_name of its own. Where others can reach the server add a block tls.

`, dir)+serverConf(fmt.Sprintf("%q", "nats-1"), fmt.Sprintf("%q", filepath.Join(dir, "data")), c.Routes)+
		"\ninclude \"./"+accountsFile+"\"\n")
}

// newPassword returns a random password. It starts with a letter, because the
// configuration parser would otherwise try to read it as a number.
func newPassword() string {
	var secret [32]byte
	rand.Read(secret[:])
	return "p" + hex.EncodeToString(secret[:])
}

// spec returns the member in command-line syntax.
func (m Member) spec() string { return strings.TrimSuffix(m.Kind+":"+m.Name+":"+m.Pool, ":") }

// ParseMember reads KIND:NAME, or worker:NAME:POOL.
func ParseMember(text string) (Member, error) {
	kind, name, ok := strings.Cut(text, ":")
	if !ok {
		return Member{}, fmt.Errorf("member %q: must be KIND:NAME, where KIND is user, admin, worker or publisher", text)
	}
	m := Member{Kind: kind, Name: name}
	if kind == bus.KindWorker {
		m.Name, m.Pool, _ = strings.Cut(name, ":")
	}
	return m, nil
}

// readPasswords returns the passwords keyed by member. The engine's are keyed by
// variable name.
func readPasswords(path string) (passwords map[string]string, members []Member, err error) {
	passwords = map[string]string{}
	p, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return passwords, nil, nil
	}
	if err != nil {
		return nil, nil, err
	}
	for i, line := range strings.Split(string(p), "\n") {
		line = strings.TrimSpace(line)
		if line == "" || line[0] == '#' {
			continue
		}
		found := passwordLine.FindStringSubmatch(line)
		if found == nil {
			return nil, nil, fmt.Errorf("%s:%d: this is not a line that penstock admin bootstrap writes: VARIABLE: \"password\" # KIND:NAME", path, i+1)
		}
		if found[3] == "" {
			passwords[found[1]] = found[2]
			continue
		}
		m, err := ParseMember(found[3])
		if err != nil {
			return nil, nil, fmt.Errorf("%s:%d: %w", path, i+1, err)
		}
		passwords[m.spec()], members = found[2], append(members, m)
	}
	return passwords, members, nil
}
