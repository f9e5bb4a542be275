package run_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/rogpeppe/go-internal/txtar"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/engine/run"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/events/render"
	"github.com/penstock-cd/penstock/workflows/parse"
)

var update = flag.Bool("update", false, "rewrite the transcripts")

// TestTranscripts runs the script of each testdata/*.txtar against its
// workflow.yaml, and compares the output with its transcript. Each file is named for
// the guarantee that it demonstrates.
func TestTranscripts(t *testing.T) {
	forEachTranscript(t, func(t *testing.T, ar *txtar.Archive) {
		got := playScript(t, ar)
		if *update {
			setArchiveFile(ar, "transcript", got)
			if err := os.WriteFile(filepath.Join("testdata", path.Base(t.Name())+".txtar"), txtar.Format(ar), 0o644); err != nil {
				t.Fatal(err)
			}
			return
		}
		if d := cmp.Diff(archiveFile(ar, "transcript"), got); d != "" {
			t.Errorf("the transcript differs (-want +got); if that is right, run the test with -update:\n%s", d)
		}
	})
}

// forEachTranscript runs test as a subtest for each transcript.
func forEachTranscript(t *testing.T, test func(*testing.T, *txtar.Archive)) {
	names, err := filepath.Glob("testdata/*.txtar")
	if err != nil || len(names) == 0 {
		t.Fatalf("no transcripts: %v", err)
	}
	for _, name := range names {
		t.Run(strings.TrimSuffix(filepath.Base(name), ".txtar"), func(t *testing.T) {
			ar, err := txtar.ParseFile(name)
			if err != nil {
				t.Fatal(err)
			}
			test(t, ar)
		})
	}
}

func archiveFile(ar *txtar.Archive, name string) string {
	for _, f := range ar.Files {
		if f.Name == name {
			return string(f.Data)
		}
	}
	return ""
}

func setArchiveFile(ar *txtar.Archive, name, text string) {
	for i := range ar.Files {
		if ar.Files[i].Name == name {
			ar.Files[i].Data = []byte(text)
			return
		}
	}
	ar.Files = append(ar.Files, txtar.File{Name: name, Data: []byte(text)})
}

// scriptPlayer executes the script of a transcript.
type scriptPlayer struct {
	*runFixture
	archive          *txtar.Archive
	out              strings.Builder
	lastInput        record.Input
	commandSeq       int
	statusSeq        int64    // sequence number of environment status reports
	approvalContents []string // content digests of the requested approvals

	afterCommand  func() // if set, called after each line of the script
	nextRejection string // reason for rejecting the next child run or flag change
}

func newScriptPlayer(t *testing.T, ar *txtar.Archive) *scriptPlayer {
	cat := loadCatalog(t, parse.File{Name: "workflow.yaml", Content: []byte(archiveFile(ar, "workflow.yaml"))})
	return &scriptPlayer{runFixture: newRunFixture(t, cat, "w"), archive: ar}
}

// play executes the whole script.
func (p *scriptPlayer) play() {
	for _, line := range strings.Split(strings.TrimSpace(archiveFile(p.archive, "script")), "\n") {
		fmt.Fprintf(&p.out, "> %s\n", line)
		p.runCommand(splitWords(line))
		if p.afterCommand != nil {
			p.afterCommand()
		}
	}
}

// playLines executes script lines against the workflow w.
func playLines(t *testing.T, workflow string, lines ...string) *scriptPlayer {
	ar := &txtar.Archive{}
	setArchiveFile(ar, "workflow.yaml", workflow)
	setArchiveFile(ar, "script", strings.Join(lines, "\n"))
	p := newScriptPlayer(t, ar)
	p.play()
	return p
}

// playScript executes the script of an archive and returns its transcript.
func playScript(t *testing.T, ar *txtar.Archive) string {
	p := newScriptPlayer(t, ar)
	p.onTransition = func(record.Input, run.Transition) { checkSpendsMatchesWhy(p.runFixture) }
	p.play()
	p.verifyRecords()
	return p.out.String()
}

