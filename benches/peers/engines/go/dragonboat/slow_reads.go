package main

import (
	"sync/atomic"
	"syscall"

	"github.com/cockroachdb/pebble/vfs"
)

const readDelayNanos = 500_000

// areReadsSlow delays each read at an offset from a disk.
var areReadsSlow atomic.Bool

// disk is a file system whose reads can be slow.
type disk struct{ vfs.FS }

func (d disk) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	file, err := d.FS.Open(name, options...)
	if err != nil {
		return nil, err
	}
	return vfs.WithFd(file, diskFile{file}), nil // Pebble needs the descriptor to read ahead.
}

type diskFile struct{ vfs.File }

func (f diskFile) ReadAt(buffer []byte, offset int64) (int, error) {
	if areReadsSlow.Load() {
		// time.Sleep can take a millisecond, and would not block the thread as a read does.
		left := syscall.NsecToTimespec(readDelayNanos)
		for syscall.Nanosleep(&left, &left) == syscall.EINTR {
		}
	}
	return f.File.ReadAt(buffer, offset)
}
