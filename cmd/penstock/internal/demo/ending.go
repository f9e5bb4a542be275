package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

// lookBack shows what is left of it all.
func (s *story) lookBack(ctx context.Context) {
	s.narrator.chapter("6. The records")
	c := s.customer.close()
	s.notes.requests, s.notes.failed = c.sent, c.failed
	s.answeredAll(c, "the client sent %d requests, %d failed", c.sent, c.failed)
	s.verifyAll(ctx)
	s.showTrail(ctx)
	s.showNotifications(ctx)
	s.showTable()
	s.showNext(ctx)
}

// verifyAll has the engine fold every run again.
func (s *story) verifyAll(ctx context.Context) {
	rules := 0
	for _, run := range s.runs {
		v := ask[events.Verification](ctx, s.people["marta"], events.VerbVerify, events.GetRun{Run: run})
		if !v.OK {
			check(fmt.Errorf("the record of run %s is not whole: %s", run, strings.Join(v.Problems, "; ")))
		}
		rules += v.Decisions
	}
	s.narrator.line("every run is verified from its records", "penstock audit verify "+s.notes.last)
	s.claim(rules > 0, "%d runs verified: all hashes match, and %d rules gave the same result again", len(s.runs), rules)
}

// showTrail prints the records of the last run: what caused each, and what
// the rules of a gate gave.
func (s *story) showTrail(ctx context.Context) {
	stored := s.records(ctx, s.notes.last)
	s.narrator.line(fmt.Sprintf("run %s has %d records: time, hash, cause", s.notes.last, len(stored)), "penstock audit show "+s.notes.last)
	var b strings.Builder
	for _, st := range stored {
		r := must(record.Decode(st.Record))
		fmt.Fprintf(&b, "%3d  %s  %.12s  %s\n", r.V, time.UnixMilli(r.T).UTC().Format(time.TimeOnly), st.Hash, cause(r))
		for _, d := range r.Decisions {
			if strings.Contains(d.Rule, "gate") {
				fmt.Fprintf(&b, "%33s%s: %s gave %v\n", "", d.Rule, d.Source, d.Value)
			}
		}
	}
	s.narrator.text(b.String())
}

func cause(r *record.Record) string {
	what := r.In.Kind
	switch {
	case r.In.Decide != nil:
		what = r.In.Decide.Decision + ` "` + r.In.Decide.Comment + `"`
	case r.In.Attempt != nil:
		what += " " + r.In.Attempt.Task
	}
	if r.In.By != "" {
		what += " by " + r.In.By
	}
	return what
}

// showNotifications prints what the bot heard for people.
func (s *story) showNotifications(ctx context.Context) {
	for _, run := range s.runs { // the last word of each run may still be on its way
		s.feed.await(ctx, "the notification about the end of run "+run, func(h happened) bool {
			return of(run, "", events.Notification)(h) && h.Outcome != ""
		})
	}
	heard, _ := s.feed.seen(func(h happened) bool { return h.event.Type == events.Notification })
	s.narrator.line(fmt.Sprintf("the bot, a user with its own credential, received on channel %q:", heard[0].Channel), "penstock events follow --type notification --all")
	ids := map[string]bool{}
	for _, h := range heard {
		ids[h.event.ID] = true
		s.narrator.text(h.event.Time.UTC().Format(time.TimeOnly) + "  " + h.Text)
	}
	s.claim(len(ids) == len(heard), "%d notifications, none twice", len(heard))
}

func (s *story) showTable() {
	row := func(name string, value any) string { return fmt.Sprintf("%-22s %8v\n", name, value) }
	s.narrator.chapter("In numbers")
	s.narrator.text(row("seconds", fmt.Sprintf("%.1f", time.Since(s.began).Seconds())) +
		row("runs", len(s.runs)) +
		row("requests", s.notes.requests) +
		row("failed requests", s.notes.failed) +
		row("engine kills", s.notes.kills) +
		row("repeated transitions", s.notes.repeated))
}

// showNext says where everything is and what to try. At a terminal everything
// goes on until the reader has seen enough.
func (s *story) showNext(ctx context.Context) {
	n, o := s.narrator, s.options
	n.chapter("What to try next")
	n.text(fmt.Sprintf("in your own repository:\n    %s init && %s server --workflows penstock", o.Command, o.Command))
	switch {
	case !o.Yes:
		n.text("everything is still running; in a browser, as marta (this address works once, within a minute):\n    " + link(ctx, s.people["marta"], s.lastPage()) +
			fmt.Sprintf("\nor in another terminal:\n    PENSTOCK_CREDENTIAL=%s %s audit show %s", s.credential("marta"), o.Command, s.notes.last))
		n.write("\n        Enter ends it. ")
		s.typed(ctx)
	case !o.Keep:
		n.text(fmt.Sprintf("to see these runs in the web console:\n    %s demo --keep", o.Command))
	}
}

// lastPage is the page of the last run in the web console.
func (s *story) lastPage() string {
	if len(s.runs) == 0 {
		return "/"
	}
	return "/runs/" + s.runs[len(s.runs)-1]
}

// goOn starts the server once more, which stays when this program ends, and says
// how to see it, and how to end it.
func (s *story) goOn() {
	ctx, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	s.stand.stays = true
	check(s.stand.startServer(ctx))
	conn := s.connect(ctx, s.credential("marta"))
	defer conn.Close()
	as := "PENSTOCK_CREDENTIAL=" + s.credential("marta") + " " + s.options.Command
	s.narrator.text(fmt.Sprintf(`
the server goes on; to see the run in a browser, as marta (this address works once, within a minute):
    %s
for another address:
    %s ui --print
to end the server, whose data is in %s:
    kill %d`, link(ctx, conn, s.lastPage()), as, s.dir, s.stand.server.Process.Pid))
}

// end puts everything away, whatever happened. The directory stays when the
// reader wants it, or when something went wrong that its logs may explain.
// The context of the story has ended by now.
func (s *story) end(interrupted bool, told error) error {
	s.narrator.doingNow("stopping the processes")
	if s.customer != nil {
		s.customer.close()
	}
	s.following.Wait()
	for _, conn := range s.conns {
		conn.Close()
	}
	err := s.stand.close()
	s.narrator.doingNow("")
	if errors.Is(told, ErrQuit) {
		told = nil
	}
	switch {
	case s.options.Keep && told == nil:
		err = errors.Join(err, try(s.goOn))
	case s.options.Keep:
	case told != nil && !interrupted:
		s.narrator.line("the data is kept in "+s.dir, "")
	default:
		err = errors.Join(err, os.RemoveAll(s.dir))
	}
	return errors.Join(told, err)
}
