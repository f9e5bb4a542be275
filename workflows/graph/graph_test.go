package graph

import (
	"encoding/xml"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
	"github.com/penstock-cd/penstock/workflows/parse"
)

var update = flag.Bool("update", false, "rewrite the golden files")

var formats = map[string]func(*workflows.Workflow, Trace) string{"mmd": Mermaid, "dot": DOT, "svg": SVG}

func loadWorkflow(t *testing.T, name string) *workflows.Workflow {
	t.Helper()
	files, err := parse.Dir(filepath.Join("testdata", name+".yaml"))
	if err != nil {
		t.Fatal(err)
	}
	set, problems := parse.Look(files)
	for _, w := range set.Catalog().Workflows {
		return w
	}
	t.Fatalf("%s: %s", name, parse.Text(problems))
	return nil
}

// TestRender_Golden compares each format with its golden file.
func TestRender_Golden(t *testing.T) {
	for _, c := range []struct {
		workflow, name string
		trace          Trace
	}{
		{"release", "release", Trace{}},
		{"release", "release-waiting", Trace{Run: "k3f9x2mq7tha4c2z", Path: []string{"build", "verify", "staging", "endToEnd", "approve"}, Current: "approve"}},
		{"release", "release-undone", Trace{Run: "k3f9x2mq7tha4c2z", Path: []string{"build", "verify", "staging", "endToEnd", "approve", "production", "rollback", "rolledBack"}}},
		{"loops", "loops", Trace{}},
		{"hostile", "hostile", Trace{}},
	} {
		for ext, draw := range formats {
			checkGolden(t, filepath.Join("testdata", c.name+"."+ext), draw(loadWorkflow(t, c.workflow), c.trace))
		}
	}
}

// TestReadmeImage_UpToDate checks that docs/run.svg matches the workflow in the
// README.
func TestReadmeImage_UpToDate(t *testing.T) {
	page, err := os.ReadFile("../../README.md")
	if err != nil {
		t.Fatal(err)
	}
	_, text, _ := strings.Cut(string(page), "```yaml\n")
	text, _, _ = strings.Cut(text, "```")
	set, _ := parse.Look([]parse.File{{Name: "README.md", Content: []byte(text)}})
	w := set.Catalog().Workflows["release"]
	if w == nil {
		t.Fatal("the README has no workflow release")
	}
	checkGolden(t, "../../docs/run.svg", SVG(w, Trace{Path: []string{"build", "verify", "approve"}, Current: "approve"}))
}

