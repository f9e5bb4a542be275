package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/fnv"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/events/atomicfile"
	"github.com/penstock-cd/penstock/events/bus"
)

// localServer describes a server that this user started on this machine. The state
// directory has one file for each.
type localServer struct {
	Credential string     `json:"credential"`        // path of the admin credential in the data directory
	Folders    []string   `json:"folders,omitempty"` // watched definition folders
	Projects   []string   `json:"projects,omitempty"`
	Started    time.Time  `json:"started"`
	Ended      *time.Time `json:"ended,omitempty"` // when it was stopped; nil if it is running or was killed
}

// stoppedServerRetention is how long a stopped server is remembered, so that errors
// can show how to restart it.
const stoppedServerRetention = 30 * 24 * time.Hour

func (s localServer) dataDir() string { return filepath.Dir(s.Credential) }

// startCommand returns the command that starts the server with the same data
// directory and folders.
func (s localServer) startCommand() string {
	command := "penstock server --data " + shellQuote(s.dataDir())
	for _, folder := range s.Folders {
		command += " --workflows " + shellQuote(folder)
	}
	return command
}

// projectMatchLength returns the path length of the innermost project directory that
// the server watches and that contains dir, or 0 if there is none. A longer path is
// a closer match.
func (s localServer) projectMatchLength(dir string) int {
	n := 0
	for _, project := range s.Projects {
		if rel, err := filepath.Rel(project, dir); err == nil && filepath.IsLocal(rel) {
			n = max(n, len(project))
		}
	}
	return n
}

// stateDir returns the directory for this user's CLI state, such as the list of
// started servers.
func stateDir() (string, error) {
	dir := os.Getenv("XDG_STATE_HOME")
	if !filepath.IsAbs(dir) { // the XDG rule: a relative path counts as unset
		home, err := os.UserHomeDir()
		if err != nil {
			return "", err
		}
		dir = filepath.Join(home, ".local", "state")
	}
	return filepath.Join(dir, "penstock"), nil
}

// lastServerFile returns the file that holds the admin credential path of the most
// recently started local server.
func lastServerFile() (string, error) {
	dir, err := stateDir()
	return filepath.Join(dir, "current"), err
}

// serverStateFile returns the file that describes the server with the given admin
// credential.
func serverStateFile(credential string) (string, error) {
	dir, err := stateDir()
	h := fnv.New64a()
	h.Write([]byte(credential))
	return filepath.Join(dir, "servers", fmt.Sprintf("%016x.json", h.Sum64())), err
}

// rememberServer records a server so that other commands can find it. path is its
// admin credential, and folders are the definition folders that it watches.
func rememberServer(path string, folders ...string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	s := localServer{Credential: path, Started: time.Now().UTC()}
	for _, folder := range folders {
		if strings.Contains(folder, "://") {
			s.Folders = append(s.Folders, folder)
			continue
		}
		if folder, err = filepath.Abs(folder); err != nil {
			return err
		}
		s.Folders = append(s.Folders, folder)
		s.Projects = append(s.Projects, realPath(filepath.Dir(folder)))
		if top := gitOutput(folder, "rev-parse", "--show-toplevel"); top != "" {
			s.Projects = append(s.Projects, realPath(filepath.FromSlash(top)))
		}
	}
	if err := s.save(); err != nil {
		return err
	}
	pointer, err := lastServerFile()
	if err != nil {
		return err
	}
	return writePrivateFile(pointer, []byte(path+"\n"))
}

// markServerStopped records that the server with the admin credential at path was
// stopped.
func markServerStopped(path string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	for _, s := range listLocalServers() {
		if s.Credential == path {
			s.Ended = new(time.Now().UTC())
			return s.save()
		}
	}
	return nil
}

func (s localServer) save() error {
	name, err := serverStateFile(s.Credential)
	if err != nil {
		return err
	}
	p, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return writePrivateFile(name, p)
}

// writePrivateFile atomically writes a file that only the current user can read, and
// creates its directory if necessary.
func writePrivateFile(name string, content []byte) error {
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		return err
	}
	return atomicfile.WriteFile(name, content, 0o600)
}

