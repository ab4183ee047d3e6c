// Package check compares what the clients and workers saw with what the cluster committed.
package check

import (
	"fmt"
	"time"
)

type Kind string

const (
	// A Submit returned an id, or was rejected as not executed.
	Accepted Kind = "accepted"
	Rejected Kind = "rejected"
	// A worker's handler began, and returned.
	Started Kind = "started"
	Ended   Kind = "ended"
	// A standby became the owner.
	Promoted Kind = "promoted"
	// A Claim returned a job, or was still in flight when its run was cancelled.
	Claimed        Kind = "claimed"
	ClaimCancelled Kind = "claim-cancelled"
	// A Claim was told that its run does not own the shard.
	ClaimRejected  Kind = "claim-rejected"
	FinishRejected Kind = "finish-rejected"
	// A call through the leader-following connection failed although it was not cancelled.
	CallFailed Kind = "call-failed"
	// The external store's decisions.
	Stored Kind = "stored"
	Fenced Kind = "fenced"
	// The faults of a host.
	Killed Kind = "killed"
	Frozen Kind = "frozen"
	Thawed Kind = "thawed"
)

// Run is one call of a worker's handler.
type Run struct {
	Worker, Shard string
	Token         uint64
	// Start decides which of two owners is the older one. Their tokens are what is being tested.
	Start time.Duration
}

func (r Run) String() string {
	return fmt.Sprintf("%s (shard %s, token %d)", r.Worker, r.Shard, r.Token)
}

type Event struct {
	// At is the machine's monotonic time, which all hosts share.
	At   time.Duration
	Kind Kind
	Run  Run `json:",omitzero"`
	// Host is the target of a fault, or the replica to which a Submit went directly.
	Host string `json:",omitempty"`
	// Each Submit has a payload of its own.
	ID, Payload, Error string `json:",omitempty"`
}

// Commit is a change of one row.
type Commit struct {
	Revision int64
	// ID is empty for the leader's report.
	ID, Payload   string
	Owner, Leader uint64
	Deleted       bool
}

// History ends when the workers have had the time to finish every job. Both lists are in order.
type History struct {
	Events  []Event
	Commits []Commit
	TTL     time.Duration
}

func (h History) events(kind Kind) (found []Event) {
	for _, event := range h.Events {
		if event.Kind == kind {
			found = append(found, event)
		}
	}
	return found
}
