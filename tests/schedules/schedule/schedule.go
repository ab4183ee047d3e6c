// Package schedule derives a fault schedule from a seed.
package schedule

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	SessionTTL   = 15 * time.Second
	FenceTTL     = 3 * time.Second
	LoadTime     = 1500 * time.Millisecond
	RestartDelay = 10 * time.Second
)

// Role names a host by what it does just before the first fault.
type Role string

const (
	Leader    Role = "leader"
	Follower1 Role = "follower1"
	Follower2 Role = "follower2"
	Active    Role = "active"
	Standby   Role = "standby"
	Worker1   Role = "worker1"
	Worker2   Role = "worker2"
)

var (
	Replicas   = []Role{Leader, Follower1, Follower2}
	Candidates = []Role{Active, Standby}
	Workers    = []Role{Worker1, Worker2}
	Clients    = slices.Concat(Candidates, Workers)
	All        = slices.Concat(Replicas, Clients)
)

// Kind is a kind of fault. The README describes each.
type Kind string

const (
	Pause        Kind = "pause"
	PauseProgram Kind = "pause-program"
	Kill         Kind = "kill"
	Stop         Kind = "stop"
	PowerOff     Kind = "power-off"
	Partition    Kind = "partition"
	Loss         Kind = "loss"
	SlowDisk     Kind = "slow-disk"
	RefuseDials  Kind = "refuse-dials"
	StallConns   Kind = "stall-connections"
	StallLog     Kind = "stall-log"
	Reconnect    Kind = "reconnect"
	Sigcont      Kind = "sigcont"
)

// EndsProcess reports whether the fault's targets have to start again.
func (k Kind) EndsProcess() bool { return k == Kill || k == Stop || k == PowerOff }

type Fault struct {
	Kind    Kind
	Targets []Role
	// Peers are the other ends of the links that a network fault hits.
	Peers []Role
	// Start counts from the start of the first fault.
	Start, Length time.Duration
	DropEvery     int
	SyncDelay     time.Duration
}

func (f Fault) End() time.Duration { return f.Start + f.Length }

func (f Fault) String() string {
	text := fmt.Sprintf("%s %s", f.Kind, describe(f.Targets))
	if f.Peers != nil {
		text += " from " + describe(f.Peers)
	}
	if f.DropEvery > 0 {
		text += fmt.Sprintf(" (1 in %d)", f.DropEvery)
	}
	if f.SyncDelay > 0 {
		text += fmt.Sprintf(" (%v)", f.SyncDelay)
	}
	if f.Start > 0 {
		text += fmt.Sprintf(" at %v", f.Start)
	}
	if f.Length > 0 {
		text += fmt.Sprintf(" for %v", f.Length)
	}
	return text
}

func describe(roles []Role) string {
	for name, group := range map[string][]Role{"replicas": Replicas, "clients": Clients, "all": All} {
		if slices.Equal(roles, group) {
			return name
		}
	}
	var names []string
	for _, role := range roles {
		names = append(names, string(role))
	}
	return strings.Join(names, "+")
}

// Style is how a standby waits.
type Style string

const (
	Watch Style = "watch"
	Poll  Style = "poll"
)

type Schedule struct {
	Style Style
	// Phase is the time from the first renewal of every session to the first fault.
	Phase  time.Duration
	Faults []Fault
}

func (s Schedule) String() string {
	var faults []string
	for _, fault := range s.Faults {
		faults = append(faults, fault.String())
	}
	return fmt.Sprintf("%s [%s, phase %v]", strings.Join(faults, "; "), s.Style, s.Phase)
}
