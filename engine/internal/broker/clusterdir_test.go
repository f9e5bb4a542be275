package broker

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"

	"github.com/penstock-cd/penstock/events/bus"
)

func TestWriteCluster_ConfiguresServerEngineAndMembers(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	write := func(members ...Member) {
		t.Helper()
		if _, err := WriteCluster(dir, "nats://127.0.0.1:4222", Cluster{Members: members}); err != nil {
			t.Fatal(err)
		}
	}
	write(Member{Kind: bus.KindAdmin, Name: "ops"}, Member{Kind: bus.KindWorker, Name: "builder", Pool: "builders"})
	conf := filepath.Join(dir, serverFile)
	edited, err := os.ReadFile(conf) // the operator may edit this file
	if err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(conf, []byte(strings.Replace(string(edited), "0.0.0.0:4222", "127.0.0.1:-1", 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	o, err := server.ProcessConfigFile(conf)
	if err != nil {
		t.Fatal(err)
	}
	o.NoSigs, o.NoLog = true, true
	s, err := server.NewServer(o)
	if err != nil {
		t.Fatal(err)
	}
	go s.Start()
	defer func() { s.Shutdown(); s.WaitForShutdown() }()
	if !s.ReadyForConnections(time.Minute) {
		t.Fatal("the server does not get ready")
	}
	x, err := ReadExternal(filepath.Join(dir, engineFile))
	if err != nil {
		t.Fatal(err)
	}
	x.URL = s.ClientURL()
	if err := startBroker(t, Options{Dir: t.TempDir(), External: x}).EnsureStreams(t.Context()); err != nil {
		t.Fatal(err)
	}
	connects := func(name string) error {
		t.Helper()
		cred, err := bus.ReadCredential(filepath.Join(dir, name+".json"))
		if err != nil {
			t.Fatal(err)
		}
		cred.URL = s.ClientURL()
		conn, err := bus.Connect(t.Context(), cred)
		if err == nil {
			conn.Close()
		}
		return err
	}
	if err := connects("builder"); err != nil {
		t.Error(err)
	}

	// Add one member and remove another.
	if err := os.Remove(filepath.Join(dir, "ops.json")); err != nil { // the operator deletes the credential file after handing it to its user
		t.Fatal(err)
	}
	write(Member{Kind: bus.KindUser, Name: "jo"})
	passwords, err := os.ReadFile(filepath.Join(dir, passwordsFile))
	if err != nil {
		t.Fatal(err)
	}
	var left []string
	for line := range strings.Lines(string(passwords)) {
		if !strings.Contains(line, "worker:builder") {
			left = append(left, line)
		}
	}
	if err := os.WriteFile(filepath.Join(dir, passwordsFile), []byte(strings.Join(left, "")), 0o600); err != nil {
		t.Fatal(err)
	}
	write()
	if err := s.Reload(); err != nil {
		t.Fatal(err)
	}
	if err := connects("jo"); err != nil {
		t.Errorf("who came: %v", err)
	}
	if err := connects("builder"); err == nil {
		t.Error("who left is let in")
	}
	if _, err := os.Stat(filepath.Join(dir, "ops.json")); err == nil {
		t.Error("a credential that was handed over is written again")
	}
}
