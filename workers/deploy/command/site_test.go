//go:build unix

package command_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/deploy/command"
	"github.com/penstock-cd/penstock/workers/deploy/internal/conformance"
	"github.com/penstock-cd/penstock/workers/workertest"
)

// script is a deployment tool that keeps its state in a directory. The file traffic has
// one line each for the live version and the canary, with their weights; placed lists
// the running versions. Calls whose numbers are in BROKEN fail, after taking effect if
// LATE is set.
const script = `set -eu
cd "$SITE"
n=0 broken=
if [ -e calls ]; then read -r n < calls; fi
if [ "$PENSTOCK_ACTION" != status ]; then
	echo $((n + 1)) > calls
	case " ${BROKEN-} " in *" $n "*) broken=1 ;; esac
fi
[ -z "$broken" ] || [ -n "${LATE-}" ] || exit 3
live= beside= weight=0
if [ -s traffic ]; then { read -r live _; read -r beside weight || true; } < traffic; fi
place() {
	if [ -n "${PENSTOCK_FILE-}" ]; then read -r version mode < "$PENSTOCK_FILE"; else version=$PENSTOCK_ARTIFACT mode=ok; fi
	[ "$mode" != sick ] || { echo 'database is down' >&2; exit 1; }
	echo "$version $PENSTOCK_INSTANCES" > "placed/$PENSTOCK_ARTIFACT"
}
route() { # LIVE SHARE [BESIDE SHARE]; others end
	printf '%s %s\n' "$@" > traffic.new
	mv traffic.new traffic
	for f in placed/*; do
		[ "${f#placed/}" = "${1-}" ] || [ "${f#placed/}" = "${3-}" ] || rm -f "$f"
	done
}
case $PENSTOCK_ACTION in
apply)
	place
	[ -n "${SHIFTS-}" ] || route "$PENSTOCK_ARTIFACT" 100 ;;
shift)
	if [ "$PENSTOCK_WEIGHT" = 100 ]; then
		route "$PENSTOCK_ARTIFACT" 100
	else
		route "$live" $((100 - PENSTOCK_WEIGHT)) "$PENSTOCK_ARTIFACT" "$PENSTOCK_WEIGHT"
	fi ;;
undo)
	if [ -n "$PENSTOCK_ARTIFACT" ]; then place; route "$PENSTOCK_ARTIFACT" 100; else route; fi ;;
status)
	printf '{"artifact": "%s", "beside": "%s", "weight": %d}\n' "$live" "$beside" "${weight:-0}" ;;
esac
[ -z "$broken" ] || exit 3
[ "$PENSTOCK_ACTION" = status ] || echo "{\"url\": \"$ADDRESS\", \"instances\": $PENSTOCK_INSTANCES}"
`

// site is an environment that the script manages.
type site struct {
	*testing.T
	dir       string // the script's state
	stateDir  string // the worker's state
	work      string // the worker's working directory
	driver    *command.Driver
	target    map[string]any
	artifacts *workertest.Artifacts
	id        string // prefixes task IDs, which identify orphaned processes across the whole host
	grant     int64
}

func newSite(t *testing.T, commands ...string) *site {
	s := &site{T: t, dir: t.TempDir(), stateDir: t.TempDir(), artifacts: workertest.NewArtifacts(), id: rand.Text()}
	tool := filepath.Join(s.dir, "tool.sh")
	if err := os.WriteFile(tool, []byte(script), 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(filepath.Join(s.dir, "placed"), 0o700); err != nil {
		t.Fatal(err)
	}
	env := map[string]any{"SITE": s.dir, "ADDRESS": "http://shop.example"}
	s.target = map[string]any{"env": env}
	for _, name := range commands {
		s.target[name] = []any{"sh", tool} // run the script with sh, because executing a new file can fail with ETXTBSY
		if name == "shift" {
			env["SHIFTS"] = "yes"
		}
	}
	s.restart()
	return s
}

// restart creates a new worker that reads the previous one's state.
func (s *site) restart() {
	s.driver = command.New(command.Options{Dir: s.stateDir, Work: s.work})
	s.driver.Greet(events.ServerInfo{Installation: "acme"})
}

func (s *site) set(name, value string) { s.target["env"].(map[string]any)[name] = value }

// runningVersions returns the versions that are running.
func (s *site) runningVersions() []string {
	list := []string{}
	files, _ := filepath.Glob(filepath.Join(s.dir, "placed", "*"))
	for _, f := range files {
		text, _ := os.ReadFile(f)
		var version string
		var instances int
		fmt.Sscan(string(text), &version, &instances)
		for range instances {
			list = append(list, filepath.Base(f))
		}
	}
	return list
}

func (s *site) traffic() string {
	text, _ := os.ReadFile(filepath.Join(s.dir, "traffic"))
	return strings.TrimSpace(string(text))
}

// job returns a deploy job for the environment with the given inputs.
func (s *site) job(with map[string]any) *workers.Job {
	s.grant++
	job := workertest.New(s.T, with)
	job.ID, job.Kind, job.Runs, job.Artifacts = fmt.Sprintf("%s-%d", s.id, s.grant), deploy.Kind, events.RunsOnce, s.artifacts
	job.Fence = events.Fence{Grant: s.grant, Version: 1}
	job.Environment = &events.TaskEnvironment{Name: "shop", Target: map[string]any{"command": s.target}, Config: map[string]any{"region": "eu"}}
	return job
}

func (s *site) do(ctx context.Context, job *workers.Job) events.Result {
	return deploy.New(map[string]deploy.Driver{"command": s.driver}).Do(ctx, job)
}

func (s *site) mustDo(with map[string]any) events.Result {
	s.Helper()
	job := s.job(with)
	r := s.do(s.Context(), job)
	if r.Outcome != events.Succeeded {
		s.Fatalf("%v: %s %+v\n%s%s", with, r.Outcome, r.Error, job.Note, job.Stderr)
	}
	return r
}

func TestTheTargetConforms(t *testing.T) {
	t.Parallel()
	conformance.Run(t, func(t *testing.T) *conformance.Site {
		s := newSite(t, "apply", "shift", "status")
		var asked atomic.Int64
		front := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			n := asked.Add(1)
			version := ""
			for version == "" { // the running versions may change between the two reads
				var live, beside string
				var share, weight int64
				fmt.Sscan(s.traffic(), &live, &share, &beside, &weight)
				if n*weight/100 != (n-1)*weight/100 {
					live = beside
				}
				text, _ := os.ReadFile(filepath.Join(s.dir, "placed", live))
				version, _, _ = strings.Cut(string(text), " ")
			}
			conformance.Handler(version, "ok").ServeHTTP(w, r)
		}))
		t.Cleanup(front.Close)
		s.set("ADDRESS", front.URL)
		at := &conformance.Site{Driver: s.driver, Kind: "command", Target: s.target, Artifacts: s.artifacts, Running: s.runningVersions, Foreign: true, Overlaps: true}
		at.Artifact = func(version, mode string) string {
			digest, _, err := s.artifacts.Put(t.Context(), version, strings.NewReader(version+" "+mode+"\n"))
			if err != nil {
				t.Fatal(err)
			}
			return digest
		}
		at.Kill = func() { s.restart(); at.Driver = s.driver }
		return at
	})
}
