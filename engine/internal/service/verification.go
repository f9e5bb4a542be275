package service

import (
	"context"
	"fmt"
	"sync"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/events"
)

const (
	// defaultVerifyWait is how long a request waits if it specifies no time. It is
	// shorter than the client's timeout.
	defaultVerifyWait = 3 * time.Second
	// verifyIdleTimeout cancels a verification that nobody has polled for this long.
	verifyIdleTimeout = 90 * time.Second
)

// verificationRunner holds the current or most recent verification. It runs one at a
// time, because each uses memory for what it has read.
type verificationRunner struct {
	mu      sync.Mutex
	current *verificationJob
}

// verificationJob is a verification that runs in the background.
type verificationJob struct {
	key       string // identifies the job by its scope and request ID
	done      chan struct{}
	report    events.AuditReport // report and err are valid once done is closed
	err       error
	idleTimer *time.Timer
}

func (v *verificationJob) isDone() bool {
	select {
	case <-v.done:
		return true
	default:
		return false
	}
}

// startOrJoin returns the job with the given key, starting it if necessary. It
// returns nil while another job is running.
func (v *verificationRunner) startOrJoin(ctx context.Context, key string, verify func(context.Context) (*audit.Report, error)) *verificationJob {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.current != nil && v.current.key == key {
		v.current.idleTimer.Reset(verifyIdleTimeout)
		return v.current
	}
	if v.current != nil && !v.current.isDone() {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), verificationTimeout)
	job := &verificationJob{key: key, done: make(chan struct{}), idleTimer: time.AfterFunc(verifyIdleTimeout, cancel)}
	v.current = job
	go func() {
		defer cancel()
		defer close(job.done)
		defer job.idleTimer.Stop()
		r, err := verify(ctx)
		job.report, job.err = toAuditReport(r), err
	}()
	return job
}

// discard forgets a job whose result was delivered.
func (v *verificationRunner) discard(job *verificationJob) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.current == job {
		v.current = nil
	}
}

// verifyAudit verifies a partition, the audit log alone, or everything. If that
// takes longer than the request waits, the response is "busy", and a later request
// picks up the result.
func (s *Service) verifyAudit(ctx context.Context, who Principal, req events.VerifyAudit) (*events.AuditReport, error) {
	v := &audit.Verifier{Log: s.o.Journal, Store: s.o.Audit, Definitions: s.o.Definitions}
	what, verify := "the audit log", func(ctx context.Context) (*audit.Report, error) { return audit.VerifyLog(ctx, s.o.Audit) }
	switch {
	case req.All:
		what, verify = "all", v.All
	case req.Partition != nil:
		what = fmt.Sprint("partition ", *req.Partition)
		verify = func(ctx context.Context) (*audit.Report, error) { return v.Partition(ctx, *req.Partition, time.Time{}) }
	}
	job := s.verifications.startOrJoin(ctx, what+" "+req.ID, verify)
	if job == nil {
		return nil, busyErrorf(500, "another verification is in progress; try again when it has finished")
	}
	wait := defaultVerifyWait
	if req.Wait > 0 {
		wait = time.Duration(req.Wait) * time.Millisecond
	}
	select {
	case <-job.done:
	case <-time.After(wait):
		return nil, busyErrorf(500, "the verification is in progress; ask again for its result")
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if req.ID == "" || job.err != nil {
		s.verifications.discard(job)
	}
	out := job.report
	out.All = req.All
	return &out, job.err
}
