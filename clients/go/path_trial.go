package quorate

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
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

// search returns a connection on the first path that works and how long it took, or else nil. The current path is
// tried last, with a new connection.
func (p *pathChooser) search(ctx context.Context, route *route, timeout time.Duration) (found *connection, took time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var replaces uint64
	var trials []trial
	others := p.otherPaths(route)
	for _, other := range others {
		trials = append(trials, trial{path: other.path})
	}
	if route != nil {
		replaces, trials, others = route.link.id, append(trials, trial{path: route.link.path}), nil
	}
	if !p.topology.hadDirectPath.Load() {
		// A load balancer may send a new connection to the replica that has just failed.
		trials = slices.Concat(others, trials, trials)
	}
	var attempts sync.WaitGroup
	var hasWinner atomic.Bool
	for position, trial := range trials {
		spawn(&attempts, func() {
			sleep(ctx, time.Duration(position)*stagger, nil)
			began := time.Now()
			if conn := p.open(ctx, trial, replaces); conn != nil && hasWinner.Swap(true) {
				conn.close()
			} else if conn != nil {
				found, took = conn, time.Since(began)
				cancel()
			}
		})
	}
	attempts.Wait()
	return found, took
}

// otherPaths has one path for each replica that responds: the direct one first, and the others in random order.
func (p *pathChooser) otherPaths(route *route) []trial {
	p.topology.mu.Lock()
	defer p.topology.mu.Unlock()
	var direct, indirect []trial
	for _, r := range p.topology.replicas {
		if r.conn == nil || r.conn.id == 0 {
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

func (p *pathChooser) openWithin(ctx context.Context, path path, replaces uint64, timeout time.Duration) *connection {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return p.open(ctx, trial{path: path}, replaces)
}

// open returns a connection to the leader once large packets have passed both ways, or else nil. The connection
// outlives the context.
func (p *pathChooser) open(ctx context.Context, trial trial, replaces uint64) *connection {
	if trial.leader == 0 || trial.shared != nil {
		return p.openOneWay(ctx, trial, false, replaces)
	}
	// A tunnel keeps TLS from end to end, but passes only proxies that copy bytes.
	prefersTunnel := p.topology.hadDirectPath.Load()
	if conn := p.openOneWay(ctx, trial, prefersTunnel, replaces); conn != nil {
		return conn
	}
	return p.openOneWay(ctx, trial, !prefersTunnel, replaces)
}

func (p *pathChooser) openOneWay(ctx context.Context, trial trial, isTunnel bool, replaces uint64) *connection {
	if ctx.Err() != nil {
		return nil
	}
	lifetime, cancel := context.WithCancel(p.ctx)
	detach := context.AfterFunc(ctx, cancel)
	conn, err := p.connect(lifetime, trial, isTunnel)
	if err != nil {
		detach()
		cancel()
		return nil
	}
	conn.leader, conn.disconnect = trial.leader, cancel
	request := &wire.ProbePathRequest{Padding: make([]byte, paddingBytes), Relayed: isTunnel, Replaces: replaces}
	works := p.reachLeader(lifetime, conn) && p.probe(ctx, conn, request)
	if !detach() || !works {
		// Closing a stalled connection can take seconds.
		go conn.close()
		return nil
	}
	return conn
}

func (p *pathChooser) connect(ctx context.Context, trial trial, isTunnel bool) (*connection, error) {
	if owner := trial.shared; owner != nil {
		return &connection{ClientConn: owner.ClientConn, path: trial.path, forwards: owner.forwards, owner: owner}, nil
	}
	if !isTunnel {
		trial.leader = 0
	}
	dialer := p.topology.dialer(trial.path)
	if isTunnel {
		dialer.authority = p.leader.Address
	}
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
	return conn.forwards && conn.openWatch(toNode(ctx, p.leader.NodeId)) == nil &&
		conn.firstReport.NodeId == p.leader.NodeId && p.topology.learnLeader(conn.firstReport)
}

func (p *pathChooser) probe(ctx context.Context, conn *connection, request *wire.ProbePathRequest) bool {
	return conn.Invoke(toNode(ctx, p.leader.NodeId), "/quorate.v1.Paths/Probe", request, &wire.Empty{}) == nil
}