// splitWords splits a line at spaces. A quoted string is one word.
func splitWords(line string) []string {
	var out []string
	for line = strings.TrimSpace(line); line != ""; line = strings.TrimSpace(line) {
		word, rest, _ := strings.Cut(line, " ")
		if strings.HasPrefix(line, `"`) {
			word, rest, _ = strings.Cut(line[1:], `"`)
		}
		out, line = append(out, word), rest
	}
	return out
}

// parseLiveWorkers parses the argument workers=pool/kind:n.
func parseLiveWorkers(named map[string]string) map[string]int {
	place, text, ok := strings.Cut(named["workers"], ":")
	n, err := strconv.Atoi(text)
	if !ok || err != nil {
		return nil
	}
	return map[string]int{place: n}
}

// parseArgs separates k=v arguments from positional ones.
func parseArgs(list []string) (plain []string, named map[string]string) {
	named = map[string]string{}
	for _, a := range list {
		if k, v, ok := strings.Cut(a, "="); ok && !strings.Contains(k, " ") {
			named[k] = v
		} else {
			plain = append(plain, a)
		}
	}
	return plain, named
}

// parseValues parses k=v arguments as JSON where possible, and otherwise as strings.
func parseValues(named map[string]string, except ...string) record.Values {
	out := record.Values{}
next:
	for k, text := range named {
		for _, b := range except {
			if k == b {
				continue next
			}
		}
		var v any
		if json.Unmarshal([]byte(text), &v) != nil {
			v = text
		}
		out[k] = v
	}
	return out
}

