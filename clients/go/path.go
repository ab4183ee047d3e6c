package quorate

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"quorate/clients/go/internal/wire"
)

const (
	// A response that takes longer puts the path to the leader in doubt.
	overdueAfter = 250 * time.Millisecond
	// How long a probe or a redial may take before new connections are tried. Most failovers are over by then.
	doubtTimeout = 500 * time.Millisecond
	// Each path starts this long after the one before it. The current path's last chance lasts at least as long.
	stagger = 250 * time.Millisecond
	// These double with each search that finds no path, up to three times.
	searchTimeout, searchPause = 5 * time.Second, 500 * time.Millisecond
	// The pause after a check that opened connections. More checks would add to the load of a busy leader or link.
	busyPause = 5 * time.Second
	// The interval between the checks of the direct path. It doubles with each return, up to five times.
	returnInterval = 5 * time.Second
	// After a return to the direct path, the calls in the tunnel have this long to finish.
	drainTimeout = 10 * time.Second
	// More than a jumbo frame.
	paddingBytes = 10_000
)

// A pathChooser chooses the path to one leader: direct, or through a replica that relays.
//
// Another path takes over only if a new connection works there, and after that neither the old connection nor a new one
// works on the current path. So a busy or dead leader, a full link or an outage of all paths changes nothing.
type pathChooser struct {
	topology *topology
	// Ends when another replica leads.
	ctx     context.Context
	leader  *wire.LeaderHint
	returns atomic.Int32
}

func (p *pathChooser) run() {
	for failures, pause := 0, overdueAfter; p.ctx.Err() == nil; {
		route, changed := p.topology.currentRoute()
		if route != nil && failures == 0 && !p.waitForDoubt(route, changed, pause) {
			pause = overdueAfter
			continue
		}
		var settled bool
		if pause, settled = p.check(route, changed, 1<<min(failures, 3)); settled {
			failures = 0
		} else {
			failures++
		}
	}
}

// waitForDoubt returns false if the route changes first, or if there is no other path to take.
func (p *pathChooser) waitForDoubt(route *route, changed <-chan struct{}, pause time.Duration) bool {
	sleep(p.ctx, pause, changed)
	select {
	case <-route.overdue:
		return route.link.id != 0 && len(p.otherPaths(route)) > 0
	case <-changed:
	case <-p.ctx.Done():
	}
	return false
}

// check confirms or replaces the route, which may be nil. It returns the pause before the next check.
func (p *pathChooser) check(route *route, changed <-chan struct{}, scale time.Duration) (_ time.Duration, settled bool) {
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	go func() {
		select {
		case <-changed:
		case <-ctx.Done():
		}
		cancel()
	}()
	if route != nil {
		go func() {
			if probe(ctx, route.link, &wire.ProbePathRequest{}) {
				cancel()
			}
		}()
	}
	if sleep(ctx, doubtTimeout, nil); ctx.Err() != nil {
		return overdueAfter, true
	}
	conn, took := p.search(ctx, route, scale*searchTimeout)
	switch {
	case conn == nil:
		sleep(ctx, jitter(scale*searchPause), nil)
		settled = ctx.Err() != nil
	// This comes last, so that the current path does not lose to one that was tried after an outage.
	case route != nil && p.works(ctx, route.link.path, stagger+2*took), ctx.Err() != nil:
		conn.close()
		settled = true
	default:
		p.use(conn)
		return overdueAfter, true
	}
	if current, _ := p.topology.currentRoute(); current != route {
		return overdueAfter, true
	}
	return busyPause, settled
}

