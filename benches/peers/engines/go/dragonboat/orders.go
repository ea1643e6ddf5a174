package main

import (
	"errors"
	"io"

	sm "github.com/lni/dragonboat/v4/statemachine"
	"google.golang.org/protobuf/proto"

	"engines/load"
	"engines/orders"
)

// shop is a member whose state machine keeps orders. A result of dragonboat holds bytes, so each node
// encodes the response, and the caller decodes it.
type shop struct {
	*member
	state *orders.Shop
}

func (s shop) Write(address []byte) error {
	result, err := s.propose(load.Must(proto.Marshal(orders.Place(len(address)))))
	if err != nil {
		return err
	}
	var response orders.Response
	load.Check(proto.Unmarshal(result.Data, &response))
	if response.GetOrder().GetConfirmedTotalCents() == 0 {
		load.Check(errors.New("the response has no confirmed order"))
	}
	return nil
}

func (s shop) Update(entries []sm.Entry) ([]sm.Entry, error) {
	for i := range entries {
		var command orders.Command
		load.Check(proto.Unmarshal(entries[i].Cmd, &command))
		entries[i].Result.Data = load.Must(proto.Marshal(&orders.Response{Order: s.state.Run(&command)}))
	}
	return entries, nil
}

func (s shop) Lookup(any) (any, error) { return s.Count(), nil }
func (s shop) Close() error            { return nil }

// Snapshots are turned off, and no run restarts or adds a node.
func (s shop) PrepareSnapshot() (any, error) { return nil, errors.ErrUnsupported }

func (s shop) SaveSnapshot(any, io.Writer, sm.ISnapshotFileCollection, <-chan struct{}) error {
	return errors.ErrUnsupported
}

func (s shop) RecoverFromSnapshot(io.Reader, []sm.SnapshotFile, <-chan struct{}) error {
	return errors.ErrUnsupported
}
