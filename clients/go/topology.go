package quorate

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"quorate/clients/go/internal/wire"
)

const (
	// A replica repeats its topology at least every five seconds.
	silenceMax = 12 * time.Second
	// A worker must be back before the leader promotes the standbys of its items.
	redialMin, redialMax = 20 * time.Millisecond, time.Second
)

// A route is a connection to the leader. Its context ends when the connection breaks or another replica leads.
type route struct {
	conn   *grpc.ClientConn
	node   uint64
	ctx    context.Context
	cancel context.CancelFunc
}

type replica struct {
	// Set while the replica responds.
	conn   *grpc.ClientConn
	node   uint64
	err    error
	redial chan struct{}
	stop   context.CancelFunc
}

// topology keeps a connection to every replica, so that a failover needs no handshake.
type topology struct {
	ctx      context.Context
	cancel   context.CancelFunc
	seeds    []string
	options  []grpc.DialOption
	watchers sync.WaitGroup

	mu       sync.Mutex
	cluster  []byte
	replicas map[string]*replica
	leader   *wire.LeaderHint
	route    *route
	// Closed and replaced for each new route.
	routed chan struct{}
}

func newTopology(seeds []string, options []grpc.DialOption) *topology {
	t := &topology{seeds: seeds, options: options, replicas: map[string]*replica{}, routed: make(chan struct{})}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, seed := range seeds {
		t.add(seed)
	}
	return t
}

func (t *topology) close() {
	t.mu.Lock()
	t.cancel()
	t.mu.Unlock()
	t.watchers.Wait()
}

// wait returns the route to the leader, or nil if the context ends or the topology is closed first.
func (t *topology) wait(ctx context.Context) *route {
	for ctx.Err() == nil && t.ctx.Err() == nil {
		t.mu.Lock()
		route, routed := t.route, t.routed
		t.mu.Unlock()
		if route != nil {
			return route
		}
		select {
		case <-routed:
		case <-ctx.Done():
		case <-t.ctx.Done():
		}
	}
	return nil
}

// replicaAfter returns the responding replica that follows this node, a random one for node 0, or nil if none responds.
func (t *topology) replicaAfter(node uint64) (*grpc.ClientConn, uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	conns := map[uint64]*grpc.ClientConn{}
	for _, r := range t.replicas {
		if r.conn != nil {
			conns[r.node] = r.conn
		}
	}
	if len(conns) == 0 {
		return nil, 0
	}
	nodes := slices.Sorted(maps.Keys(conns))
	next, _ := slices.BinarySearch(nodes, node+1)
	if node == 0 {
		next = rand.N(len(nodes))
	}
	node = nodes[next%len(nodes)]
	return conns[node], node
}

// describe gives the state of each address, for an error message.
func (t *topology) describe() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	var states []string
	for _, address := range slices.Sorted(maps.Keys(t.replicas)) {
		if err := t.replicas[address].err; err != nil {
			states = append(states, fmt.Sprintf("%s: %v", address, err))
		} else {
			states = append(states, address+" responds")
		}
	}
	return strings.Join(states, "; ")
}

func (t *topology) redirect(leader *wire.LeaderHint) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.follow(leader)
	t.reroute()
}

// The callers of add, follow and reroute hold the lock.
func (t *topology) add(address string) *replica {
	if t.replicas[address] == nil {
		ctx, stop := context.WithCancel(t.ctx)
		r := &replica{err: errors.New("no response yet"), redial: make(chan struct{}, 1), stop: stop}
		t.replicas[address] = r
		if ctx.Err() == nil {
			spawn(&t.watchers, func() { t.keepConnected(ctx, address, r) })
		}
	}
	return t.replicas[address]
}

func (t *topology) follow(leader *wire.LeaderHint) {
	if leader.GetAddress() != "" && compareLeaders(leader, t.leader) > 0 {
		t.leader = leader
		if r := t.add(leader.Address); r.conn == nil {
			notify(r.redial)
		}
	}
}

// Within one term, a leader can be succeeded by one with a higher node id.
func compareLeaders(a, b *wire.LeaderHint) int {
	return cmp.Or(cmp.Compare(a.GetTerm(), b.GetTerm()), cmp.Compare(a.GetNodeId(), b.GetNodeId()))
}

// reroute finds the leader by its node id, because a seed may be the only address at which this client can reach it.
func (t *topology) reroute() {
	var found *replica
	for _, r := range t.replicas {
		if r.conn != nil && t.leader != nil && r.node == t.leader.NodeId {
			if t.route != nil && t.route.conn == r.conn {
				return
			}
			found = r
		}
	}
	if t.route != nil {
		t.route.cancel()
		t.route = nil
	}
	if found != nil {
		ctx, cancel := context.WithCancel(t.ctx)
		t.route = &route{found.conn, found.node, ctx, cancel}
		close(t.routed)
		t.routed = make(chan struct{})
	}
}

// keepConnected replaces a connection that breaks or falls silent, which also resolves its host name again.
func (t *topology) keepConnected(ctx context.Context, address string, r *replica) {
	dialer := dialer{address: address, options: t.options, lookup: net.DefaultResolver.LookupHost}
	for delay := redialMin; ctx.Err() == nil; delay = min(2*delay, redialMax) {
		began := time.Now()
		conn, err := dialer.connect(ctx)
		if err == nil {
			err = t.watch(conn, r)
		}
		t.mu.Lock()
		r.conn, r.err = nil, err
		t.reroute()
		t.mu.Unlock()
		if conn != nil {
			conn.Close()
		}
		if time.Since(began) > redialMax {
			delay = redialMin
		}
		sleep(ctx, jitter(delay), r.redial)
	}
}

func (t *topology) watch(conn *connection, r *replica) error {
	for report := conn.firstReport; ; {
		if err := t.apply(report, conn.ClientConn, r); err != nil {
			return err
		}
		report = &wire.Topology{}
		// The route must end before the connection closes, so that its calls fail as they do in a failover.
		received := make(chan error, 1)
		go func() { received <- conn.reports.RecvMsg(report) }()
		select {
		case err := <-received:
			if err != nil {
				return err
			}
		case <-time.After(silenceMax):
			return errNoResponse
		}
	}
}

func (t *topology) apply(report *wire.Topology, conn *grpc.ClientConn, r *replica) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if len(report.ClusterId) == 0 {
		r.err = errors.New("has not joined a cluster yet")
		return nil
	}
	if t.cluster != nil && !bytes.Equal(t.cluster, report.ClusterId) {
		return errors.New("belongs to another cluster; after a restore, restart this client")
	}
	t.cluster, r.conn, r.node, r.err = report.ClusterId, conn, report.NodeId, nil
	t.follow(report.Leader)
	// A replica that lags may still list members that were removed.
	current := compareLeaders(report.Leader, t.leader) == 0
	wanted := slices.Clone(t.seeds)
	if current || t.route == nil {
		for _, member := range report.Members {
			t.add(member.ClientAddress)
			wanted = append(wanted, member.ClientAddress)
		}
	}
	if current && t.leader != nil && t.leader.NodeId == report.NodeId {
		for address, other := range t.replicas {
			if other != r && !slices.Contains(wanted, address) {
				other.stop()
				delete(t.replicas, address)
			}
		}
	}
	t.reroute()
	return nil
}
