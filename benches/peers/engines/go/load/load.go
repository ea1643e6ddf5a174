// Package load is the part of a node program that is the same for every library: its arguments,
// the callers, and the answers to the driver. ../../load is the same in Rust, and describes the answers.
package load

import (
	"bufio"
	"fmt"
	"log"
	"math/bits"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// Program is a node program, with its arguments: VARIANT ID GROUPS DIR ADDRESS...
type Program struct {
	Variant    string
	ID, Groups uint64
	Dir        string
	addresses  []string
	commands   chan string
}

// Start reads the arguments. From now on the process ends as soon as its standard input closes,
// so that no node outlives the driver.
func Start() Program {
	a := os.Args[1:]
	if len(a) < 5 {
		log.Fatal("expected VARIANT ID GROUPS DIR ADDRESS...")
	}
	commands := make(chan string, 1) // The driver waits for each answer.
	go func() {
		for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
			commands <- lines.Text()
		}
		os.Exit(0)
	}()
	return Program{a[0], number(a[1]), number(a[2]), a[3], a[4:], commands}
}

// Nodes returns the number of nodes.
func (p Program) Nodes() uint64 { return uint64(len(p.addresses)) }

// Address returns the address of a node, which all its groups share.
func (p Program) Address(id uint64) string { return p.addresses[id-1] }

// Must ends the program at an error.
func Must[T any](value T, err error) T {
	Check(err)
	return value
}

// Check ends the program at an error.
func Check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func number(text string) uint64 { return Must(strconv.ParseUint(text, 10, 64)) }

// Snapshots counts the snapshots of accounts that this process has written.
var Snapshots atomic.Uint64

// Member is this process's member of one group.
type Member interface {
	// Write replicates a command, and returns once it is applied here.
	Write(command []byte) error
	// Read reads the count, linearizably.
	Read() (uint64, error)
	// Count returns the bytes that this member has counted so far.
	Count() uint64
	IsLeader() bool
	Term() uint64
	// YieldToFirst asks for node 1 to become the leader.
	YieldToFirst()
}

// Serve answers the commands of the driver.
func (p Program) Serve(members []Member) {
	t := new(tally)
	for line := range p.commands {
		switch words := strings.Split(line, " "); words[0] {
		case "status":
			var leaders, terms, count uint64
			for _, member := range members {
				terms += member.Term()
				count += member.Count()
				if member.IsLeader() {
					leaders++
				}
			}
			fmt.Println(leaders, terms, count)
		case "yield":
			for _, member := range members {
				if member.IsLeader() {
					member.YieldToFirst()
				}
			}
			fmt.Println(0)
		case "load", "arrive":
			t = new(tally)
			bytes := number(words[1])
			if words[0] == "arrive" {
				t.running.Go(func() { t.arrive(members[0], noise(0, bytes), number(words[2])) })
			} else {
				for caller := range number(words[2]) {
					t.running.Go(func() { t.repeat(members[caller%uint64(len(members))], noise(caller, bytes)) })
				}
			}
			warm := time.Duration(number(words[3])) * time.Millisecond
			var snapshotsMin uint64
			if len(words) > 5 {
				snapshotsMin = number(words[5])
			}
			t.measure(warm, time.Duration(number(words[4]))*time.Millisecond, snapshotsMin)
		case "pauses":
			fmt.Println(max(int64(t.percentileNanos(100)), t.slowestFailure.Load()), t.snapshots)
		default:
			log.Fatalf("unknown command %q", words)
		}
	}
}

// A caller pauses after a failed call, twice as long after each further one.
const (
	pauseMin = 10 * time.Millisecond
	pauseMax = 640 * time.Millisecond
)

// tally is the state that the callers share.
type tally struct {
	running             sync.WaitGroup
	isMeasuring, isOver atomic.Bool
	// The failed calls of the measurement, and all calls.
	failed, allSucceeded, allFailed atomic.Uint64
	firstFailure                    sync.Once
	slowestFailure                  atomic.Int64
	// Calls by their nanoseconds, in 64 steps for each power of two.
	buckets [4096]atomic.Uint64
	// The snapshots of the measurement.
	snapshots uint64
}

