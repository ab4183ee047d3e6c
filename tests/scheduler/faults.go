package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"quorate/tests/scheduler/check"
	"quorate/tests/scheduler/testbed"
	"quorate/tests/schedules/hosts"
)

type action string

const (
	kill   action = "kill"
	freeze action = "freeze"
	// The targets reach only each other.
	partition action = "partition"
	// The targets lose the other replicas, but keep their clients.
	partitionPeers action = "partition-peers"
	// A partition in which both sides see their connections close.
	reset action = "reset"
)

type target string

const (
	leader   target = "leader"
	follower target = "follower"
	// The leader, and as many followers as the cluster can also lose.
	minority    target = "minority"
	allReplicas target = "all-replicas"
	// A worker that runs a shard.
	owner          target = "owner"
	leaderAndOwner target = "leader-and-owner"
)

type fault struct {
	action action
	target target
}

var faultMix = []fault{
	{kill, leader}, {kill, leader}, {kill, leader}, {kill, minority}, {kill, follower}, {kill, allReplicas},
	{freeze, leader}, {freeze, leader}, {freeze, leader}, {freeze, minority}, {freeze, follower},
	{partition, leader}, {partition, minority}, {partition, follower},
	{partitionPeers, leader}, {partitionPeers, minority}, {reset, leader},
	{kill, owner}, {freeze, owner}, {freeze, owner}, {partition, owner}, {reset, owner},
	{kill, leaderAndOwner}, {freeze, leaderAndOwner}, {partition, leaderAndOwner},
}

// controlMix has the faults that expose the control's mistakes most often.
var controlMix = []fault{{kill, leader}, {kill, leader}, {kill, leader}, {kill, leader}, {reset, owner}}

func shuffled[T any](random *rand.Rand, items []T) []T {
	items = slices.Clone(items)
	random.Shuffle(len(items), func(i, j int) { items[i], items[j] = items[j], items[i] })
	return items
}

func without(nodes []*testbed.Node, excluded ...*testbed.Node) []*testbed.Node {
	return slices.DeleteFunc(slices.Clone(nodes), func(n *testbed.Node) bool { return slices.Contains(excluded, n) })
}

// duration is around the election timeout for replicas, and around the TTL for workers, which mostly lose their sessions.
func (f fault) duration(random *rand.Rand) time.Duration {
	from, to := 300*time.Millisecond, 2*time.Second
	switch {
	case f.action == kill:
		from, to = 0, time.Second
	case f.target == owner || f.target == leaderAndOwner:
		from, to = 2*ttl/3, 2*ttl
	}
	return (from + time.Duration(random.Int64N(int64(to-from)))).Round(time.Millisecond)
}

func (d *drill) resolve(t target) []*testbed.Node {
	followers := shuffled(d.random, without(d.replicas, d.leader))
	worker := d.owners[d.random.IntN(len(d.owners))]
	return map[target][]*testbed.Node{
		leader:         {d.leader},
		follower:       {followers[0]},
		minority:       append([]*testbed.Node{d.leader}, followers[:len(d.replicas)/2-1]...),
		allReplicas:    d.replicas,
		owner:          {worker},
		leaderAndOwner: {d.leader, worker},
	}[t]
}

// inject returns when the fault has been healed. It fails if the fault had no effect.
func (d *drill) inject(f fault, targets []*testbed.Node, duration time.Duration) error {
	switch f.action {
	case kill:
		err := testbed.Each(targets, (*testbed.Node).Kill)
		d.recordFault(check.Killed, targets)
		time.Sleep(duration)
		return errors.Join(err, testbed.Each(targets, (*testbed.Node).Start))
	case freeze:
		d.recordFault(check.Frozen, targets)
		err := testbed.Each(targets, (*testbed.Node).Freeze)
		time.Sleep(duration)
		defer d.recordFault(check.Thawed, targets)
		return errors.Join(err, testbed.Each(targets, (*testbed.Node).Thaw))
	case partition:
		return cut(hosts.DropAll, targets, d.bed.Nodes, duration)
	case partitionPeers:
		return cut(hosts.DropAll, targets, d.replicas, duration)
	case reset:
		return cut(hosts.ResetAll, targets, d.bed.Nodes, duration)
	}
	return fmt.Errorf("unknown action %s", f.action)
}

func (d *drill) recordFault(kind check.Kind, targets []*testbed.Node) {
	for _, n := range targets {
		d.journal.add(check.Event{Kind: kind, Host: n.Name})
	}
}

func cut(rules hosts.Rules, targets, peers []*testbed.Node, duration time.Duration) error {
	links, err := hosts.NewLinkFault(rules, testbed.Hosts(targets...), testbed.Hosts(without(peers, targets...)...))
	if err != nil {
		return err
	}
	if err := links.Inject(); err != nil {
		return err
	}
	time.Sleep(duration)
	_, err = links.Heal()
	return err
}
