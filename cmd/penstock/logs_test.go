package main

import (
	"bytes"
	"testing"

	"github.com/penstock-cd/penstock/events"
)

func TestLogs_MarksNextAttempt(t *testing.T) {
	var out bytes.Buffer
	p := logPrinter{app: &app{stdout: &out}, partialLines: map[string]string{}, attempts: map[string]bool{}}
	for _, c := range [][3]string{{"build", "a", "one\n"}, {"test", "b", "beside\n"}, {"build", "a", "two\n"}, {"build", "c", "three\n"}, {"build", "a", "late\n"}} {
		if err := p.printChunk(events.OutputChunk{State: c[0], Task: c[1], Chunk: events.Chunk{Text: c[2]}}); err != nil {
			t.Fatal(err)
		}
	}
	if want := "build | one\ntest | beside\nbuild | two\nbuild | --- next attempt ---\nbuild | three\nbuild | late\n"; out.String() != want {
		t.Errorf("logs print\n%s", out.String())
	}
}

func TestLogs_ReconnectIsNotANewAttempt(t *testing.T) {
	var out bytes.Buffer
	p := logPrinter{app: &app{stdout: &out}, partialLines: map[string]string{}, attempts: map[string]bool{}}
	for _, task := range []string{"lost", "status"} {
		if err := p.printChunk(events.OutputChunk{State: "job", Task: task, Chunk: events.Chunk{Text: "one\n", Reconnected: task == "status"}}); err != nil {
			t.Fatal(err)
		}
	}
	if want := "job | one\njob | --- reconnecting to the same attempt ---\njob | one\n"; out.String() != want {
		t.Errorf("logs print\n%s", out.String())
	}
}