func (t *tally) record(d time.Duration) {
	shift := max(bits.Len64(uint64(d))-7, 0)
	t.buckets[shift*64+int(d>>shift)].Add(1)
}

func (t *tally) calls() (calls uint64) {
	for i := range t.buckets {
		calls += t.buckets[i].Load()
	}
	return calls
}

func (t *tally) percentileNanos(percent uint64) int {
	rank, seen := (t.calls()*percent+99)/100, uint64(0)
	for i := range t.buckets {
		if seen += t.buckets[i].Load(); seen >= rank {
			shift := max(i/64-1, 0)
			return (i - shift*64) << shift
		}
	}
	return 0
}

// measure prints the three answers, and stops the callers.
func (t *tally) measure(warm, measure time.Duration, snapshotsMin uint64) {
	time.Sleep(warm)
	start := time.Now()
	earlierSnapshots := Snapshots.Load()
	t.isMeasuring.Store(true)
	fmt.Println(0)
	time.Sleep(measure)
	for Snapshots.Load()-earlierSnapshots < snapshotsMin {
		time.Sleep(pauseMin)
	}
	t.isMeasuring.Store(false)
	nanos := time.Since(start).Nanoseconds()
	t.snapshots = Snapshots.Load() - earlierSnapshots
	fmt.Println(t.calls(), t.failed.Load(), nanos)
	t.isOver.Store(true)
	t.running.Wait()
	p50, p99 := t.percentileNanos(50), t.percentileNanos(99)
	fmt.Println(p50, p99, t.allSucceeded.Load(), t.allFailed.Load())
}

// repeat is one caller in a closed loop.
func (t *tally) repeat(member Member, command []byte) {
	var succeeded uint64
	pause := pauseMin
	for !t.isOver.Load() {
		if t.call(member, command, time.Now()) {
			succeeded++
			pause = pauseMin
		} else {
			time.Sleep(pause)
			pause = min(2*pause, pauseMax)
		}
	}
	t.allSucceeded.Add(succeeded)
}

// arrive starts a goroutine for each call of a Poisson process. A call is timed from its planned start.
func (t *tally) arrive(member Member, command []byte, rate uint64) {
	tick := syscall.NsecToTimespec(150_000)
	for planned := time.Now(); !t.isOver.Load(); {
		if planned.After(time.Now()) {
			// time.Sleep can take a millisecond. An interruption only shortens the tick.
			_ = syscall.Nanosleep(&tick, nil)
			continue
		}
		start := planned
		t.running.Go(func() {
			if t.call(member, command, start) {
				t.allSucceeded.Add(1)
			}
		})
		planned = planned.Add(time.Duration(rand.ExpFloat64() * float64(time.Second) / float64(rate)))
	}
}

// call writes the command, or reads if it is empty. It returns whether that has succeeded.
func (t *tally) call(member Member, command []byte, start time.Time) bool {
	var err error
	if len(command) == 0 {
		_, err = member.Read()
	} else {
		err = member.Write(command)
	}
	isMeasured := t.isMeasuring.Load()
	if err != nil {
		t.firstFailure.Do(func() { log.Print("the first failed call: ", err) })
		if isMeasured {
			t.failed.Add(1)
		}
		t.allFailed.Add(1)
		// Failures at the same moment are about as slow, so it does not matter which one is stored.
		t.slowestFailure.Store(max(t.slowestFailure.Load(), int64(time.Since(start))))
	} else if isMeasured {
		t.record(time.Since(start))
	}
	return err == nil
}

// noise returns bytes that cannot be compressed.
func noise(state, length uint64) []byte {
	bytes := make([]byte, length)
	for i := range bytes {
		state = state*6364136223846793005 + 1442695040888963407
		bytes[i] = byte(state >> 56)
	}
	return bytes
}
