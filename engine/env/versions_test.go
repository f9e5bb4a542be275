package env

import (
	"fmt"
	"testing"

	"github.com/penstock-cd/penstock/engine/record"
	"github.com/penstock-cd/penstock/events"
)

func TestRecordTask_JobsDoNotDisplaceOtherTasks(t *testing.T) {
	e := &Environment{History: &History{}}
	e.recordTask(record.TaskEntry{Run: "release", Path: "migrate", Grant: 1, At: 5})
	e.recordTask(record.TaskEntry{Run: "release", Path: "migrate", Grant: 1, At: 9, Outcome: events.Failed})
	e.recordTask(record.TaskEntry{Run: "manage", Path: "command", Grant: 2, Live: true})
	for i := range 3 * maxLiveTasks {
		e.recordTask(record.TaskEntry{Run: fmt.Sprint("nightly-", i), Path: "cleanup", Grant: int64(3 + i), Live: true})
	}
	h := e.History
	if first := h.Tasks[0]; first.Path != "migrate" || first.Outcome != events.Failed || first.At != 5 || h.Tasks[1].Path != "command" {
		t.Errorf("the oldest tasks are %+v", h.Tasks[:2])
	}
	if len(h.Tasks) != maxLiveTasks+1 || h.TasksAfter != h.Tasks[2].Grant-1 {
		t.Errorf("got %d tasks, complete after grant %d", len(h.Tasks), h.TasksAfter)
	}
}
