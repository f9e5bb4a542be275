package local

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/gorilla/websocket"
)

// findProgram returns the path of a program. Without it, the test is skipped, or fails
// if $PENSTOCK_REQUIRE names it.
func findProgram(t testing.TB, name string) string {
	t.Helper()
	path, err := exec.LookPath(name)
	if err != nil && slices.Contains(strings.Split(os.Getenv("PENSTOCK_REQUIRE"), ","), name) {
		t.Fatalf("%s is required by PENSTOCK_REQUIRE: %v", name, err)
	} else if err != nil {
		t.Skipf("%s is not installed", name)
	}
	return path
}

// startServer runs a program until the test ends, and waits until it listens on address.
func startServer(t testing.TB, address string, cmd *exec.Cmd) {
	t.Helper()
	var output strings.Builder
	cmd.Stdout, cmd.Stderr = &output, &output
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	exited := make(chan struct{})
	go func() { cmd.Wait(); close(exited) }()
	t.Cleanup(func() {
		cmd.Process.Signal(syscall.SIGTERM)
		if <-exited; t.Failed() {
			t.Log(output.String())
		}
	})
	for deadline := time.After(time.Minute); ; {
		if conn, err := net.Dial("tcp", address); err == nil {
			conn.Close()
			return
		}
		select {
		case <-exited:
			t.Fatalf("%s exited", cmd.Path)
		case <-deadline:
			t.Fatalf("%s is not listening on %s", cmd.Path, address)
		case <-time.After(20 * time.Millisecond):
		}
	}
}

func writeTestFile(t testing.TB, dir, name, contents string) string {
	t.Helper()
	path := filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(contents), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// startCaddy serves sites on loopback, with local certificates for those that use HTTPS.
func startCaddy(t testing.TB, address, options, sites string) {
	t.Helper()
	program, dir := findProgram(t, "caddy"), t.TempDir()
	config := writeTestFile(t, dir, "Caddyfile", "{\nadmin off\nlocal_certs\nskip_install_trust\nauto_https disable_redirects\ndefault_bind 127.0.0.1\n"+options+"\n}\n"+sites)
	cmd := exec.Command(program, "run", "--adapter", "caddyfile", "--config", config)
	cmd.Env = []string{"HOME=" + dir}
	startServer(t, address, cmd)
}

// startNginx runs nginx with the contents of an http block.
func startNginx(t testing.TB, address, block string) {
	t.Helper()
	program, dir := findProgram(t, "nginx"), t.TempDir()
	config := "daemon off;\npid nginx.pid;\nworker_processes auto;\nevents {}\nhttp {\naccess_log off;\n"
	for _, kind := range []string{"client_body", "proxy", "fastcgi", "uwsgi", "scgi"} {
		config += kind + "_temp_path temp;\n"
	}
	startServer(t, address, exec.Command(program, "-p", dir, "-e", "stderr", "-c", writeTestFile(t, dir, "nginx.conf", config+block+"}\n")))
}

// writeCertificate writes a self-signed certificate under the names that Certbot uses.
func writeCertificate(t *testing.T) (dir string) {
	t.Helper()
	s := httptest.NewTLSServer(nil)
	defer s.Close()
	key, err := x509.MarshalPKCS8PrivateKey(s.TLS.Certificates[0].PrivateKey)
	if err != nil {
		t.Fatal(err)
	}
	dir = t.TempDir()
	writeTestFile(t, dir, "fullchain.pem", string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw})))
	writeTestFile(t, dir, "privkey.pem", string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})))
	return dir
}