// search returns a connection on the first of the other paths that works and how long it took, or else nil.
func (p *pathChooser) search(ctx context.Context, route *route, timeout time.Duration) (found *connection, took time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var replaces uint64
	if route != nil {
		replaces = route.link.id
	}
	var attempts sync.WaitGroup
	var hasWinner atomic.Bool
	for position, path := range p.otherPaths(route) {
		spawn(&attempts, func() {
			sleep(ctx, time.Duration(position)*stagger, nil)
			began := time.Now()
			if conn := p.open(ctx, path, replaces); conn != nil && hasWinner.Swap(true) {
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

func (p *pathChooser) works(ctx context.Context, path path, timeout time.Duration) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	conn := p.open(ctx, path, 0)
	if conn != nil {
		conn.close()
	}
	return conn != nil
}

// otherPaths has one path for each replica that responds: the direct one first, and the others in random order.
func (p *pathChooser) otherPaths(route *route) []path {
	p.topology.mu.Lock()
	defer p.topology.mu.Unlock()
	var direct, relayed []path
	for _, r := range p.topology.replicas {
		if r.conn == nil || r.conn.id == 0 {
			continue
		}
		path := r.conn.path
		if r.node == p.leader.NodeId {
			direct = append(direct, path)
		} else {
			path.leader = p.leader.NodeId
			relayed = append(relayed, path)
		}
	}
	rand.Shuffle(len(relayed), func(i, j int) { relayed[i], relayed[j] = relayed[j], relayed[i] })
	return slices.DeleteFunc(append(direct, relayed...), func(other path) bool {
		return route != nil && (other.address == route.link.address || other.leader+route.link.leader == 0)
	})
}

// open returns a new connection to the leader once large packets have passed both ways, or else nil. The connection
// outlives the context.
func (p *pathChooser) open(ctx context.Context, path path, replaces uint64) *connection {
	if ctx.Err() != nil {
		return nil
	}
	lifetime, cancel := context.WithCancel(p.ctx)
	detach := context.AfterFunc(ctx, cancel)
	dialer := p.topology.dialer(path)
	if path.leader != 0 {
		dialer.authority = p.leader.Address
	}
	conn, err := dialer.connect(lifetime)
	if err != nil {
		detach()
		cancel()
		return nil
	}
	conn.disconnect = cancel
	request := &wire.ProbePathRequest{Padding: make([]byte, paddingBytes), Relayed: path.leader != 0, Replaces: replaces}
	works := conn.firstReport.NodeId == p.leader.NodeId && probe(ctx, conn, request)
	if !detach() || !works {
		// Closing a stalled connection can take seconds.
		go conn.close()
		return nil
	}
	return conn
}

// use moves the calls and sessions to the path of this connection.
func (p *pathChooser) use(conn *connection) {
	t := p.topology
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.route != nil && p.ctx.Err() == nil {
		defer t.route.link.disconnect()
	}
	if conn.leader == 0 || p.ctx.Err() != nil {
		// The topology has a direct connection of its own.
		go conn.close()
		return
	}
	slog.Warn("reaching the leader of Quorate through another replica", "leader", p.leader.Address, "relay", conn.address)
	tunnel := &replica{conn: conn, node: p.leader.NodeId}
	t.tunnel = tunnel
	t.reroute()
	route := t.route
	spawn(&t.watchers, func() {
		ctx, cancel := context.WithCancel(p.ctx)
		defer cancel()
		go p.returnToDirectPath(ctx, tunnel)
		t.lose(tunnel, t.watch(conn, tunnel))
		route.cancel()
		conn.close()
	})
}

func (p *pathChooser) returnToDirectPath(ctx context.Context, tunnel *replica) {
	for !p.directPathWorks(ctx) {
		if ctx.Err() != nil {
			return
		}
	}
	p.returns.Add(1)
	t := p.topology
	t.mu.Lock()
	conn := tunnel.conn
	if conn != nil && t.tunnel == tunnel && p.ctx.Err() == nil {
		// The tunnel's route does not end yet, so that its calls can finish.
		t.tunnel = nil
		t.setRoute(nil)
		t.reroute()
	}
	t.mu.Unlock()
	if conn != nil {
		sleep(ctx, drainTimeout, nil)
		conn.disconnect()
	}
}

func (p *pathChooser) directPathWorks(ctx context.Context) bool {
	sleep(ctx, returnInterval<<min(p.returns.Load(), 5), nil)
	paths := p.otherPaths(nil)
	return len(paths) > 0 && paths[0].leader == 0 && p.works(ctx, paths[0], searchTimeout)
}

func probe(ctx context.Context, conn *connection, request *wire.ProbePathRequest) bool {
	return conn.Invoke(ctx, "/quorate.v1.Paths/Probe", request, &wire.Empty{}) == nil
}