func (p *scriptPlayer) runCommand(line []string) {
	plain, named := parseArgs(line[1:])
	arg := func(i int) string {
		if i < len(plain) {
			return plain[i]
		}
		return ""
	}
	by := named["by"]
	switch line[0] {
	case "start":
		start := &record.Start{Core: run.CoreVersion, Run: p.id, Workflow: "w", Inputs: parseValues(named, "by", "parent", "also")}
		if parent := named["parent"]; parent != "" {
			start.Parent = &record.Parent{Run: parent, Path: "child", Task: "t1", RequestedBy: by, Keys: []string{"shared"}}
			if named["also"] != "" {
				start.Parent.Starter = strings.Split(named["also"], ",")
			}
			by = "run:" + parent
		}
		p.applyAndPrint(record.Input{ID: "start", Kind: record.InStart, By: by, Start: start})
	case "take":
		id, _ := p.findAttempt(arg(0))
		p.applyAndPrint(record.Input{Kind: record.InAttemptStart, By: "worker:" + arg(1), Attempt: &record.Attempt{Task: id, Worker: arg(1)}})
	case "finish", "fail":
		p.finishAttempt(line[0], plain, named)
	case "lost":
		id, worker := p.findAttempt(arg(0))
		p.applyAndPrint(record.Input{Kind: record.InAttemptLost, By: "engine", Attempt: &record.Attempt{Task: id, Worker: worker}})
	case "at":
		d, err := time.ParseDuration(strings.TrimPrefix(arg(0), "+"))
		if err != nil {
			p.t.Fatal(err)
		}
		p.clock = testStartMillis + d.Milliseconds()
		if arg(1) == "timer" {
			p.applyAndPrint(record.Input{Kind: record.InTimer, By: "engine", Workers: parseLiveWorkers(named)})
		}
	case "approve", "reject", "changes", "delegate", "defer", "escalate", "withdraw", "authors":
		p.sendDecision(line[0], plain, named)
	case "timer":
		p.applyAndPrint(record.Input{Kind: record.InTimer, By: "engine", Workers: parseLiveWorkers(named)})
	case "why":
		for _, r := range p.waitReasons() {
			p.printWaitReason(r)
		}
	case "ended":
		why := run.Explain(p.defs, p.state, int64(len(p.records)), p.clock)
		for _, line := range append([]string{why.Short}, why.Ended...) {
			fmt.Fprintf(&p.out, "  %s\n", line)
		}
	case "explain":
		n, _ := strconv.Atoi(arg(0))
		p.printRecordExplanation(n)
	case "glass":
		p.applyAndPrint(record.Input{ID: p.nextCommandID(), Kind: record.InBreakGlass, By: arg(0), Glass: &events.BreakGlass{Run: p.id, Environment: arg(1), Reason: arg(2)}})
	case "review":
		id := p.nextCommandID()
		p.applyAndPrint(record.Input{ID: id, Kind: record.InReview, By: arg(0), Admin: named["admin"] != "", Named: named["admin"] == "named", Review: &events.ReviewRun{ID: id, Run: p.id, Environment: named["of"], Comment: arg(1)}})
	case "door":
		p.statusSeq++
		e := &record.EnvState{N: p.statusSeq, Environment: arg(0), Open: arg(1) == "open", Reason: arg(2), AtEnd: named["atEnd"]}
		if e.Open { // for an open environment, the third argument says why the flag is off
			e.Reason, e.Off = "", arg(2)
		}
		if named["until"] != "" {
			e.Until = p.timeAfterStart(named["until"]).UnixMilli()
		}
		p.applyAndPrint(record.Input{ID: p.nextCommandID(), Kind: record.InEnvState, By: "environment:" + arg(0), EnvState: e})
	case "proven":
		proof := &record.Proof{Run: p.id, Environment: arg(0), Artifact: arg(1), Proven: arg(2) == "yes", By: named["by"]}
		if named["soak"] != "" {
			proof.Soak = p.timeAfterStart(named["soak"]).UnixMilli() - p.timeAfterStart("0s").UnixMilli()
		}
		if named["until"] != "" {
			proof.Until = p.timeAfterStart(named["until"]).UnixMilli()
		}
		if named["commit"] != "" {
			proof.Source = record.Source{Repository: "shop", Commit: named["commit"], Branch: named["branch"], Tag: named["tag"], Located: true}
		}
		p.applyAndPrint(record.Input{ID: p.nextCommandID(), Kind: record.InProven, By: "environment:" + arg(0), Proof: proof})
	case "cancel":
		id := named["id"]
		if id == "" {
			id = p.nextCommandID()
		}
		p.applyAndPrint(record.Input{ID: id, Kind: record.InCancel, By: arg(0), Cancel: &events.CancelRun{ID: id, Run: p.id, Reason: arg(1)}})
	case "tell":
		tell := &record.Tell{Channel: arg(0), End: arg(1) == "end", Urgent: named["urgent"] == "yes", Text: named["text"], Reason: named["reason"]}
		p.applyAndPrint(record.Input{ID: named["id"], Kind: record.InTell, By: "engine", Tell: tell})
	case "grant", "freed":
		n, _ := strconv.ParseInt(arg(1), 10, 64)
		in := record.Input{Kind: record.InGranted, By: "environment:" + arg(0), Granted: &record.Granted{Environment: arg(0), Grant: n, Off: arg(2)}}
		if run, artifact, ok := strings.Cut(named["deployed"], "/"); ok {
			in.Granted.Deployed = &record.Deployment{Run: run, Artifact: artifact}
			in.Granted.Deployed.Share, _ = strconv.Atoi(named["share"])
		}
		if line[0] == "freed" {
			in.Kind, in.Freed, in.Granted = record.InFreed, in.Granted, nil
		}
		p.applyAndPrint(in)
	case "again":
		p.applyAndPrint(p.lastInput)
	case "pause", "resume", "retry":
		p.sendUserCommand(line[0], plain, named)
	case "event":
		p.sendEvent(arg(0), named)
	case "child":
		p.endChild(arg(0), named)
	case "refuse":
		p.nextRejection = arg(0)
	case "key":
		n, _ := strconv.ParseInt(arg(1), 10, 64)
		p.applyAndPrint(record.Input{Kind: record.InKeyGranted, By: "key:" + arg(0), Key: &record.Claim{Key: arg(0), Run: p.id, Grant: n}})
	case "denied":
		p.applyAndPrint(record.Input{ID: p.nextCommandID(), Kind: record.InKeyDenied, By: "key:" + arg(0), Key: &record.Claim{Key: arg(0), Run: p.id, Asked: p.state.Key.Asked, Reason: arg(1), Holder: arg(2)}})
	case "answers":
		p.answerAll()
	case "gone":
		cat := *p.activeCatalog
		cat.Environments, cat.Digest = maps.Clone(cat.Environments), cat.Digest+"-"+arg(0)
		delete(cat.Environments, arg(0))
		cat.Flags = maps.Clone(cat.Flags)
		delete(cat.Flags, arg(0))
		p.activateCatalog(&cat)
	case "roles": // replaces the roles even if the active workflows would not validate with them
		cat := *p.activeCatalog
		cat.Roles, cat.Digest = loadCatalog(p.t, parse.File{Name: arg(0), Content: []byte(archiveFile(p.archive, arg(0)))}).Roles, cat.Digest+"-"+arg(0)
		p.activateCatalog(&cat)
	case "apply":
		p.activateCatalog(loadCatalog(p.t, parse.File{Name: "workflow.yaml", Content: []byte(archiveFile(p.archive, "workflow.yaml"))},
			parse.File{Name: arg(0), Content: []byte(archiveFile(p.archive, arg(0)))}))
	default:
		p.t.Fatalf("unknown command %q", line[0])
	}
}

