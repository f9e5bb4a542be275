package integration_test

import (
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

const databasePassword = "correct-horse-battery"

func TestDatabasePage_MigratesDeploysAndRollsBack(t *testing.T) {
	skipUnlessLong(t)
	t.Parallel()
	w := newWalkthrough(t, "database.md")
	_, driver, _ := strings.Cut(w.snippet("sh sample"), "go get ")
	driver, _, _ = strings.Cut(driver, "\n")
	if err := w.command(t.Context(), "go mod download "+driver).Run(); err != nil {
		skipMissingDependency(t, "postgres", "the driver is not in the module cache; run go mod download "+driver)
	}
	address, psql := startPostgres(t, w.shellEnv)

	w.dir = filepath.Join(w.home, "shop")
	program := w.snippet("go")
	w.writeFile("main.go", program)
	w.runScript(w.snippet("sh sample"))
	w.writeFile("penstock/shop.yaml", strings.Replace(w.snippet("yaml"), "https://git.acme.example/acme/shop.git", w.dir, 1))
	server, worker, _ := strings.Cut(strings.NewReplacer("127.0.0.1:5432", address, "PASSWORD", databasePassword).Replace(w.snippet("sh start")), "\n")
	w.startServerAndWorker(server, worker, "shop-data")
	health := w.deployedURL(w.runStep("run"), "shop-production") + "/healthz"
	w.wantBody(health, "")

	// release commits the sample with one replacement, and runs the workflow.
	release := func(old, replacement string, wants ...string) {
		t.Helper()
		w.writeFile("main.go", strings.Replace(program, old, replacement, 1))
		out := w.runLines("git commit -qam change\n" + strings.TrimSpace(w.snippet("sh run")) + " || true")
		for _, want := range wants {
			if !strings.Contains(out, want) {
				t.Fatalf("with %q, the output lacks %q:\n%s", replacement, want, out)
			}
		}
		w.wantBody(health, "")
	}
	release("PRIMARY KEY)", "PRIMARY KEY); ALTER TABLE orders ADD note text", "Run succeeded")
	if out := w.runLines("penstock rollback shop-production --wait"); !strings.Contains(out, "Tasks not undone: migrate") {
		t.Errorf("the summary does not list the migration:\n%s", out)
	}
	w.wantBody(health, "")
	w.runScript(psql + " -c 'SELECT note FROM orders'") // the rollback kept the new column

	release("CREATE TABLE", "CREATE NONSENSE", "migrate failed", "Unlocked shop-production")
	release("SELECT id", "SELECT missing", "migrate succeeded", "never_healthy")
	if found := w.runScript("grep -rlF " + databasePassword + " ../shop-data || [ $? = 1 ]"); found != "" {
		t.Errorf("the password is stored in:\n%s", found)
	}
}

// startPostgres runs a PostgreSQL server with the user and database "shop" until the test
// ends. It returns the server's address and a psql command that connects to it.
func startPostgres(t *testing.T, d *shellEnv) (address, psql string) {
	t.Helper()
	initdb, err := exec.LookPath("initdb")
	if debian, _ := filepath.Glob("/usr/lib/postgresql/*/bin/initdb"); len(debian) > 0 { // the pattern is valid
		initdb = debian[0]
	} else if err != nil {
		skipMissingDependency(t, "postgres", "PostgreSQL is not installed")
	}
	bin, asUser := filepath.Dir(initdb), ""
	dir, err := os.MkdirTemp("", "postgres") // other users cannot enter t.TempDir
	requireNoError(t, err)
	t.Cleanup(func() { requireNoError(t, os.RemoveAll(dir)) })
	requireNoError(t, os.WriteFile(filepath.Join(dir, "password"), []byte(databasePassword), 0o600))
	if os.Getuid() == 0 { // PostgreSQL does not run as root
		d.runScript("chown -R nobody " + dir)
		asUser = "runuser -u nobody -- "
	}
	address = freeAddress(t)
	_, port, err := net.SplitHostPort(address)
	requireNoError(t, err)
	control := fmt.Sprintf("cd %s; %s%s/pg_ctl -D data -w ", dir, asUser, bin)
	d.runScript(control + "initdb -o '--no-sync -U shop -A scram-sha-256 --pwfile password'")
	d.runScript(control + fmt.Sprintf(`start -l log -o "-h 127.0.0.1 -p %s -k ''"`, port))
	t.Cleanup(func() {
		if out, err := exec.Command("sh", "-c", control+"stop -m immediate").CombinedOutput(); err != nil {
			t.Errorf("stop PostgreSQL: %v\n%s", err, out)
		}
	})
	psql = fmt.Sprintf("%s/psql postgres://shop:%s@%s/", bin, databasePassword, address)
	d.runScript(psql + "postgres -c 'CREATE DATABASE shop'")
	return address, psql + "shop"
}
