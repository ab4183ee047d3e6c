package quorate

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"quorate/clients/go/internal/wire"
)

// More than a jumbo frame.
const paddingBytes = 10_000

// A trial is a path to try: over an open connection, or over a new one if that is nil.
type trial struct {
	path
	shared *connection
}

// All direct paths count as one.
func (p path) isSame(other path) bool {
	return p.leader == other.leader && (p.leader == 0 || p.address == other.address)
}

// plan lists the trials of one search. The witness, if any, comes first, and the current path last.
func (p *pathChooser) plan(route *route, witness *connection) []trial {
	var trials []trial
	others := p.otherPaths(route)
	for _, other := range others {
		if other.shared == witness {
			trials = slices.Insert(trials, 0, trial{path: other.path})
		} else {
			trials = append(trials, trial{path: other.path})
		}
	}
	if route != nil {
		trials, others = append(trials, trial{path: route.link.path}), nil
	}
	if p.topology.hadDirectPath.Load() {
		return trials
	}
	// A load balancer may send a new connection to the replica that has just failed.
	return slices.Concat(others, trials, trials)
}

// otherPaths has one path for each replica that responds: the direct one first, and the others in random order.
func (p *pathChooser) otherPaths(route *route) []trial {
	p.topology.mu.Lock()
	defer p.topology.mu.Unlock()
	var direct, indirect []trial
	for _, r := range p.topology.replicas {
		if !r.conn.isReporting() {
			continue
		}
		found := trial{r.conn.path, r.conn}
		if r.node == p.leader.NodeId {
			direct = append(direct, found)
		} else {
			found.leader = p.leader.NodeId
			indirect = append(indirect, found)
		}
	}
	rand.Shuffle(len(indirect), func(i, j int) { indirect[i], indirect[j] = indirect[j], indirect[i] })
	return slices.DeleteFunc(append(direct, indirect...), func(other trial) bool {
		return route != nil && other.isSame(route.link.path)
	})
}

func (p *pathChooser) mayWaitFor(open trial) bool {
	return open.shared.reportedLeader.Load() == p.leader.NodeId && !p.topology.isHurried()
}

func (p *pathChooser) openWithin(ctx context.Context, trial trial, replaces uint64, timeout time.Duration) *connection {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	var responds atomic.Bool
	if trial.shared != nil {
		// A load balancer that is slow to pass messages on would take longer for a new connection.
		if p.mayWaitFor(trial) {
			timeout = max(timeout, oneWayLimit)
		}
		go func() { responds.Store(trial.shared.probe(ctx, &wire.ProbePathRequest{})) }()
	}
	go func() {
		limit := time.Now().Add(reportTimeout)
		sleepPatiently(ctx, timeout)
		// If the replica responds and still follows this leader, that is slow, and a new connection cannot help.
		for responds.Load() && trial.shared.reportedLeader.Load() == p.leader.NodeId && ctx.Err() == nil && time.Now().Before(limit) {
			sleep(ctx, silence, nil)
		}
		cancel()
	}()
	return p.open(ctx, trial, replaces)
}

// open returns a connection to the leader once large packets have passed both ways, or else nil. The connection
// outlives the context.
func (p *pathChooser) open(ctx context.Context, trial trial, replaces uint64) *connection {
	if ctx.Err() != nil {
		return nil
	}
	lifetime, cancel := context.WithCancel(p.ctx)
	detach := context.AfterFunc(ctx, cancel)
	conn, err := p.connect(lifetime, trial)
	if err != nil {
		detach()
		cancel()
		return nil
	}
	conn.disconnect = cancel
	request := &wire.ProbePathRequest{Padding: make([]byte, paddingBytes), Replaces: replaces}
	works := p.reachLeader(lifetime, conn) && conn.probe(toNode(ctx, p.leader.NodeId), request)
	if !detach() || !works {
		// Closing a stalled connection can take seconds.
		go conn.close()
		return nil
	}
	return conn
}

func (p *pathChooser) connect(ctx context.Context, trial trial) (*connection, error) {
	if owner := trial.shared; owner != nil {
		return &connection{ClientConn: owner.ClientConn, path: trial.path, owner: owner}, nil
	}
	dialer := p.topology.dialer(trial.path)
	return dialer.connect(ctx)
}

// reachLeader makes the connection's reports those of the leader. If another replica responds, that forwards them.
func (p *pathChooser) reachLeader(ctx context.Context, conn *connection) bool {
	if conn.owner == nil {
		// The client's only other connection may lead to a frozen leader.
		if !p.topology.learnLeader(conn.firstReport) {
			return false
		}
		if conn.firstReport.NodeId == p.leader.NodeId {
			return true
		}
		conn.stopReports()
	}
	conn.firstReport = &wire.Topology{}
	return conn.openWatch(toNode(ctx, p.leader.NodeId)) == nil &&
		conn.firstReport.NodeId == p.leader.NodeId && p.topology.learnLeader(conn.firstReport)
}