// sendUserCommand sends a pause, resume or retry command to the run.
func (p *scriptPlayer) sendUserCommand(what string, plain []string, named map[string]string) {
	id, reason := named["id"], ""
	if id == "" {
		id = p.nextCommandID()
	}
	if len(plain) > 1 {
		reason = plain[1]
	}
	in := record.Input{ID: id, By: plain[0]}
	switch what {
	case "pause":
		in.Kind, in.Pause = record.InPause, &events.PauseRun{ID: id, Run: p.id, Reason: reason}
	case "resume":
		in.Kind, in.Pause = record.InResume, &events.PauseRun{ID: id, Run: p.id, Reason: reason}
	default:
		in.Kind, in.Retry = record.InRetry, &events.RetryRun{ID: id, Run: p.id, From: named["from"], Reason: reason, Ask: named["ask"] == "yes"}
		if env, artifact, ok := strings.Cut(named["live"], "/"); ok { // live=ENV/ARTIFACT simulates another run's deployment
			in.Live = map[string]*record.Deployment{env: {Run: "r2", Artifact: artifact, At: p.clock}}
		}
	}
	p.applyAndPrint(in)
}

// sendEvent sends an event that the run may be listening for.
func (p *scriptPlayer) sendEvent(typ string, named map[string]string) {
	id := named["id"]
	if id == "" {
		id = p.nextCommandID()
	}
	data, err := json.Marshal(parseValues(named, "id"))
	if err != nil {
		p.t.Fatal(err)
	}
	ev := events.Event{ID: id, Source: "test", Type: typ, DataContentType: "application/json", Data: data}
	raw, err := json.Marshal(ev)
	if err != nil {
		p.t.Fatal(err)
	}
	p.applyAndPrint(record.Input{ID: "signal:" + id, Kind: record.InSignal, By: "event:test",
		Signal: &record.Signal{Cause: events.Cause{ID: id, Source: "test", Type: typ}, Event: raw}})
}

// endChild ends the child run at a path.
func (p *scriptPlayer) endChild(path string, named map[string]string) {
	for _, t := range p.state.Tasks {
		if t.Path != path || t.Child == "" {
			continue
		}
		end := &record.ChildEnded{Run: t.Child, Task: t.ID, Outcome: events.Succeeded, Outputs: parseValues(named, "outcome")}
		if o := named["outcome"]; o != "" {
			end.Outcome, end.Outputs = o, nil
		}
		if message := named["error"]; message != "" {
			end.Error = &events.TaskError{Code: end.Outcome, Message: message}
		}
		p.applyAndPrint(record.Input{ID: "ended:" + t.ID, Kind: record.InChildEnded, By: "run:" + t.Child, Child: end})
		return
	}
	p.t.Fatalf("no child run at %s", path)
}

func (p *scriptPlayer) nextCommandID() string { p.commandSeq++; return fmt.Sprint("c", p.commandSeq) }

// findAttempt returns the latest attempt at a path or, for path#n, the n-th one.
func (p *scriptPlayer) findAttempt(path string) (id, worker string) {
	name, n, old := strings.Cut(path, "#")
	published := p.tasks[name]
	i := len(published) - 1
	if old {
		k, _ := strconv.Atoi(n)
		i = k - 1
	}
	if i < 0 || i >= len(published) {
		return "no-such-task", ""
	}
	id = published[i].ID
	return id, p.state.Running()[id]
}