// lastServerCredential returns the path most recently passed to rememberServer.
func lastServerCredential() (string, error) {
	pointer, err := lastServerFile()
	if err != nil {
		return "", err
	}
	p, err := os.ReadFile(pointer)
	if err != nil {
		return "", err
	}
	path := strings.TrimSpace(string(p))
	if path == "" {
		return "", fmt.Errorf("%s is empty", pointer)
	}
	return path, nil
}

// listLocalServers returns the known servers, most recently started first. It
// deletes the entries of servers whose data is gone or that stopped long ago.
func listLocalServers() []localServer {
	var list []localServer
	dir, err := stateDir()
	if err != nil {
		return nil
	}
	for _, name := range dirReader(dir).glob("servers/*.json") {
		name = filepath.Join(dir, name)
		var s localServer
		p, err := os.ReadFile(name)
		if err != nil || json.Unmarshal(p, &s) != nil {
			continue
		}
		_, err = os.Stat(s.Credential)
		if errors.Is(err, fs.ErrNotExist) || s.Ended != nil && time.Since(*s.Ended) > stoppedServerRetention {
			_ = os.Remove(name) // best effort: the next command tries again
			continue
		}
		list = append(list, s)
	}
	if path, err := lastServerCredential(); err == nil && !slices.ContainsFunc(list, func(s localServer) bool { return s.Credential == path }) {
		list = append(list, localServer{Credential: path}) // the last server has no entry if its data is gone or an older version started it
	}
	slices.SortStableFunc(list, func(a, b localServer) int { return b.Started.Compare(a.Started) })
	return list
}

// findLocalServer returns the credential location of the default local server: the
// one that watches the working directory, or else the most recently started one.
// Reachable servers take precedence.
func (a *app) findLocalServer() (credentialLocation, bool) {
	if a.discoveredServer != nil {
		return *a.discoveredServer, true
	}
	list := listLocalServers()
	if len(list) == 0 {
		return credentialLocation{}, false
	}
	dir, _ := os.Getwd() // on error, no project matches
	dir = realPath(dir)
	slices.SortStableFunc(list, func(a, b localServer) int { return cmp.Compare(b.projectMatchLength(dir), a.projectMatchLength(dir)) })
	chosen := list[0]
	if len(list) > 1 && os.Getenv("NATS_URL") == "" {
		live := reachableServers(list)
		if len(live) > 0 {
			chosen = live[0]
		}
		if len(live) > 1 && a.output != "json" {
			a.printNote("server: %s (%d are running; use --data DIR to choose another)", chosen.dataDir(), len(live))
		}
	}
	a.discoveredServer = &credentialLocation{path: chosen.Credential, source: "the most recently started server", server: &chosen}
	if chosen.projectMatchLength(dir) > 0 {
		a.discoveredServer.source = "the server that watches this folder"
	}
	return *a.discoveredServer, true
}

// localProbeTimeout is how long to wait for a local server when probing it.
const localProbeTimeout = 2 * time.Second

// reachableServers returns the servers that accept their own credential. Connecting
// is not enough, because another server may have taken over the address.
func reachableServers(list []localServer) (live []localServer) {
	ctx, cancel := context.WithTimeout(context.Background(), localProbeTimeout)
	defer cancel()
	answers := make([]chan bool, len(list))
	for i, s := range list {
		answers[i] = make(chan bool, 1)
		go func() {
			if s.Ended != nil {
				answers[i] <- false
				return
			}
			cred, err := bus.ReadCredential(s.Credential)
			if err == nil {
				var conn *bus.Conn
				if conn, err = bus.Connect(ctx, cred); err == nil {
					conn.Close()
				}
			}
			answers[i] <- err == nil
		}()
	}
	for i, s := range list {
		select {
		case yes := <-answers[i]:
			if yes {
				live = append(live, s)
			}
		case <-ctx.Done():
		}
	}
	return live
}

// realPath resolves symbolic links in path. On error, it returns path unchanged.
func realPath(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	}
	return path
}
