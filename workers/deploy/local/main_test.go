//go:build unix

package local_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/internal/conformance"
	"github.com/penstock-cd/penstock/workers/deploy/local"
)

// TestMain lets the test binary act as other programs, selected by its first argument.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 {
		switch os.Args[1] {
		case "supervise":
			os.Exit(local.Main(os.Args[2:]))
		case "service":
			service(os.Args[2], os.Args[3])
		case "conform":
			conformance.Main(os.Args[2:])
		case "abandon-handover":
			abandonHandover(os.Args[len(os.Args)-1])
		case "client":
			client(os.Args[2])
		}
	}
	os.Exit(conformance.Tests(m))
}

// service is the program that is deployed.
//
//	GET /         its version
//	GET /env      its environment, JSON
//	GET /print    prints DATABASE_URL
//	GET /hold     answers when the file that the query names exists
//	GET /healthz  by mode: "ok"; "sick" and "mute" answer 500; "gated" is healthy when the file $GATE exists
//
// Mode "crash" prints a line and exits with 7. Mode "late" does the same on the first
// regular request after a health check came through the router. Mode "proxy" accepts
// connections and closes them, as a container engine's proxy does while nothing listens
// in the container. Mode "stubborn" ignores SIGTERM, and so does its child. Mode
// "graceful" exits after SIGTERM once the file $GATE exists.
func service(version, mode string) {
	if mode == "crash" {
		fmt.Println("panic: no database")
		os.Exit(7)
	}
	if mode == "stubborn" {
		signal.Ignore(syscall.SIGTERM)
	}
	if mode == "graceful" {
		stop := make(chan os.Signal, 1)
		signal.Notify(stop, syscall.SIGTERM)
		go func() {
			<-stop
			os.WriteFile(os.Getenv("GATE")+".stopping", nil, 0o600)
			for !exists(os.Getenv("GATE")) {
				time.Sleep(5 * time.Millisecond)
			}
			os.WriteFile(os.Getenv("GATE")+".finished", nil, 0o600)
			os.Exit(0)
		}()
	}
	if mode == "proxy" {
		l, err := net.Listen("tcp", "127.0.0.1:"+os.Getenv("PORT"))
		for err == nil {
			var c net.Conn
			if c, err = l.Accept(); err == nil {
				c.Close()
			}
		}
		os.Exit(1)
	}
	var verified atomic.Bool
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
		if mode == "late" && verified.Load() {
			fmt.Println("panic: no database")
			os.Exit(7)
		}
		fmt.Fprint(w, version)
	})
	mux.HandleFunc("/env", func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(os.Environ()) })
	mux.HandleFunc("/args", func(w http.ResponseWriter, _ *http.Request) { json.NewEncoder(w).Encode(os.Args[4:]) })
	mux.HandleFunc("/hold", func(w http.ResponseWriter, r *http.Request) {
		fmt.Fprintln(w, version)
		http.NewResponseController(w).Flush()
		for !exists(r.FormValue("file")) && r.Context().Err() == nil {
			time.Sleep(5 * time.Millisecond)
		}
		fmt.Fprint(w, "end")
	})
	mux.HandleFunc("/print", func(http.ResponseWriter, *http.Request) { fmt.Println("connects to", os.Getenv("DATABASE_URL")) })
	mux.HandleFunc("/exit", func(http.ResponseWriter, *http.Request) { os.Exit(3) })
	mux.HandleFunc("/healthz", func(w http.ResponseWriter, r *http.Request) {
		if mode == "sick" || mode == "gated" && !exists(os.Getenv("GATE")) {
			http.Error(w, "database is down", http.StatusInternalServerError)
			return
		}
		if mode == "mute" {
			w.WriteHeader(http.StatusInternalServerError)
			return
		}
		w.Header().Set("Content-Length", "0")
		http.NewResponseController(w).Flush() // send the response before anything else happens
		if r.Header.Get("X-Forwarded-For") != "" {
			verified.Store(true)
		}
	})
	fmt.Println("version", version, "on", os.Getenv("PORT"))
	addHandoverRoutes(mux)
	server := &http.Server{Addr: "127.0.0.1:" + os.Getenv("PORT"), Handler: mux, Protocols: new(http.Protocols)}
	server.Protocols.SetHTTP1(true)
	server.Protocols.SetUnencryptedHTTP2(true)
	err := server.ListenAndServe()
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// clientSpec describes what the "client" process deploys.
type clientSpec struct {
	Dir     string
	Content []byte
	Request deploy.Request
}

// client is a worker that deploys what the file says.
func client(path string) {
	var o clientSpec
	text, err := os.ReadFile(path)
	if err = errors.Join(err, json.Unmarshal(text, &o)); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	r := local.New(local.Options{Dir: o.Dir}).Deploy(context.Background(), o.Request, oneArtifact(o.Content), nopReporter{})
	fmt.Println(r.Outcome)
	os.Exit(0)
}

// alive reports whether a process exists and is not just waiting to be reaped.
func alive(pid int) bool {
	if syscall.Kill(pid, 0) != nil {
		return false
	}
	text, err := os.ReadFile("/proc/" + strconv.Itoa(pid) + "/stat")
	if err != nil {
		return !exists("/proc/self") // without /proc, rely on the signal check
	}
	for i := len(text) - 1; i > 0; i-- {
		if text[i] == ')' {
			return text[i+2] != 'Z'
		}
	}
	return true
}

// eventually waits until ok returns true.
func eventually(t *testing.T, what string, ok func() bool) {
	t.Helper()
	for deadline := time.Now().Add(30 * time.Second); !ok(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("did not come true: %s", what)
		}
	}
}

var _ workers.Artifacts = oneArtifact(nil)

func failure(r events.Result) string {
	if r.Error == nil {
		return r.Outcome
	}
	return fmt.Sprintf("%s %s: %s %v", r.Outcome, r.Error.Code, r.Error.Message, r.Facts)
}