// finishAttempt reports the end of an attempt.
func (p *scriptPlayer) finishAttempt(what string, plain []string, named map[string]string) {
	id, worker := p.findAttempt(plain[0])
	if named["by"] != "" {
		worker = named["by"]
	}
	r := events.Result{Outcome: events.Succeeded, Facts: map[string]any{}}
	if o := named["outcome"]; o != "" {
		r.Outcome = o
	}
	if a := named["authors"]; a != "" {
		list := []any{}
		for _, e := range strings.Split(a, ",") {
			list = append(list, e)
		}
		r.Facts["authors"] = list
	}
	if why := named["reason"]; why != "" {
		r.Facts["authorsReason"] = strings.ReplaceAll(why, "_", " ")
	}
	if a := named["attested"]; a != "" {
		list := []any{}
		for _, e := range strings.Split(a, ",") {
			list = append(list, map[string]any{"type": e, "verified": true})
		}
		r.Facts["attestations"] = list
	}
	if named["built"] != "" {
		r.Facts["commit"] = named["built"]
	}
	for _, ref := range []string{"branch", "tag"} {
		if name, told := named[ref]; told {
			r.Facts[ref] = name
		}
	}
	if what == "fail" && named["outcome"] == "" {
		r.Outcome = events.Failed
	}
	for _, word := range plain[1:] {
		if word == "undone" {
			r.Facts["undone"] = true
		}
	}
	if r.Outcome != events.Succeeded {
		code := named["code"]
		if code == "" {
			code = "broken"
		}
		r.Error = &events.TaskError{Code: code, Message: "it broke", Retryable: strings.Contains(strings.Join(plain, " "), "retryable")}
	}
	r.Outputs = parseValues(named, "by", "outcome", "authors", "reason", "attested", "built", "branch", "tag", "code", "took", "pool")
	took, _ := strconv.ParseInt(named["took"], 10, 64)
	p.applyAndPrint(record.Input{Kind: record.InAttemptFinish, By: "worker:" + worker,
		Attempt: &record.Attempt{Task: id, Worker: worker, Pool: named["pool"], Result: &r, Took: took}})
}

func (p *scriptPlayer) sendDecision(what string, plain []string, named map[string]string) {
	d := &events.Decide{ID: named["id"], Run: p.id, State: named["state"], Content: named["content"], To: named["to"], Decision: map[string]string{
		"approve": events.Approve, "reject": events.Reject, "changes": events.RequestChanges, "delegate": events.Delegate, "defer": events.Defer,
		"escalate": events.Escalate, "withdraw": events.Withdraw, "authors": events.NameAuthors}[what]}
	if d.ID == "" {
		d.ID = p.nextCommandID()
	}
	if _, given := named["content"]; !given {
		d.Content = p.openApprovalContent()
	} else if n, err := strconv.Atoi(strings.TrimPrefix(d.Content, "#")); err == nil {
		d.Content = p.approvalContents[n-1]
	}
	if len(plain) > 1 {
		d.Comment = plain[1]
	}
	for key, value := range named { // in.NAME=VALUE is an input of the approval
		if name, ok := strings.CutPrefix(key, "in."); ok {
			if d.Inputs == nil {
				d.Inputs = map[string]any{}
			}
			d.Inputs[name] = value
		}
	}
	if named["names"] != "" {
		d.Authors = strings.Split(named["names"], ",")
	}
	if n := named["notAfter"]; n != "" {
		d.NotAfter = p.timeAfterStart(n)
	}
	if n := named["notBefore"]; n != "" {
		d.NotBefore = p.timeAfterStart(n)
	}
	in := record.Input{ID: d.ID, Kind: record.InDecide, By: plain[0], Decide: d}
	if named["groups"] != "" {
		in.Groups = strings.Split(named["groups"], ",")
	}
	in.Admin, in.Named = named["admin"] != "", named["admin"] == "named"
	p.applyAndPrint(in)
}

