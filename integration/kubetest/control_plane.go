package kubetest

import (
	"bytes"
	"context"
	"crypto/rand"
	"crypto/rsa"
	"crypto/tls"
	"crypto/x509"
	_ "embed"
	"encoding/json"
	"encoding/pem"
	"errors"
	"fmt"
	"io"
	mathrand "math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"time"
)

// controlPlane is a running etcd, API server, controller manager, and scheduler.
type controlPlane struct {
	binDir, dir    string
	url            string
	tokens         map[string]string // API tokens by user name
	http           *http.Client
	supervisor     io.Writer
	ensureGateways func() error
}

// kwokStages tells kwok how pods change state.
//
//go:embed node.yaml
var kwokStages []byte

// supervisorScript starts each command that it reads from stdin. When stdin closes,
// which happens however the test binary exits, it kills the commands and removes
// their directory.
const supervisorScript = `trap '' HUP INT QUIT TERM
while read -r command; do eval "exec $command" & pids="$pids $!"; done
kill -9 $pids
wait
rm -rf "$0"`

var sharedControlPlane = sync.OnceValues(func() (*controlPlane, error) {
	bin, err := findBinDir()
	if err != nil {
		return nil, err
	}
	dir, err := os.MkdirTemp("", "penstock-kube-")
	if err != nil {
		return nil, err
	}
	supervisor := exec.Command("sh", "-c", supervisorScript, dir)
	stdin, err := supervisor.StdinPipe()
	if err != nil {
		return nil, err
	}
	if err := supervisor.Start(); err != nil {
		return nil, err
	}
	p := &controlPlane{binDir: bin, dir: dir, supervisor: stdin, tokens: map[string]string{"admin": rand.Text(), "penstock": rand.Text()}}
	p.ensureGateways = sync.OnceValue(p.startGateways)
	if err := p.start(); err != nil {
		stdin.Close()
		return nil, fmt.Errorf("the control plane does not start: %w", err)
	}
	return p, nil
})

func (p *controlPlane) start() error {
	ports, err := freePorts(4)
	if err != nil {
		return err
	}
	etcd, peer := "http://127.0.0.1:"+ports[0], "http://127.0.0.1:"+ports[1]
	p.url = "https://127.0.0.1:" + ports[2]
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	if err != nil {
		return err
	}
	accounts, certificates := p.filePath("accounts.key"), p.filePath("certificates")
	if err := errors.Join(
		os.WriteFile(accounts, pem.EncodeToMemory(&pem.Block{Type: "RSA PRIVATE KEY", Bytes: x509.MarshalPKCS1PrivateKey(key)}), 0o600),
		os.WriteFile(p.filePath("tokens.csv"), []byte(p.tokens["admin"]+",admin,1,system:masters\n"+p.tokens["penstock"]+",penstock,2,\n"), 0o600),
		os.WriteFile(p.filePath("node.yaml"), kwokStages, 0o600)); err != nil {
		return err
	}
	if err := errors.Join(
		p.spawn("etcd", "--name=default", "--data-dir="+p.filePath("etcd"), "--unsafe-no-fsync", "--log-level=warn",
			"--listen-client-urls="+etcd, "--advertise-client-urls="+etcd,
			"--listen-peer-urls="+peer, "--initial-advertise-peer-urls="+peer, "--initial-cluster=default="+peer),
		p.spawn("kube-apiserver", "--etcd-servers="+etcd, "--bind-address=127.0.0.1", "--advertise-address=127.0.0.1", "--secure-port="+ports[2],
			"--endpoint-reconciler-type=none", // the default reconciler rejects loopback addresses
			"--cert-dir="+certificates, "--token-auth-file="+p.filePath("tokens.csv"), "--authorization-mode=RBAC",
			"--service-account-issuer=https://kubernetes.default.svc", "--service-account-key-file="+accounts, "--service-account-signing-key-file="+accounts,
			"--service-cluster-ip-range=10.96.0.0/16", "--kubelet-preferred-address-types=InternalIP", "--profiling=false")); err != nil {
		return err
	}
	if err := p.trustServerCert(filepath.Join(certificates, "apiserver.crt")); err != nil {
		return err
	}
	if err := p.retry("kube-apiserver", func(ctx context.Context) error { return p.callAPI(ctx, "GET", "/readyz", nil) }); err != nil {
		return err
	}
	admin := p.filePath("admin.kubeconfig")
	if err := errors.Join(
		p.writeKubeconfig(admin, "admin", "default"),
		p.spawn("kube-controller-manager", "--kubeconfig="+admin, "--leader-elect=false", "--secure-port=0", "--profiling=false",
			"--service-account-private-key-file="+accounts, "--root-ca-file="+p.filePath("ca.crt"), "--kube-api-qps=200", "--kube-api-burst=400"),
		p.spawn("kube-scheduler", "--kubeconfig="+admin, "--leader-elect=false", "--secure-port=0", "--profiling=false"),
		p.spawn("kwok", "--kubeconfig="+admin, "--config="+p.filePath("node.yaml"), "--cidr=203.0.113.1/24", "--node-lease-duration-seconds=40", "--manage-all-nodes")); err != nil {
		return err
	}
	return p.retry("the node", func(ctx context.Context) error {
		return p.callAPI(ctx, "POST", "/api/v1/nodes", map[string]any{
			"metadata": map[string]any{"name": "fake", "labels": map[string]string{"kubernetes.io/hostname": "fake", "kubernetes.io/os": "linux"}},
			"status": map[string]any{
				"capacity":    map[string]string{"cpu": "64", "memory": "256Gi", "pods": "1000"},
				"allocatable": map[string]string{"cpu": "64", "memory": "256Gi", "pods": "1000"}}})
	})
}

