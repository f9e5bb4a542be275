package sim

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"maps"
	"time"

	"github.com/penstock-cd/penstock/engine/internal/audit"
	"github.com/penstock-cd/penstock/engine/internal/audit/janitor"
	"github.com/penstock-cd/penstock/engine/internal/journal"
	"github.com/penstock-cd/penstock/engine/internal/testing/fakejs"
	"github.com/penstock-cd/penstock/events"
)

// historyHash returns a digest of all scheduling choices and stored messages.
func (w *simulation) historyHash() string {
	h := sha256.New()
	h.Write(w.net.hash.Sum(nil))
	for _, name := range []string{events.StreamLog, events.StreamTasks} {
		for _, m := range w.server.Messages(name, 0) {
			h.Write([]byte(m.Subject))
			h.Write(m.Data)
		}
	}
	return hex.EncodeToString(h.Sum(nil)[:8])
}

// verifyAuditLog checks the audit log. It uses the admin connection, so the
// simulation does not advance meanwhile.
func (w *simulation) verifyAuditLog() *auditResult {
	report, err := audit.VerifyLog(w.ctx, auditStore{audit.Open(w.admin), w.admin})
	if err != nil {
		return &auditResult{err: err}
	}
	return &auditResult{problems: report.Problems}
}

// stoppedPartitions returns the partitions that their owner has halted, or would
// halt at its next verification.
func (w *simulation) stoppedPartitions() map[int]error {
	found := map[int]error{}
	for _, e := range w.runningEngines() {
		e.mu.Lock()
		if e.owner != nil {
			maps.Copy(found, e.owner.Stopped())
		}
		e.mu.Unlock()
	}
	if w.plan.skipAuditComparison {
		return found
	}
	log, err := journal.OpenOn(w.ctx, w.admin, journal.Options{})
	w.must(err)
	defer closeNow(log)
	v := &audit.Verifier{Log: log, Store: auditStore{audit.Open(w.admin), w.admin}, Definitions: w.cats,
		Now: func() time.Time { return time.Now().Add(janitor.KeepLast - lastRecordRetention) }}
	seen := map[int]bool{}
	for _, m := range w.checker.allMessages {
		vp := events.LogPartition(m.Subject)
		if vp < 0 || seen[vp] || found[vp] != nil {
			continue
		}
		seen[vp] = true
		report, err := v.Partition(w.ctx, vp, time.Time{})
		if err = cmp.Or(err, report.Broken()); err != nil {
			found[vp] = err
		}
	}
	return found
}

var _ fakejs.Net = (*simulation)(nil)