// printWaitReason prints one wait reason in full.
func (p *scriptPlayer) printWaitReason(r events.WaitReason) {
	fmt.Fprintf(&p.out, "  %s (%s): %s\n", r.State, r.What, singleLine(r.Summary))
	p.printRules(r.Rules)
	for _, line := range r.Have {
		fmt.Fprintf(&p.out, "    have: %s\n", line)
	}
	if len(r.Can) > 0 {
		fmt.Fprintf(&p.out, "    can: %s\n", strings.Join(r.Can, ", "))
	}
	for _, line := range r.Cannot {
		fmt.Fprintf(&p.out, "    cannot: %s\n", line)
	}
}

func (p *scriptPlayer) printRules(rules []events.RuleReason) {
	for _, r := range rules {
		gives := chooseString(fmt.Sprint("gives ", r.Value), "gives no value: "+r.Error, r.Error != "")
		fmt.Fprintf(&p.out, "    %s of %s %s%s\n", r.Name, r.Of, gives, chooseString("", ": "+r.Missing, r.Missing != ""))
		fmt.Fprintf(&p.out, "      %s\n", render.Condition(r))
		for _, part := range r.Parts {
			if part.Depth > 0 {
				fmt.Fprintf(&p.out, "      %s%s = %s%s\n", strings.Repeat("  ", part.Depth), part.Source, record.Text(part.Value), chooseString("", " ("+part.Error+")", part.Error != ""))
			}
		}
		if r.Residual != "" {
			fmt.Fprintf(&p.out, "      left: %s\n", r.Residual)
		}
	}
}

func chooseString(a, b string, second bool) string {
	if second {
		return b
	}
	return a
}

// printRecordExplanation prints the explanation of the n-th record.
func (p *scriptPlayer) printRecordExplanation(n int) {
	r, err := record.Decode(p.records[n-1])
	if err != nil {
		p.t.Fatal(err)
	}
	d, err := p.lookupDefinitions(p.state.Catalog, r.Catalog, p.state.Workflow)
	if err != nil {
		p.t.Fatal(err)
	}
	why := run.ExplainRecord(d, r)
	fmt.Fprintf(&p.out, "  %s%s\n", why.Cause, chooseString("", "; "+why.Answer, why.Answer != ""))
	p.printRules(why.Decisions)
	for _, line := range why.Happened {
		fmt.Fprintf(&p.out, "  - %s\n", singleLine(line))
	}
}

// timeAfterStart parses an offset such as "+2h" from the start of the test.
func (p *scriptPlayer) timeAfterStart(s string) time.Time {
	after, err := time.ParseDuration(strings.TrimPrefix(s, "+"))
	if err != nil {
		p.t.Fatal(err)
	}
	return time.UnixMilli(testStartMillis).Add(after)
}

// reportEnvironmentsOpen answers the run's status requests with "open", unless the
// script answers them itself.
func (p *scriptPlayer) reportEnvironmentsOpen(looked []string) {
	if strings.Contains(archiveFile(p.archive, "script"), "\ndoor ") {
		return
	}
	for _, env := range looked {
		fmt.Fprintf(&p.out, "- %s says that it is open\n", env)
		p.statusSeq++
		p.applyAndPrint(record.Input{ID: p.nextCommandID(), Kind: record.InEnvState, By: "environment:" + env, EnvState: &record.EnvState{N: p.statusSeq, Environment: env, Open: true}})
	}
}

