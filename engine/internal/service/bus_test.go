package service

import "testing"

func TestOperationForSubject_QueuesWorkerReports(t *testing.T) {
	for subject, want := range map[string]bool{
		"penstock.api.w.default.default.worker.attempt.finish":    true,
		"penstock.api.w.default.default.worker.attempt.start":     true,
		"penstock.api.w.default.default.worker.attempt.heartbeat": false,
		"penstock.api.u.marta.attempt.finish":                     false,
		"penstock.api.w.default.default.worker.worker.hello":      false,
	} {
		if operationForSubject(subject).Queued != want {
			t.Errorf("%s: %v", subject, !want)
		}
	}
}
