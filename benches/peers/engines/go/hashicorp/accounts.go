package main

import (
	"io"

	"github.com/hashicorp/raft"

	"engines/accounts"
)

// bank is a member whose state machine keeps accounts.
type bank struct {
	*member
	state *accounts.State
}

func (b bank) Write(command []byte) error { return b.member.Write(b.state.Command(len(command))) }

func (b bank) Apply(entry *raft.Log) any           { return b.state.Apply(entry.Data) }
func (b bank) Snapshot() (raft.FSMSnapshot, error) { return copied{b.state.Capture()}, nil }
func (b bank) Restore(from io.ReadCloser) error    { return b.state.Restore(from) }

type copied struct{ accounts.Snapshot }

func (c copied) Release() {}

func (c copied) Persist(sink raft.SnapshotSink) error {
	if err := c.Save(sink); err != nil {
		return err
	}
	return sink.Close()
}