// applyAndPrint applies an input to the run and prints the result.
func (p *scriptPlayer) applyAndPrint(in record.Input) {
	p.lastInput = in
	tr := p.applyInput(in)
	for i, e := range tr.Events {
		switch last := len(tr.Events) - 1; {
		case i < 12 || i == last:
			fmt.Fprintf(&p.out, "  %s\n", formatEvent(e))
		case i == 12:
			fmt.Fprintf(&p.out, "  … %d more\n", last-12)
		}
		if e.Type == events.ApprovalRequested {
			p.approvalContents = append(p.approvalContents, e.Data.Content)
		}
	}
	for _, task := range tr.Tasks {
		if task.With["weight"] != nil || task.With["ticket"] != nil || task.Kind == "sample" || strings.HasPrefix(task.State, "undo.") {
			fmt.Fprintf(&p.out, "  task %s with %s\n", task.State, record.Text(task.With))
		}
		if e := task.Environment; e != nil && len(e.Config) > 0 {
			fmt.Fprintf(&p.out, "  task %s in %s with config %s\n", task.State, e.Name, record.Text(e.Config))
		}
	}
	answer := strings.TrimSpace(tr.Answer.Status + " " + tr.Answer.Code)
	if tr.Answer.Reason != "" {
		answer += ": " + tr.Answer.Reason
	}
	if !tr.Record {
		answer += " (no record)"
	}
	fmt.Fprintf(&p.out, "  = %s\n", answer)
	if p.state == nil {
		return
	}
	var looked []string
	for _, m := range p.state.Outbox {
		switch {
		case m.Input.Kind == record.InEnvLook && m.Input.Request.Rules:
			fmt.Fprintf(&p.out, "  listens for new definitions of %s\n", m.ID)
		case m.Input.Kind == record.InEnvLook:
			fmt.Fprintf(&p.out, "  looks at %s\n", m.ID)
			looked = append(looked, m.ID)
		case m.Input.Proof != nil:
			did := "succeeded in " + m.ID
			if soak := m.Input.Proof.Soak; soak > 0 {
				did = fmt.Sprintf("ran in %s for %s", m.ID, time.Duration(soak)*time.Millisecond)
			}
			fmt.Fprintf(&p.out, "  asks whether %s %s\n", m.Input.Proof.Artifact, did)
		case m.Input.Request != nil && m.Input.Request.Glass:
			fmt.Fprintf(&p.out, "  asks for %s, open or not\n", m.ID)
		case m.Input.Request != nil:
			fmt.Fprintf(&p.out, "  asks for %s\n", m.ID)
		case m.Input.Release != nil:
			fmt.Fprintf(&p.out, "  gives %s back, grant %d%s%s\n", m.ID, m.Input.Release.Grant, deployedText(m.Input.Release.Deployed),
				chooseString("", "; taken back: "+strings.Join(m.Input.Release.Undone, ", "), len(m.Input.Release.Undone) > 0))
		default:
			fmt.Fprint(&p.out, formatMessage(m))
		}
	}
	defer p.reportEnvironmentsOpen(looked)
	if p.answerOutbox() {
		return
	}
	if p.state.Done() {
		fmt.Fprintf(&p.out, "  done: %s%s\n", p.state.Outcome, retainedLocksText(p.state.Kept))
		return
	}
	for _, r := range p.waitReasons() {
		fmt.Fprintf(&p.out, "  waits: %s: %s\n", r.State, singleLine(r.Summary))
		for _, c := range r.Cannot {
			fmt.Fprintf(&p.out, "    cannot: %s\n", c)
		}
	}
}

// answerOutbox answers the run's messages, and may reject a child run or a flag
// change. It reports whether it has already printed the run's status.
func (p *scriptPlayer) answerOutbox() (printed bool) {
	for _, m := range p.state.Outbox {
		if m.Input.Kind == record.InFlagShare {
			sent := &record.Sent{ID: m.Input.ID, Status: events.StatusApplied}
			if p.nextRejection != "" && !m.Input.Share.Undo {
				sent.Status, sent.Reason, p.nextRejection = events.StatusRefused, p.nextRejection, ""
			}
			p.applyAndPrint(record.Input{ID: m.Input.ID + "/answer", Kind: record.InSendAnswer, By: "engine", Sent: sent})
			return true
		}
		if m.Input.Kind != record.InStart || p.nextRejection == "" {
			continue
		}
		in := record.Input{ID: m.Input.ID + "/answer", Kind: record.InSendAnswer, By: "engine", Sent: &record.Sent{ID: m.Input.ID, Status: events.StatusError, Reason: p.nextRejection}}
		p.nextRejection = ""
		p.applyAndPrint(in)
		return false
	}
	p.answerAll()
	return false
}

