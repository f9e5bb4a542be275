//go:build unix

package command_test

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func requireSlowProgram(t *testing.T, name string) string {
	t.Helper()
	if os.Getenv("PENSTOCK_LONG") == "" {
		t.Skip("slow test; set PENSTOCK_LONG=1 to run it")
	}
	return requireProgram(t, name)
}

func (s *site) writeWorkFile(name, text string) {
	s.Helper()
	if err := os.WriteFile(filepath.Join(s.work, name), []byte(text), 0o600); err != nil {
		s.Fatal(err)
	}
}

func TestExampleAnsible(t *testing.T) {
	requireSlowProgram(t, "ansible-playbook")
	s := example(t, "Ansible", nil)
	s.set("ANSIBLE_HOME", t.TempDir())
	s.set("LC_ALL", "C.UTF-8")
	s.writeWorkFile("site.yaml", "- hosts: shop\n  gather_facts: false\n  tasks:\n  - raw: echo {{ artifact }} >> $SERVER/played; test {{ artifact }} != "+v3+"\n")
	for _, inventory := range []string{"[unreadable", "[shops]\nshop-1 ansible_connection=local\n", "[shop]\n[other]\nother-1 ansible_connection=local\n"} {
		s.writeWorkFile("production", inventory)
		if r := s.do(t.Context(), s.job(deployInputs(v1))); r.Outcome != events.Failed || !undone(r) || !strings.Contains(r.Error.Message, "check the inventory") {
			t.Errorf("inventory %q: %s %+v", inventory, r.Outcome, r.Error)
		}
	}
	s.writeWorkFile("production", "[shop]\nshop-1 ansible_connection=local\n")
	s.mustDo(deployInputs(v1))
	if r := s.do(t.Context(), s.job(deployInputs(v3))); r.Outcome != events.Failed || !undone(r) {
		t.Errorf("%s %+v", r.Outcome, r.Error)
	}
	if played, _ := os.ReadFile(filepath.Join(s.dir, "played")); string(played) != v1+"\n"+v3+"\n"+v1+"\n" {
		t.Errorf("played:\n%s", played)
	}
}

// fakeLambda serves the part of the AWS Lambda API that the example uses.
type fakeLambda struct {
	sync.Mutex
	descriptions []string // by version; the first is that of $LATEST
	alias        struct {
		FunctionVersion string
		RoutingConfig   struct{ AdditionalVersionWeights map[string]float64 }
	}
}

func (f *fakeLambda) version(n int) map[string]any {
	name := strconv.Itoa(n)
	if n == 0 {
		name = "$LATEST"
	}
	return map[string]any{"Version": name, "Description": f.descriptions[n], "State": "Active", "LastUpdateStatus": "Successful"}
}

func (f *fakeLambda) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	f.Lock()
	defer f.Unlock()
	var response any
	var err error
	switch _, path, _ := strings.Cut(r.URL.Path, "/functions/shop/"); r.Method + " " + path {
	case "PUT code", "GET configuration":
		n, _ := strconv.Atoi(r.FormValue("Qualifier"))
		response = f.version(n)
	case "POST versions":
		var request struct{ Description string }
		err = json.NewDecoder(r.Body).Decode(&request)
		f.descriptions = append(f.descriptions, request.Description)
		response = f.version(len(f.descriptions) - 1)
	case "GET versions":
		n, _ := strconv.Atoi(r.FormValue("Marker"))
		var versions []any
		for ; n < len(f.descriptions) && len(versions) < 50; n++ {
			versions = append(versions, f.version(n))
		}
		page := map[string]any{"Versions": versions}
		if n < len(f.descriptions) {
			page["NextMarker"] = strconv.Itoa(n)
		}
		response = page
	case "PUT aliases/live":
		f.alias.RoutingConfig.AdditionalVersionWeights = nil
		err = json.NewDecoder(r.Body).Decode(&f.alias)
		response = f.alias
	case "GET aliases/live":
		response = f.alias
	default:
		err = fmt.Errorf("unexpected request %s %s", r.Method, r.URL)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	json.NewEncoder(w).Encode(response)
}

func TestExampleLambda(t *testing.T) {
	aws := requireSlowProgram(t, "aws")
	lambda := &fakeLambda{descriptions: make([]string, 60)} // more than one page
	lambda.descriptions[59], lambda.alias.FunctionVersion = v1, "59"
	server := httptest.NewServer(lambda)
	t.Cleanup(server.Close)
	s := example(t, "AWS Lambda", map[string]string{"aws": fmt.Sprintf(`export AWS_ACCESS_KEY_ID=none AWS_SECRET_ACCESS_KEY=none AWS_EC2_METADATA_DISABLED=true
export AWS_CONFIG_FILE=/dev/null AWS_SHARED_CREDENTIALS_FILE=/dev/null NO_PROXY=127.0.0.1
exec '%s' --region eu-west-1 --endpoint-url %s "$@"`, aws, server.URL)})
	wantAlias := func(want string) {
		t.Helper()
		lambda.Lock()
		defer lambda.Unlock()
		if got := fmt.Sprint(lambda.alias); got != want {
			t.Fatalf("the alias is %s, want %s", got, want)
		}
	}
	s.mustDo(step(v2, 1, 5))
	wantAlias("{59 {map[60:0.05]}}")
	if r := s.mustDo(step(v2, 2, 100)); r.Outputs["previous"] != v1 {
		t.Errorf("it replaced %v", r.Outputs["previous"])
	}
	wantAlias("{60 {map[]}}")
	s.mustDo(undo(v2, v1))
	wantAlias("{61 {map[]}}")
}
