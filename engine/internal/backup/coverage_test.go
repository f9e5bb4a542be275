package backup

import (
	"testing"

	"github.com/penstock-cd/penstock/engine/internal/broker"
)

func TestEveryStreamIsBackedUpOrExcluded(t *testing.T) {
	accounts := map[string]string{}
	for _, s := range backupStreams {
		accounts[s.name] = s.account
	}
	streams := broker.Streams(1)
	for _, s := range streams {
		name := s.Config.Name
		account, included := accounts[name]
		switch {
		case included == (excludedStreams[name] != ""):
			t.Errorf("stream %s must be in either backupStreams or excludedStreams; if an operator must redo something after a restore, also add that to engine.RestoreChecklist", name)
		case included && account != s.Account:
			t.Errorf("stream %s is backed up from account %s, but belongs to %s", name, account, s.Account)
		}
	}
	if listed := len(backupStreams) + len(excludedStreams); listed > len(streams) {
		t.Errorf("%d streams are listed, but only %d exist", listed, len(streams))
	}
}