// formatMessage formats a message to another run, a flag or a key.
func formatMessage(m record.Send) string {
	switch in := m.Input; in.Kind {
	case record.InStart:
		inputs, _ := json.Marshal(in.Start.Inputs) // plain values always encode
		return fmt.Sprintf("  starts a run of %s with %s, asked for by %s\n", in.Start.Workflow, inputs, in.Start.Parent.RequestedBy)
	case record.InCancel:
		return fmt.Sprintf("  cancels its child: %s\n", in.Cancel.Reason)
	case record.InChildEnded:
		outputs, _ := json.Marshal(in.Child.Outputs) // plain values always encode
		return fmt.Sprintf("  tells run %s: %s %s\n", m.ID, in.Child.Outcome, outputs)
	case record.InFlagShare:
		if in.Share.Undo {
			return fmt.Sprintf("  takes %s back: %d %% of users have it by %q\n", m.ID, in.Share.Share, in.Share.Before)
		}
		return fmt.Sprintf("  gives %s to %d %% of users\n", m.ID, in.Share.Share)
	case record.InKeyRequest:
		return fmt.Sprintf("  asks for key %s (%s)\n", m.ID, in.Key.Policy)
	case record.InKeyRelease:
		return fmt.Sprintf("  gives key %s back, grant %d\n", m.ID, in.Key.Grant)
	}
	return ""
}

func deployedText(d *record.Deployment) string {
	if d == nil {
		return ""
	}
	return ", where " + d.Artifact + " is deployed"
}

func retainedLocksText(kept map[string]string) (s string) {
	for _, env := range sortedKeys(kept) {
		s += fmt.Sprintf("; %s stays locked: %s", env, kept[env])
	}
	return s
}

// formatEvent formats an event on one line.
func formatEvent(e record.Emitted) string {
	h, s := e.Data, events.ShortType(e.Type)
	add := func(format string, v any, there bool) {
		if there {
			s += fmt.Sprintf(format, v)
		}
	}
	add(" %s", h.State, h.State != "")
	add(", a %s task", h.Kind, e.Type == events.StateEntered && h.Kind != "")
	add(" visit %d", h.Visit, h.Visit > 1)
	add(" attempt %d", h.Attempt, h.Attempt > 1)
	add(" on %s", h.Environment, h.Environment != "")
	add(" grant %d", h.Grant, h.Grant > 0)
	add(" by %s", h.By, h.By != "")
	add(" to %v", h.Roles, len(h.Roles) > 0 && e.Type == events.ApprovalEscalated)
	add(" by %s", h.RequestedBy, h.RequestedBy != "")
	add(" %s", h.Decision, h.Decision != "")
	add(" of %v", h.Environments, len(h.Environments) > 0)
	add(" worker %s", h.Worker, h.Worker != "")
	add(" %s", h.Outcome, h.Outcome != "")
	add(" after %d ms", h.DurationMs, e.Type == events.TaskFinished && h.DurationMs%1000 != 0)
	add(" → %s", h.To, h.To != "")
	add(" key %s", h.Key, h.Key != "")
	if h.Cause != nil {
		s += fmt.Sprintf(" (%s %s)", h.Cause.Type, h.Cause.ID)
	}
	add(" roles %v", h.Roles, e.Type == events.RunPaged)
	add(" authors %v", h.Authors, len(h.Authors) > 0)
	add(", where %s is again", h.Artifact, e.Type == events.EffectUndone && h.Artifact != "")
	if h.Error != nil {
		s += fmt.Sprintf(" [%s: %s]", h.Error.Code, h.Error.Message)
	}
	if h.At != nil {
		s += " at " + clockText(h.At.UnixMilli())
	}
	if h.ReviewBy != nil {
		s += " review until " + clockText(h.ReviewBy.UnixMilli())
	}
	if h.Deadline != nil {
		s += " until " + clockText(h.Deadline.UnixMilli())
	}
	add(": %s", h.Reason, h.Reason != "")
	add(": %s", strings.Join(h.Reasons, "; "), len(h.Reasons) > 0)
	add(" warnings: %s", strings.Join(h.Warnings, "; "), len(h.Warnings) > 0)
	add(" missing: %s", strings.Join(h.Missing, "; "), len(h.Missing) > 0)
	add(" %q", h.Text, h.Text != "")
	add(" comment %q", h.Comment, h.Comment != "")
	return singleLine(s)
}

// singleLine replaces line breaks with slashes.
func singleLine(s string) string { return strings.ReplaceAll(s, "\n", " / ") }
