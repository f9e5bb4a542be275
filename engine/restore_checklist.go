package engine

import (
	"context"
	"io"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/penstock-cd/penstock/engine/internal/backup"
	"github.com/penstock-cd/penstock/engine/internal/broker"
	"github.com/penstock-cd/penstock/engine/internal/connect"
	"github.com/penstock-cd/penstock/engine/internal/definitions"
	"github.com/penstock-cd/penstock/events"
	"github.com/penstock-cd/penstock/workflows"
)

// RestoreChecklist lists what an operator must check or redo after a restore.
type RestoreChecklist struct {
	Excluded    []string             `json:"excluded"`              // descriptions of the data that no backup contains
	Connections []RestoredConnection `json:"connections,omitempty"` // connections that have lost secrets
	Flags       []string             `json:"flags,omitempty"`       // feature flags, which may have been turned off since the backup
	Owner       string               `json:"owner,omitempty"`       // the source that owns the installation
}

// RestoredConnection is a connection that has lost secrets in a restore.
type RestoredConnection struct {
	Name    string   `json:"name"`
	Lost    []string `json:"lost"`    // names of the secrets
	Command string   `json:"command"` // the command that replaces them
}

// RestoreWithChecklist is like Restore, and also returns what is left to do.
func RestoreWithChecklist(ctx context.Context, o Options, file io.ReadSeeker) (*BackupManifest, *RestoreChecklist, error) {
	list := &RestoreChecklist{Excluded: backup.Excluded()}
	m, err := restore(ctx, o, file, func(b *broker.Broker) error { return list.read(ctx, b) })
	return m, list, err
}

// read fills in the checklist from a restored store.
func (list *RestoreChecklist) read(ctx context.Context, b *broker.Broker) error {
	js, err := jetstream.New(b.Engine)
	if err != nil {
		return err
	}
	kv, err := broker.Bucket(ctx, js, events.BucketDefs)
	if err != nil {
		return err
	}
	connections, err := connect.Restored(ctx, kv)
	if err != nil {
		return err
	}
	for _, c := range connections {
		if len(c.Lost) > 0 {
			list.Connections = append(list.Connections, RestoredConnection{c.Name, c.Lost, c.RepairCommand()})
		}
	}
	list.Flags, list.Owner, err = definitions.Inspect(ctx, kv, workflows.KindFlag)
	return err
}
