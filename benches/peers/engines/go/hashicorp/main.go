// A node of hashicorp/raft, on raft-wal. With the variant `accounts:KEYS`, it keeps so many accounts.
package main

import (
	"encoding/binary"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	wal "github.com/hashicorp/raft-wal"

	"engines/accounts"
	"engines/load"
)

const timeout = 7 * time.Second

func main() {
	program := load.Start()
	logger := hclog.New(&hclog.LoggerOptions{Level: hclog.Error})

	config := raft.DefaultConfig()
	config.LocalID = serverID(program.ID)
	config.Logger = logger
	config.BatchApplyCh = true
	config.MaxAppendEntries = 1024 // The most that it accepts.
	config.NoLegacyTelemetry = true

	store := load.Must(wal.Open(program.Dir, wal.WithLogger(logger)))
	cached := load.Must(raft.NewLogCache(16384, store))
	snapshots := load.Must(raft.NewFileSnapshotStoreWithLogger(program.Dir, 1, logger))
	transport := load.Must(raft.NewTCPTransportWithConfig(program.Address(program.ID), nil,
		&raft.NetworkTransportConfig{
			Logger:                  logger,
			MaxPool:                 3,
			Timeout:                 10 * time.Second,
			MsgpackUseNewTimeFormat: true,
		}))

	var servers []raft.Server
	for id := uint64(1); id <= program.Nodes(); id++ {
		address := raft.ServerAddress(program.Address(id))
		servers = append(servers, raft.Server{ID: serverID(id), Address: address})
	}
	m := &member{first: servers[0]}
	var machine raft.FSM = &m.counter
	var served load.Member = m
	if keys, hasAccounts := strings.CutPrefix(program.Variant, "accounts:"); hasAccounts {
		b := bank{m, accounts.New(load.Must(strconv.ParseUint(keys, 10, 64)), &m.counter.Uint64)}
		machine, served = b, b
		config.SnapshotInterval = 10 * time.Second // With the default of two minutes, a run has none.
	}
	m.raft = load.Must(raft.NewRaft(config, machine, cached, store, snapshots, transport))
	if program.ID == 1 { // The others learn the members from it, so it is the first leader.
		load.Check(m.raft.BootstrapCluster(raft.Configuration{Servers: servers}).Error())
	}
	program.Serve([]load.Member{served})
}

func serverID(id uint64) raft.ServerID { return raft.ServerID(fmt.Sprint(id)) }

type member struct {
	raft    *raft.Raft
	counter counter
	first   raft.Server
}

func (m *member) Write(command []byte) error { return m.raft.Apply(command, timeout).Error() }

// Read confirms the leadership with a majority, and writes nothing to the log. That suffices once
// the leader has applied an entry of its term, which the driver sees to.
func (m *member) Read() (uint64, error) {
	err := m.raft.VerifyLeader().Error()
	return m.Count(), err
}

func (m *member) Term() uint64   { return m.raft.CurrentTerm() }
func (m *member) Count() uint64  { return m.counter.Load() }
func (m *member) IsLeader() bool { return m.raft.State() == raft.Leader }

func (m *member) YieldToFirst() {
	// Ignore the error: the driver asks again.
	_ = m.raft.LeadershipTransferToServer(m.first.ID, m.first.Address).Error()
}

type counter struct{ atomic.Uint64 }

var _ raft.BatchingFSM = (*counter)(nil)

func (c *counter) Apply(entry *raft.Log) any { return c.Add(uint64(len(entry.Data))) }

func (c *counter) ApplyBatch(entries []*raft.Log) []any {
	responses := make([]any, len(entries))
	for i, entry := range entries {
		if entry.Type == raft.LogCommand {
			responses[i] = c.Apply(entry)
		}
	}
	return responses
}

func (c *counter) Snapshot() (raft.FSMSnapshot, error) { return snapshot(c.Load()), nil }

func (c *counter) Restore(from io.ReadCloser) error {
	var count uint64
	err := binary.Read(from, binary.LittleEndian, &count)
	c.Store(count)
	return err
}

type snapshot uint64

func (s snapshot) Release() {}

func (s snapshot) Persist(sink raft.SnapshotSink) error {
	if err := binary.Write(sink, binary.LittleEndian, uint64(s)); err != nil {
		return err
	}
	return sink.Close()
}