// TestRouter_WorksBehindTheHTTPSRecipes runs the proxy configurations in docs/https.md.
func TestRouter_WorksBehindTheHTTPSRecipes(t *testing.T) {
	page, err := os.ReadFile("../../../docs/https.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, language := range []string{"caddyfile", "nginx"} {
		t.Run(language, func(t *testing.T) {
			recipe := string(regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindSubmatch(page)[1])
			for name, documented := range map[string]string{"shop": "127.0.0.1:8081", "blog": "127.0.0.1:8082"} {
				_, address := routeTo(t, startApp(t, describeClient(name)))
				recipe = strings.ReplaceAll(recipe, documented, address)
			}
			front := deadAddress(t)
			if _, port, _ := net.SplitHostPort(front); language == "caddyfile" {
				startCaddy(t, front, "https_port "+port, recipe)
			} else {
				startNginx(t, front, strings.NewReplacer("listen 443", "listen "+front, "/etc/letsencrypt/live/acme.example", writeCertificate(t)).Replace(recipe))
			}
			dial := func(ctx context.Context, _, _ string) (net.Conn, error) {
				return new(net.Dialer).DialContext(ctx, "tcp", front)
			}
			selfSigned := &tls.Config{InsecureSkipVerify: true}
			client := &http.Client{Transport: &http.Transport{DialContext: dial, TLSClientConfig: selfSigned, DisableKeepAlives: true}}
			forged := http.Header{"X-Forwarded-For": {"203.0.113.7"}, "X-Forwarded-Host": {"evil.example"}, "Forwarded": {"for=203.0.113.7"}}
			for _, name := range []string{"shop", "blog"} {
				host := name + ".acme.example"
				want := fmt.Sprintf("%s /a?b=1;2 https %s %s [127.0.0.1, 127.0.0.1] []", name, host, host)
				req, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "https://"+host+"/a?b=1;2", nil)
				req.Header = forged
				resp, err := client.Do(req)
				for deadline := time.Now().Add(time.Minute); err != nil && time.Now().Before(deadline); resp, err = client.Do(req) {
					time.Sleep(20 * time.Millisecond) // Caddy listens before it has issued the certificates
				}
				if err != nil {
					t.Fatal(err)
				}
				got, _ := io.ReadAll(resp.Body)
				if resp.Body.Close(); string(got) != want {
					t.Errorf("the application saw %q, want %q", got, want)
				}
				conn, _, err := (&websocket.Dialer{NetDialContext: dial, TLSClientConfig: selfSigned}).DialContext(t.Context(), "wss://"+host+"/a?b=1;2", forged)
				if err != nil {
					t.Fatal(err)
				}
				_, got, err = conn.ReadMessage()
				if conn.Close(); string(got) != want {
					t.Errorf("over a WebSocket, the application saw %q (%v), want %q", got, err, want)
				}
			}
		})
	}
}

// describeClient is an application that responds with what it knows about the client.
func describeClient(name string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		seen := fmt.Appendf(nil, "%s %s %s %s %s %s %s", name, r.RequestURI, r.Header.Get("X-Forwarded-Proto"), r.Host, r.Header.Get("X-Forwarded-Host"),
			r.Header["X-Forwarded-For"], r.Header["Forwarded"])
		if !websocket.IsWebSocketUpgrade(r) {
			w.Write(seen)
		} else if conn, err := new(websocket.Upgrader).Upgrade(w, r, nil); err == nil {
			conn.WriteMessage(websocket.TextMessage, seen)
			conn.Close()
		}
	}
}

// BenchmarkRouter compares the router's request rate with those of Caddy and nginx,
// with 32 connections and 1 KB responses from an nginx backend. The proxies take turns.
func BenchmarkRouter(b *testing.B) {
	wrk := findProgram(b, "wrk")
	backend, caddy, nginx := deadAddress(b), deadAddress(b), deadAddress(b)
	startNginx(b, backend, fmt.Sprintf("keepalive_requests 100000000;\nserver { listen %s; return 200 %s; }\n", backend, strings.Repeat("x", 1024)))
	startCaddy(b, caddy, "", fmt.Sprintf("http://%s {\nreverse_proxy %s\n}\n", caddy, backend))
	startNginx(b, nginx, fmt.Sprintf("upstream app { server %s; keepalive 64; }\n", backend)+
		fmt.Sprintf("server { listen %s; location / { proxy_pass http://app; proxy_http_version 1.1; proxy_set_header Connection ''; } }\n", nginx))
	defer tuneGarbageCollector()()
	_, router := routeTo(b, backend)
	totals := map[string]float64{}
	for b.Loop() {
		for _, address := range []string{router, caddy, nginx} {
			output, err := exec.Command(wrk, "-t1", "-c32", "-d3s", "http://"+address+"/").CombinedOutput()
			rate := regexp.MustCompile(`Requests/sec: +([0-9.]+)`).FindSubmatch(output)
			if err != nil || rate == nil || regexp.MustCompile(`Non-2xx|Socket errors`).Match(output) {
				b.Fatalf("wrk: %v\n%s", err, output)
			}
			perSecond, _ := strconv.ParseFloat(string(rate[1]), 64) // the pattern matched a number
			totals[address] += perSecond
		}
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(totals[router]/float64(b.N), "requests/s")
	b.ReportMetric(totals[router]/totals[caddy], "x-caddy")
	b.ReportMetric(totals[router]/totals[nginx], "x-nginx")
}
