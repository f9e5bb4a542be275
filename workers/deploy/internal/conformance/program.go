// Package conformance is the test suite that every deployment target must pass. Each
// target's tests run it.
package conformance

import (
	"crypto/rand"
	"fmt"
	"net/http"
	"os"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"
)

// Main is the program that the suite deploys. A test binary calls it from
// TestMain when its first argument is "conform"; version and mode follow.
//
//	GET  /         the version; in mode "flaky" every fourth request gets a 500,
//	               in mode "mortal" the program exits on the fourth one;
//	               in mode "broken", or if $BROKEN is set, every request gets a 500
//	POST /         the version, when the body has been read
//	GET  /slow     the version, in two parts
//	GET  /process  an ID that differs for each start of the program
//	GET  /healthz  health; 500 in mode "sick", and after a request for /sicken; in mode
//	               "strict", 400 unless Host is shop.example, 301 unless forwarded from HTTPS
//
// If its last argument is "crash", it exits; if that is "worker", it listens on no port.
// With "once ACTION", it does a job and exits; see onceMain.
// Otherwise it listens on all addresses of its host or container, unless HOST restricts
// it to loopback.
func Main(args []string) {
	fmt.Println("version", args[0])
	if args[len(args)-2] == "once" {
		onceMain(args[0], args[len(args)-1])
	}
	if args[len(args)-1] == "crash" {
		os.Exit(7)
	}
	if args[len(args)-1] == "worker" {
		reservePort()
		time.Sleep(time.Hour)
	}
	fmt.Fprintln(os.Stderr, http.ListenAndServe(os.Getenv("HOST")+":"+os.Getenv("PORT"), Handler(args[0], args[1])))
	os.Exit(1)
}

// reservePort binds PORT without listening, so that no other test can listen on it.
func reservePort() {
	port, _ := strconv.Atoi(os.Getenv("PORT"))
	if socket, err := syscall.Socket(syscall.AF_INET, syscall.SOCK_STREAM, 0); err == nil {
		_ = syscall.Bind(socket, &syscall.SockaddrInet4{Port: port}) // best effort
	}
}

// Handler returns the handler that Main serves.
func Handler(version, mode string) http.Handler {
	requests := make(chan int, 1)
	requests <- 0
	broken := mode == "broken" || os.Getenv("BROKEN") != ""
	mux := http.NewServeMux()
	mux.HandleFunc("/", func(w http.ResponseWriter, r *http.Request) {
		n := <-requests + 1
		requests <- n
		if mode == "flaky" && n%4 == 0 || broken {
			http.Error(w, "no stock", http.StatusInternalServerError)
			return
		}
		if mode == "mortal" && n == 4 {
			fmt.Println("panic: out of stock")
			os.Exit(7)
		}
		http.MaxBytesReader(w, r.Body, 1<<20).Read(make([]byte, 1<<16))
		fmt.Fprint(w, version)
	})
	mux.HandleFunc("/slow", func(w http.ResponseWriter, _ *http.Request) {
		if broken {
			w.WriteHeader(http.StatusInternalServerError)
		}
		fmt.Fprint(w, version[:1])
		http.NewResponseController(w).Flush()
		time.Sleep(50 * time.Millisecond) // simulates work
		fmt.Fprint(w, version[1:])
	})
	process := rand.Text()
	mux.HandleFunc("/process", func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, process) })
	var sickened atomic.Bool
	mux.HandleFunc("/sicken", func(w http.ResponseWriter, _ *http.Request) {
		sickened.Store(true)
		fmt.Fprint(w, process)
	})
	mux.HandleFunc("/healthz", func(w http.ResponseWriter, r *http.Request) {
		switch {
		case mode == "sick" || sickened.Load():
			http.Error(w, "database is down", http.StatusInternalServerError)
		case mode == "strict" && r.Host != "shop.example":
			http.Error(w, "unknown host", http.StatusBadRequest)
		case mode == "strict" && r.Header.Get("X-Forwarded-Proto") != "https":
			http.Redirect(w, r, "https://shop.example/healthz", http.StatusMovedPermanently)
		}
	})
	return mux
}
