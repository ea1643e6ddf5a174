package main

import (
	"io"

	sm "github.com/lni/dragonboat/v4/statemachine"

	"engines/accounts"
)

// bank is a member whose state machine keeps accounts.
type bank struct {
	*member
	state *accounts.State
}

func (b bank) Write(command []byte) error { return b.member.Write(b.state.Command(len(command))) }

func (b bank) Update(entries []sm.Entry) ([]sm.Entry, error) {
	for i := range entries {
		entries[i].Result.Value = b.state.Apply(entries[i].Cmd)
	}
	return entries, nil
}

func (b bank) Lookup(any) (any, error)       { return b.Count(), nil }
func (b bank) PrepareSnapshot() (any, error) { return b.state.Capture(), nil }
func (b bank) Close() error                  { return nil }

func (b bank) SaveSnapshot(copied any, to io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{}) error {
	return copied.(accounts.Snapshot).Save(to)
}

func (b bank) RecoverFromSnapshot(from io.Reader, _ []sm.SnapshotFile, _ <-chan struct{}) error {
	return b.state.Restore(from)
}