func (p *controlPlane) filePath(name string) string { return filepath.Join(p.dir, name) }

// spawn starts a program under the supervisor, with its own log file.
func (p *controlPlane) spawn(program string, args ...string) error {
	line := shellQuote(filepath.Join(p.binDir, program))
	for _, a := range args {
		line += " " + shellQuote(a)
	}
	_, err := fmt.Fprintf(p.supervisor, "%s >%s 2>&1\n", line, shellQuote(p.filePath(program+".log")))
	return err
}

func shellQuote(s string) string { return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'" }

// trustServerCert waits for the certificate that kube-apiserver generates and
// configures the HTTP client with its CA, which is the second block in the file.
func (p *controlPlane) trustServerCert(path string) error {
	var authority *pem.Block
	if err := p.retry("the certificate of kube-apiserver", func(context.Context) error {
		both, err := os.ReadFile(path)
		if err != nil {
			return err
		}
		_, rest := pem.Decode(both)
		if authority, _ = pem.Decode(rest); authority == nil {
			return errors.New("it has no authority")
		}
		return nil
	}); err != nil {
		return err
	}
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(pem.EncodeToMemory(authority))
	p.http = &http.Client{Transport: &http.Transport{TLSClientConfig: &tls.Config{RootCAs: pool}}, Timeout: 20 * time.Second}
	return os.WriteFile(p.filePath("ca.crt"), pem.EncodeToMemory(authority), 0o600)
}

// retry calls try repeatedly while it fails. The timeout is three minutes, because
// tests in other packages may be using all cores.
func (p *controlPlane) retry(what string, try func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	tick := time.NewTicker(50 * time.Millisecond)
	defer tick.Stop()
	for {
		err := try(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-tick.C:
		case <-ctx.Done():
			return fmt.Errorf("%s: %w\n%s", what, err, p.logTails())
		}
	}
}

// logTails returns the end of each log file.
func (p *controlPlane) logTails() string {
	var b strings.Builder
	logs, _ := filepath.Glob(p.filePath("*.log")) // Glob fails only for an invalid pattern
	for _, log := range logs {
		text, _ := os.ReadFile(log) // partial logs are still useful
		fmt.Fprintf(&b, "== %s\n%s\n", filepath.Base(log), text[max(0, len(text)-2000):])
	}
	return b.String()
}

// callAPI sends a request to the API server as an administrator.
func (p *controlPlane) callAPI(ctx context.Context, method, path string, body any) error {
	text, err := json.Marshal(body)
	if err != nil {
		return err
	}
	r, err := http.NewRequestWithContext(ctx, method, p.url+path, bytes.NewReader(text))
	if err != nil {
		return err
	}
	r.Header.Set("Authorization", "Bearer "+p.tokens["admin"])
	r.Header.Set("Content-Type", "application/json")
	answer, err := p.http.Do(r)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	if answer.StatusCode >= 300 {
		text, _ := io.ReadAll(io.LimitReader(answer.Body, 1000)) // a partial body is still useful
		return fmt.Errorf("%s %s: %s: %s", method, path, answer.Status, text)
	}
	return nil
}

// createNamespace creates a Kubernetes namespace and waits for its default service
// account, which pods need.
func (p *controlPlane) createNamespace(ctx context.Context, name string) error {
	if err := p.callAPI(ctx, "POST", "/api/v1/namespaces", map[string]any{"metadata": map[string]string{"name": name}}); err != nil {
		return err
	}
	return p.retry("its service account", func(ctx context.Context) error {
		return p.callAPI(ctx, "GET", "/api/v1/namespaces/"+name+"/serviceaccounts/default", nil)
	})
}

// deleteNamespace requests the deletion of a namespace and does not wait for it.
func (p *controlPlane) deleteNamespace(namespace string) {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	_ = p.callAPI(ctx, "DELETE", "/api/v1/namespaces/"+namespace, nil) // ignore errors, because the whole cluster is discarded after the tests
}

func (p *controlPlane) writeKubeconfig(path, user, namespace string) error {
	config, err := json.Marshal(map[string]any{"apiVersion": "v1", "kind": "Config", "current-context": "test",
		"clusters": []any{map[string]any{"name": "test", "cluster": map[string]string{"server": p.url, "certificate-authority": p.filePath("ca.crt")}}},
		"users":    []any{map[string]any{"name": user, "user": map[string]string{"token": p.tokens[user]}}},
		"contexts": []any{map[string]any{"name": "test", "context": map[string]string{"cluster": "test", "user": user, "namespace": namespace}}}})
	if err != nil {
		return err
	}
	return os.WriteFile(path, config, 0o600)
}

func (p *controlPlane) startGateways() error {
	kubectl := func(args ...string) error {
		cmd := exec.Command(filepath.Join(p.binDir, "kubectl"), append([]string{"--kubeconfig", p.filePath("admin.kubeconfig")}, args...)...)
		if out, err := cmd.CombinedOutput(); err != nil {
			return fmt.Errorf("kubectl %s: %w\n%s", strings.Join(args, " "), err, out)
		}
		return nil
	}
	if err := kubectl("apply", "--server-side", "-f", filepath.Join(p.binDir, "gateway-api")); err != nil {
		return err
	}
	if err := kubectl("wait", "--for=condition=Established", "--timeout=60s", "crd", "--all"); err != nil {
		return err
	}
	if err := p.spawn("gateway", "--kubeconfig="+p.filePath("admin.kubeconfig")); err != nil {
		return err
	}
	return p.callAPI(context.Background(), "POST", "/apis/gateway.networking.k8s.io/v1/gatewayclasses",
		map[string]any{"apiVersion": "gateway.networking.k8s.io/v1", "kind": "GatewayClass", "metadata": map[string]string{"name": "test"}, "spec": map[string]string{"controllerName": "penstock.test/gateway"}})
}

// freePorts returns n unused ports. They are below the ephemeral range, so an
// outgoing connection cannot take one in the meantime.
func freePorts(n int) ([]string, error) {
	var ports []string
	for range 1000 {
		port := strconv.Itoa(20000 + mathrand.IntN(12000))
		l, err := net.Listen("tcp", "127.0.0.1:"+port)
		if err != nil {
			continue
		}
		defer l.Close()
		if ports = append(ports, port); len(ports) == n {
			return ports, nil
		}
	}
	return nil, errors.New("no port is free on 127.0.0.1")
}