// checkGolden compares got with a golden file, or rewrites the file with -update.
func checkGolden(t *testing.T, path, got string) {
	t.Helper()
	if *update {
		if err := os.WriteFile(path, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("%s (-want +got):\n%s", path, diff)
	}
}

func TestRender_EscapesNames(t *testing.T) {
	w := loadWorkflow(t, "hostile")
	for ext, bad := range map[string][]string{
		"mmd": {"<script", "<img", "%%{", "javascript:alert(1)\"", "\u202e", "<x>", "`**", "]] -->"},
		"svg": {"<script", "<img", "\u202e", "<x>"},
		"dot": {"\u202e"}, // only \" and \\ are special in DOT strings
	} {
		text := formats[ext](w, Trace{Run: "<x>", Path: []string{"end", "class"}, Current: "class"})
		for _, b := range bad {
			if strings.Contains(text, b) {
				t.Errorf("%s holds %q:\n%s", ext, b, text)
			}
		}
	}
	for _, line := range strings.Split(DOT(w, Trace{}), "\n") {
		if quotes := strings.Count(strings.NewReplacer(`\\`, "", `\"`, "").Replace(line), `"`); quotes%2 != 0 {
			t.Errorf("an open string in %s", line)
		}
	}
}

func TestSVG_WellFormedWithAltText(t *testing.T) {
	for _, name := range []string{"release", "loops", "hostile"} {
		d := xml.NewDecoder(strings.NewReader(SVG(loadWorkflow(t, name), Trace{})))
		for {
			_, err := d.Token()
			if errors.Is(err, io.EOF) {
				break
			}
			if err != nil {
				t.Fatalf("%s: %v", name, err)
			}
		}
	}
	text := SVG(loadWorkflow(t, "release"), Trace{Run: "k3f9", Path: []string{"build"}, Current: "build"})
	for _, want := range []string{"<title id=\"t\">Workflow checkout-release, with the path of run k3f9</title>", "A run starts in build.",
		"build, task, current state, leads to verify; stopped (otherwise).", "needsHuman, final, ends the run as failed."} {
		if !strings.Contains(text, want) {
			t.Errorf("it does not say %q", want)
		}
	}
}

func TestSVG_SharedTargetUsesStubs(t *testing.T) {
	w := loadWorkflow(t, "release")
	for name, c := range map[string]struct {
		trace Trace
		lines []string // states whose edge to the state "stopped" is drawn as a line
	}{
		"workflow":   {Trace{}, []string{"approve"}},
		"failed run": {Trace{Path: []string{"build", "stopped"}}, []string{"build", "approve"}},
	} {
		text := SVG(w, c.trace)
		var lines []string
		for _, from := range []string{"build", "verify", "staging", "endToEnd", "approve"} {
			if strings.Contains(text, fmt.Sprintf(`data-from="%s" data-to="stopped"`, from)) {
				lines = append(lines, from)
			}
		}
		if diff := cmp.Diff(c.lines, lines); diff != "" {
			t.Errorf("%s: lines to stopped (-want +got):\n%s", name, diff)
		}
		if got, want := strings.Count(text, `otherwise → <tspan class="to">stopped</tspan>`), 5-len(lines); got != want {
			t.Errorf("%s: %d arms name stopped, not %d", name, got, want)
		}
	}
}

func TestSVGIn_Embedded(t *testing.T) {
	trace := Trace{Run: "k3f9", Path: []string{"build", "verify"}, Current: "verify", Took: map[string]string{"build": "1 min 52 s <b>"}}
	text := SVGIn(loadWorkflow(t, "release"), trace, Frame{Embedded: true, Link: func(state string) string {
		if state == "build" {
			return `#"><script>`
		}
		return "#" + state
	}})
	for _, want := range []string{`<a href="#verify"><g class="box parallel visited current work"><rect class="halo"`, `<a href="#&#34;&gt;&lt;script&gt;">`,
		`class="took" text-anchor="end"`, "1 min 52 s &lt;b&gt;</text></a>", `<path class="way taken" data-from="build" data-to="verify"`} {
		if !strings.Contains(text, want) {
			t.Errorf("it has no %s", want)
		}
	}
	for _, bad := range []string{"<style", "style=", "#1f6feb", " id=", "<script"} {
		if strings.Contains(text, bad) {
			t.Errorf("it has %s", bad)
		}
	}
}

func TestTraceOf_Durations(t *testing.T) {
	at := func(s int) time.Time { return time.Unix(int64(s), 0) }
	until := func(s int) *time.Time { x := at(s); return &x }
	path := []events.Step{{State: "build", EnteredAt: at(0), LeftAt: until(50)}, {State: "ask", EnteredAt: at(50), LeftAt: until(60)},
		{State: "build", EnteredAt: at(60), LeftAt: until(122)}, {State: "ask", EnteredAt: at(122)}}
	for name, c := range map[string]struct {
		view events.RunView
		want Trace
	}{
		"going on": {events.RunView{ID: "r", Status: "waiting", State: "ask", Path: path},
			Trace{Run: "r", Path: []string{"build", "ask", "build", "ask"}, Current: "ask", Took: map[string]string{"build": "1 min 52 s", "ask": "1 h"}}},
		"ended": {events.RunView{ID: "r", Status: "done", State: "stopped", Path: path, EndedAt: until(122)},
			Trace{Run: "r", Path: []string{"build", "ask", "build", "ask", "stopped"}, Took: map[string]string{"build": "1 min 52 s", "ask": "10 s"}}},
	} {
		if diff := cmp.Diff(c.want, TraceOf(c.view, at(122+3600))); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
}

// TestLayout_NoOverlaps checks that no two boxes overlap and no line crosses a box.
func TestLayout_NoOverlaps(t *testing.T) {
	for _, name := range []string{"release", "loops"} {
		c := newChart(loadWorkflow(t, name), Trace{Path: []string{"build", "stopped"}, Took: map[string]string{"production": "1 min 52 s"}})
		l := newLayout(c)
		for i, a := range l.boxes {
			for j, b := range l.boxes[:i] {
				if a.x-a.w/2 < b.x+b.w/2 && b.x-b.w/2 < a.x+a.w/2 && a.y < b.y+b.h && b.y < a.y+a.h {
					t.Errorf("%s: %s lies on %s", name, c.nodes[i].name, c.nodes[j].name)
				}
			}
		}
		for _, e := range l.lines {
			points := l.routePoints(e)
			for k := 1; k < len(points); k++ {
				p, q := points[k-1], points[k]
				for i, b := range l.boxes {
					if min(p[0], q[0]) < b.x+b.w/2-1 && max(p[0], q[0]) > b.x-b.w/2+1 && min(p[1], q[1]) < b.y+b.h-1 && max(p[1], q[1]) > b.y+1 {
						t.Errorf("%s: the line from %s to %s runs through %s", name, c.nodes[e.from].name, c.nodes[e.to].name, c.nodes[i].name)
					}
				}
			}
		}
	}
}

func TestRender_LargeWorkflow(t *testing.T) {
	w := &workflows.Workflow{Spec: workflows.WorkflowSpec{Initial: "s0", States: map[string]*workflows.State{}}}
	const n = 3000
	for i := range n {
		s := &workflows.State{Name: fmt.Sprintf("s%d", i), Index: i, Next: fmt.Sprintf("s%d", (i+1)%n), OnFail: fmt.Sprintf("s%d", (i*7)%n)}
		s.Task = "t"
		w.Spec.States[s.Name] = s
	}
	begin := time.Now()
	for ext, draw := range formats {
		if len(draw(w, Trace{})) < n*20 {
			t.Errorf("%s: too short", ext)
		}
	}
	if took := time.Since(begin); took > 20*time.Second {
		t.Errorf("it took %s", took)
	}
}
