// A node of dragonboat, with NoOP sessions. Variants: the log store, `tan` or `pebble`.
// With `tan:ROWS`, the state machine keeps so many rows on disk, and with `accounts:KEYS` so many accounts in memory.
// With `updates:ROWS`, it reads each row before it writes it, and `slow-updates:ROWS` delays those reads.
// With `orders`, it keeps orders.
package main

import (
	"encoding/binary"
	"fmt"
	"io"
	"log"
	"runtime"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/lni/dragonboat/v4"
	"github.com/lni/dragonboat/v4/client"
	"github.com/lni/dragonboat/v4/config"
	"github.com/lni/dragonboat/v4/logger"
	"github.com/lni/dragonboat/v4/plugin/tan"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"engines/accounts"
	"engines/load"
	"engines/orders"
)

const timeout = 7 * time.Second

func main() {
	program := load.Start()
	for name := range strings.FieldsSeq(
		"config dragonboat logdb pebblekv raft raftpb registry rsm server settings tan transport") {
		logger.GetLogger(name).SetLevel(logger.ERROR)
	}

	expert := config.GetDefaultExpertConfig()
	store, size, hasRows := strings.Cut(program.Variant, ":")
	switch store {
	case "tan", "accounts", "orders", "updates", "slow-updates":
		expert.LogDBFactory = tan.Factory
	case "pebble":
		// The groups of a shard share their syncs. The default of 16 shards suits larger machines.
		cores := uint64(runtime.NumCPU())
		expert.LogDB.Shards = cores
		expert.Engine.ExecShards = cores
		expert.Engine.CommitShards = cores
		expert.Engine.ApplyShards = cores
	default:
		log.Fatal("unknown variant ", program.Variant)
	}
	host := load.Must(dragonboat.NewNodeHost(config.NodeHostConfig{
		NodeHostDir:    program.Dir,
		RaftAddress:    program.Address(program.ID),
		RTTMillisecond: 100, // The tick.
		Expert:         expert,
	}))

	addresses := map[uint64]string{}
	for id := uint64(1); id <= program.Nodes(); id++ {
		addresses[id] = program.Address(id)
	}
	var members []load.Member
	for shard := uint64(1); shard <= program.Groups; shard++ {
		m := &member{host: host, shard: shard, id: program.ID}
		settings := config.Config{
			ShardID:      shard,
			ReplicaID:    program.ID,
			HeartbeatRTT: 1,
			ElectionRTT:  10,
			CheckQuorum:  true,
			PreVote:      true,
		}
		var served load.Member = m
		if store == "accounts" {
			keys := load.Must(strconv.ParseUint(size, 10, 64))
			b := bank{m, accounts.New(keys, &m.counter.Uint64)}
			served = b
			settings.SnapshotEntries = keys / 2 // The log is then about as large as the state.
			settings.CompactionOverhead = keys / 2
			create := func(_, _ uint64) sm.IConcurrentStateMachine { return b }
			load.Check(host.StartConcurrentReplica(addresses, false, create, settings))
		} else if store == "orders" {
			s := shop{m, orders.NewShop(&m.counter.Uint64)}
			served = s
			create := func(_, _ uint64) sm.IConcurrentStateMachine { return s }
			load.Check(host.StartConcurrentReplica(addresses, false, create, settings))
		} else if store == "updates" || store == "slow-updates" {
			machine := fillForUpdates(program.Dir+"/rows", load.Must(strconv.ParseUint(size, 10, 64)), &m.counter)
			areReadsSlow.Store(store == "slow-updates")
			served = updater{m, machine.count}
			create := func(_, _ uint64) sm.IOnDiskStateMachine { return machine }
			load.Check(host.StartOnDiskReplica(addresses, false, create, settings))
		} else if hasRows {
			machine := fill(program.Dir+"/rows", load.Must(strconv.ParseUint(size, 10, 64)), &m.counter)
			create := func(_, _ uint64) sm.IOnDiskStateMachine { return machine }
			load.Check(host.StartOnDiskReplica(addresses, false, create, settings))
		} else {
			create := func(_, _ uint64) sm.IConcurrentStateMachine { return &m.counter }
			load.Check(host.StartConcurrentReplica(addresses, false, create, settings))
		}
		m.session = host.GetNoOPSession(shard)
		members = append(members, served)
	}
	program.Serve(members)
}

type member struct {
	host      *dragonboat.NodeHost
	shard, id uint64
	session   *client.Session
	counter   counter
}

func (m *member) Write(command []byte) error {
	_, err := m.propose(command)
	return err
}

// propose and Read use the asynchronous calls, which need no context with a timer for each call.
func (m *member) propose(command []byte) (sm.Result, error) {
	request, err := m.host.Propose(m.session, command, timeout)
	if err != nil {
		return sm.Result{}, err
	}
	defer request.Release()
	return wait(request)
}

func (m *member) Read() (uint64, error) {
	request, err := m.host.ReadIndex(m.shard, timeout)
	if err != nil {
		return 0, err
	}
	defer request.Release()
	if _, err := wait(request); err != nil {
		return 0, err
	}
	count, err := m.host.ReadLocalNode(request, nil)
	if err != nil {
		return 0, err
	}
	return count.(uint64), nil
}

func wait(request *dragonboat.RequestState) (sm.Result, error) {
	result := <-request.AppliedC()
	if !result.Completed() {
		return sm.Result{}, fmt.Errorf("not completed: timeout %t, dropped %t", result.Timeout(), result.Dropped())
	}
	return result.GetResult(), nil
}

func (m *member) Count() uint64 { return m.counter.Load() }

func (m *member) IsLeader() bool {
	leader, _, isKnown, err := m.host.GetLeaderID(m.shard)
	return err == nil && isKnown && leader == m.id
}

func (m *member) Term() uint64 {
	_, term, _, _ := m.host.GetLeaderID(m.shard) // Zero at an error, which counts as a change.
	return term
}

func (m *member) YieldToFirst() {
	_ = m.host.RequestLeaderTransfer(m.shard, 1) // The driver asks again.
}

// counter is a concurrent state machine, the kind that receives its entries in batches.
type counter struct{ atomic.Uint64 }

func (c *counter) Update(entries []sm.Entry) ([]sm.Entry, error) {
	for i := range entries {
		entries[i].Result.Value = c.Add(uint64(len(entries[i].Cmd)))
	}
	return entries, nil
}

func (c *counter) Lookup(any) (any, error)       { return c.Load(), nil }
func (c *counter) PrepareSnapshot() (any, error) { return c.Load(), nil }
func (c *counter) Close() error                  { return nil }

func (c *counter) SaveSnapshot(
	count any, to io.Writer, _ sm.ISnapshotFileCollection, _ <-chan struct{},
) error {
	return binary.Write(to, binary.LittleEndian, count)
}

func (c *counter) RecoverFromSnapshot(from io.Reader, _ []sm.SnapshotFile, _ <-chan struct{}) error {
	var count uint64
	err := binary.Read(from, binary.LittleEndian, &count)
	c.Store(count)
	return err
}
