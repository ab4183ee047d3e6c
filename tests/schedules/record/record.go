// Package record holds what is observed while one setup runs one schedule.
package record

import (
	"time"

	"golang.org/x/sys/unix"
)

// Now reads the monotonic clock, which all processes share.
func Now() time.Duration {
	var now unix.Timespec
	if err := unix.ClockGettime(unix.CLOCK_MONOTONIC, &now); err != nil {
		panic(err)
	}
	return time.Duration(now.Nano())
}

type Setup string

const (
	Etcd     Setup = "etcd"
	Fenced   Setup = "fenced"
	Unfenced Setup = "unfenced"
)

// Process is one start of a host's program. The first has generation 0.
type Process struct {
	Host       string
	Generation int
}

type Kind string

// Events of the clients.
const (
	Connected    Kind = "connected"
	Disconnected Kind = "disconnected"
	Renewed      Kind = "renewed"
	Waiting      Kind = "waiting"
	Won          Kind = "won"
	Tick         Kind = "tick"
	Wrote        Kind = "wrote"
	Note         Kind = "note"
)

// Events of the harness.
const (
	Started  Kind = "started"
	Exited   Kind = "exited"
	Crashed  Kind = "crashed"
	Injected Kind = "FAULT"
	Healed   Kind = "HEALED"
	// Resumed directly precedes the end of a host's pause, or a foreign SIGCONT.
	Resumed Kind = "resumed"
)

type Event struct {
	At time.Duration
	Process
	Kind Kind
	// Epoch is the revision at which the process created the active key.
	Epoch int64 `json:",omitempty"`
	// Revision is that of an acknowledged write.
	Revision int64  `json:",omitempty"`
	Text     string `json:",omitempty"`
}

// Commit is a write of an active coordinator in the store's history, acknowledged or not.
type Commit struct {
	Revision, Epoch int64
	// Deposed means that the writer's active key had been deleted.
	Deposed bool
}

type Run struct {
	Setup Setup
	// Start is when the first fault began.
	Start, End time.Duration
	// Events are ordered by time, and Commits by revision.
	Events  []Event
	Commits []Commit
	// Sessions are the processes that run and have their session key at the end, and Active is the one with the role.
	Sessions []Process
	Active   *Process
	// Unsettled is what had not recovered at the end.
	Unsettled string
	// Invalid is why the run did not follow its schedule.
	Invalid string
	// Lag is the longest delay of the harness' own timer, a sign of an overloaded machine.
	Lag time.Duration
}
