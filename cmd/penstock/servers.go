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

	"github.com/penstock-cd/penstock/events/bus"
)

// localServer is a server that this user has started on this machine. The state
// directory has a file for each.
type localServer struct {
	Credential string     `json:"credential"`        // file of its administrator, in the data directory
	Folders    []string   `json:"folders,omitempty"` // with definitions that it watches
	Projects   []string   `json:"projects,omitempty"`
	Started    time.Time  `json:"started"`
	Ended      *time.Time `json:"ended,omitempty"` // it was stopped; one that was killed has none
}

// endedFor is how long a server that was stopped is remembered, to say how it
// is started again.
const endedFor = 30 * 24 * time.Hour

func (s localServer) data() string { return filepath.Dir(s.Credential) }

// again is the command that starts the server as it was.
func (s localServer) again() string {
	command := "penstock server --data " + shellWord(s.data())
	for _, folder := range s.Folders {
		command += " --workflows " + shellWord(folder)
	}
	return command
}

// near is how close the server is to a directory: the length of the path of the
// innermost of its projects that holds the directory, 0 for none.
func (s localServer) near(dir string) int {
	n := 0
	for _, project := range s.Projects {
		if rel, err := filepath.Rel(project, dir); err == nil && filepath.IsLocal(rel) {
			n = max(n, len(project))
		}
	}
	return n
}

// stateDir is where it stands which servers were started.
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

// serverPointer is the file that holds the path of the administrator's
// credential of the server that was started last on this machine.
func serverPointer() (string, error) {
	dir, err := stateDir()
	return filepath.Join(dir, "current"), err
}

// serverFile is the file that says what is known of a server.
func serverFile(credential string) (string, error) {
	dir, err := stateDir()
	h := fnv.New64a()
	h.Write([]byte(credential))
	return filepath.Join(dir, "servers", fmt.Sprintf("%016x.json", h.Sum64())), err
}

// rememberServer lets other commands find the server whose administrator's
// credential is at path, and which watches these folders of definitions.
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
		if top := git(folder, "rev-parse", "--show-toplevel"); top != "" {
			s.Projects = append(s.Projects, realPath(filepath.FromSlash(top)))
		}
	}
	if err := s.write(); err != nil {
		return err
	}
	pointer, err := serverPointer()
	if err != nil {
		return err
	}
	return replaceFile(pointer, []byte(path+"\n"))
}

// serverEnded notes that a server was stopped.
func serverEnded(path string) error {
	path, err := filepath.Abs(path)
	if err != nil {
		return err
	}
	for _, s := range localServers() {
		if s.Credential == path {
			s.Ended = new(time.Now().UTC())
			return s.write()
		}
	}
	return nil
}

func (s localServer) write() error {
	name, err := serverFile(s.Credential)
	if err != nil {
		return err
	}
	p, err := json.Marshal(s)
	if err != nil {
		return err
	}
	return replaceFile(name, p)
}

// replaceFile writes a file that only this user reads, whole or not at all.
func replaceFile(name string, content []byte) error {
	dir := filepath.Dir(name)
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	tmp, err := os.CreateTemp(dir, ".new-*")
	if err != nil {
		return err
	}
	defer os.Remove(tmp.Name())
	_, err = tmp.Write(content)
	if err := errors.Join(err, tmp.Close()); err != nil {
		return err
	}
	return os.Rename(tmp.Name(), name)
}

// rememberedServer gives the path that rememberServer was last given.
func rememberedServer() (string, error) {
	pointer, err := serverPointer()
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

// localServers lists the servers that are known, the one that was started last
// first. What is known of a server whose data is gone is removed.
func localServers() []localServer {
	var list []localServer
	dir, err := stateDir()
	if err != nil {
		return nil
	}
	for _, name := range folder(dir).matches("servers/*.json") {
		name = filepath.Join(dir, name)
		var s localServer
		p, err := os.ReadFile(name)
		if err != nil || json.Unmarshal(p, &s) != nil {
			continue
		}
		_, err = os.Stat(s.Credential)
		if errors.Is(err, fs.ErrNotExist) || s.Ended != nil && time.Since(*s.Ended) > endedFor {
			_ = os.Remove(name) // else the next command does it
			continue
		}
		list = append(list, s)
	}
	if path, err := rememberedServer(); err == nil && !slices.ContainsFunc(list, func(s localServer) bool { return s.Credential == path }) {
		list = append(list, localServer{Credential: path}) // its data is gone, or an earlier version started it
	}
	slices.SortStableFunc(list, func(a, b localServer) int { return b.Started.Compare(a.Started) })
	return list
}

// localServer gives the server of this machine that is meant where none is
// named: the one that watches this folder, else the one that was started last;
// of several those that answer go first.
func (a *app) localServer() (place, bool) {
	if a.local != nil {
		return *a.local, true
	}
	list := localServers()
	if len(list) == 0 {
		return place{}, false
	}
	dir, _ := os.Getwd() // without one no server is near
	dir = realPath(dir)
	slices.SortStableFunc(list, func(a, b localServer) int { return cmp.Compare(b.near(dir), a.near(dir)) })
	chosen := list[0]
	if len(list) > 1 && os.Getenv("NATS_URL") == "" {
		live := answering(list)
		if len(live) > 0 {
			chosen = live[0]
		}
		if len(live) > 1 && a.output != "json" {
			a.note("server: %s (%d run here; --data DIR names another)", chosen.data(), len(live))
		}
	}
	a.local = &place{path: chosen.Credential, from: "the server that was started last", server: &chosen}
	if chosen.near(dir) > 0 {
		a.local.from = "the server that watches this folder"
	}
	return *a.local, true
}

// answerTime is how long a server on this machine may take to answer, where
// there are several.
const answerTime = 2 * time.Second

// answering gives those of the servers that can be reached with their own
// credential: another server may have the address of one that has ended.
func answering(list []localServer) (live []localServer) {
	ctx, cancel := context.WithTimeout(context.Background(), answerTime)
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

// realPath is a path without symbolic links, as far as there are any.
func realPath(path string) string {
	if real, err := filepath.EvalSymlinks(path); err == nil {
		return real
	}
	return path
}
