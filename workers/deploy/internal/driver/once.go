package driver

import (
	"context"
	"fmt"
	"sync"
	"unicode/utf8"

	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workers"
	"github.com/penstock-cd/penstock/workers/deploy"
	"github.com/penstock-cd/penstock/workers/proc"
)

// NothingLive returns the failure for a run of the live version where there is none.
func NothingLive(environment string) error {
	return &deploy.Failure{Code: "nothing_live", Message: fmt.Sprintf("nothing is live in environment %q; deploy first, or set with.artifact", environment)}
}

// ExitUnknown returns the result of an application that may have run, but whose exit
// code is not known.
func ExitUnknown(code, why string) events.Result {
	return events.Result{Outcome: events.Inconclusive, Error: &events.TaskError{Code: code,
		Message: why + ", so it is unknown whether the application finished; check its effects before you run it again"}}
}

// OnceRejected returns the result of a request that this worker cannot handle. If the
// attempt's worker was lost, the application may still have run.
func OnceRejected(ctx context.Context, r deploy.Request, err error) events.Result {
	if r.Once.Lost {
		return ExitUnknown("target_unavailable", err.Error())
	}
	return Untouched(ctx, err)
}

// maxOnceOutput is how much output of a single execution is reported. A supervisor
// keeps it in memory, so that another worker can read it.
const maxOnceOutput = 4 << 20

// OnceOutput reports the output of an application that runs once, and builds its
// result. It is safe for concurrent use.
type OnceOutput struct {
	To deploy.Reporter

	mu      sync.Mutex
	size    int
	partial []byte // an incomplete UTF-8 sequence, which JSON could not carry
	tail    proc.Tail
	last    proc.LastLine
}

// Write implements io.Writer. It never fails.
func (o *OnceOutput) Write(p []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	o.tail.Write(p)
	o.last.Write(p)
	if o.size > maxOnceOutput {
		return len(p), nil
	}
	text := append(o.partial, p...)
	end := len(text)
	for i := max(0, end-utf8.UTFMax+1); i < end; i++ {
		if !utf8.FullRune(text[i:]) {
			end = i
		}
	}
	o.To.Output(string(text[:end]))
	o.partial = text[end:]
	if o.size += len(p); o.size > maxOnceOutput {
		o.To.Note(fmt.Sprintf("the output exceeds %d MiB; only its last lines will follow", maxOnceOutput>>20))
	}
	return len(p), nil
}

// Close reports the remaining output.
func (o *OnceOutput) Close() error {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.size > maxOnceOutput {
		o.To.Output("\n" + o.tail.Lines(50) + "\n")
	} else if len(o.partial) > 0 {
		o.To.Output(string(o.partial))
	}
	return nil
}

// Result returns the result of an application that exited by itself. code is negative
// if a signal ended it, and exit describes how it ended.
func (o *OnceOutput) Result(artifact string, code int, exit string) events.Result {
	o.mu.Lock()
	defer o.mu.Unlock()
	result := events.Result{Outcome: events.Succeeded}
	if code != 0 {
		result = workers.Fail(fmt.Sprintf("exit_%d", code), "the application failed: "+exit, false)
		if code < 0 {
			result.Error.Code = "killed"
		}
		if lines := o.tail.Lines(5); lines != "" {
			result.Error.Message += "\n" + lines
		}
	}
	result.Outputs = map[string]any{"artifact": artifact, "exitCode": code}
	if object := o.last.Object(); object != nil {
		result.Outputs["output"] = object
	}
	return result
}
