package main

import (
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"

	"github.com/cockroachdb/pebble"
	"github.com/cockroachdb/pebble/vfs"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"engines/load"
)

// rows is a state machine on disk, in which each command replaces the value of a random row.
type rows struct {
	*counter
	db    *pebble.DB
	count uint64
}

// fill creates the database with all of its rows. Pebble needs no log, because Raft has one.
func fill(dir string, count uint64, bytes *counter, levels ...pebble.LevelOptions) *rows {
	options := &pebble.Options{DisableWAL: true, MemTableSize: 32 << 20, Cache: pebble.NewCache(48 << 20)}
	options.Levels = levels
	options.FS = disk{vfs.Default}
	db := load.Must(pebble.Open(dir, options))
	noise := rand.NewChaCha8([32]byte{})
	value := make([]byte, 256)
	for row := range count {
		load.Must(noise.Read(value))
		load.Check(db.Set(encode(row), value, pebble.NoSync))
	}
	load.Check(db.Flush())
	return &rows{bytes, db, count}
}

func encode(number uint64) []byte { return binary.BigEndian.AppendUint64(nil, number) }

func (r *rows) Update(entries []sm.Entry) ([]sm.Entry, error) {
	batch := r.db.NewBatch()
	defer batch.Close()
	for _, entry := range entries {
		load.Check(batch.Set(encode(rand.NewPCG(entry.Index, 0).Uint64()%r.count), entry.Cmd, nil))
	}
	commit(batch, entries)
	return r.counter.Update(entries)
}

// commit writes a batch, together with the index of its last entry.
func commit(batch *pebble.Batch, entries []sm.Entry) {
	load.Check(batch.Set([]byte("applied"), encode(entries[len(entries)-1].Index), nil))
	load.Check(batch.Commit(pebble.NoSync))
}

func (r *rows) Open(<-chan struct{}) (uint64, error) { return 0, nil }
func (r *rows) Sync() error                          { return r.db.Flush() }

// No run restarts or adds a node, so none needs a snapshot.
func (r *rows) SaveSnapshot(any, io.Writer, <-chan struct{}) error   { return errors.ErrUnsupported }
func (r *rows) RecoverFromSnapshot(io.Reader, <-chan struct{}) error { return errors.ErrUnsupported }
