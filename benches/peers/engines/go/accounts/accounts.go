// Package accounts is the service of ../../kontiki/src/accounts.rs as most users of the Go libraries
// write it: with JSON, and with a clone of the map for each snapshot.
package accounts

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"strings"
	"sync/atomic"

	"engines/load"
)

type account struct {
	Owner   string
	Balance uint64
}

type put struct {
	Key     string
	Account account
}

// State is the accounts, and the count of the bytes that commands have written.
type State struct {
	keys  uint64
	byKey map[string]account
	bytes *atomic.Uint64
}

// Snapshot is a copy of the state.
type Snapshot struct {
	byKey map[string]account
	bytes uint64
}

// New returns a state with so many accounts, which counts in bytes.
func New(keys uint64, bytes *atomic.Uint64) *State {
	s := &State{keys, map[string]account{}, bytes}
	for number := range keys {
		s.byKey[key(number)] = account{strings.Repeat("x", 100), number}
	}
	return s
}

func key(number uint64) string { return fmt.Sprintf("account/%012d", number) }

// Command returns a command that gives a random account an owner of this size.
func (s *State) Command(size int) []byte {
	balance := rand.Uint64() >> 20
	return load.Must(json.Marshal(put{key(balance % s.keys), account{strings.Repeat("y", size), balance}}))
}

// Apply executes a command, and returns the count.
func (s *State) Apply(encoded []byte) uint64 {
	var command put
	load.Check(json.Unmarshal(encoded, &command))
	s.byKey[command.Key] = command.Account
	return s.bytes.Add(uint64(len(command.Account.Owner)))
}

// Capture clones the state. Commands wait meanwhile.
func (s *State) Capture() Snapshot { return Snapshot{maps.Clone(s.byKey), s.bytes.Load()} }

// Save writes the count, and then one line for each account.
func (s Snapshot) Save(to io.Writer) error {
	buffer := bufio.NewWriterSize(to, 1<<20)
	encoder := json.NewEncoder(buffer)
	if err := encoder.Encode(s.bytes); err != nil {
		return err
	}
	for key, account := range s.byKey {
		if err := encoder.Encode(put{key, account}); err != nil {
			return err
		}
	}
	load.Snapshots.Add(1)
	return buffer.Flush()
}

// Restore reads a snapshot. No account is ever removed, so it overwrites all.
func (s *State) Restore(from io.Reader) error {
	decoder := json.NewDecoder(from)
	var bytes uint64
	err := decoder.Decode(&bytes)
	for err == nil {
		var line put
		if err = decoder.Decode(&line); err == nil {
			s.byKey[line.Key] = line.Account
		}
	}
	if !errors.Is(err, io.EOF) {
		return err
	}
	s.bytes.Store(bytes)
	return nil
}
