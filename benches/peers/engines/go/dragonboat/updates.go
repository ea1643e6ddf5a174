package main

import (
	"crypto/subtle"
	"math/rand/v2"
	"slices"

	"github.com/cockroachdb/pebble"
	"github.com/cockroachdb/pebble/bloom"
	sm "github.com/lni/dragonboat/v4/statemachine"

	"engines/load"
)

const keyBytes = 8

// updates is a state machine on disk. A command is a key and a mask: it reads that row, flips the bits
// that are set in the mask, and writes the row back.
type updates struct{ *rows }

// fillForUpdates adds Bloom filters, with which a read skips the files that lack its key.
func fillForUpdates(dir string, count uint64, bytes *counter) updates {
	return updates{fill(dir, count, bytes, pebble.LevelOptions{FilterPolicy: bloom.FilterPolicy(10)})}
}

func (u updates) Update(entries []sm.Entry) ([]sm.Entry, error) {
	batch := u.db.NewIndexedBatch() // A command sees the writes of the earlier ones.
	defer batch.Close()
	var row []byte
	for i, entry := range entries {
		key, mask := entry.Cmd[:keyBytes], entry.Cmd[keyBytes:]
		old, closer, err := batch.Get(key)
		load.Check(err)
		row = append(row[:0], old...)
		load.Check(closer.Close())
		subtle.XORBytes(row, row, mask)
		load.Check(batch.Set(key, row, nil))
		entries[i].Result.Value = u.Add(uint64(len(mask)))
	}
	commit(batch, entries)
	return entries, nil
}

// updater is a member whose commands name a random row.
type updater struct {
	*member
	rows uint64
}

func (u updater) Write(mask []byte) error {
	return u.member.Write(slices.Concat(encode(rand.Uint64N(u.rows)), mask))
}
