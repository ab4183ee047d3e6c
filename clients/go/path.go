package quorate

import (
	"context"
	"log/slog"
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
	// How long a probe may stay without a response after a new connection has worked on its path.
	stallTimeout = 1500 * time.Millisecond
	// The connection may only be full, so a second stall within this time may last as long.
	replacementIntervalMin = 10 * time.Second
)

// A pathChooser chooses the path to one leader: direct, or through a replica that relays or forwards.
//
// Another path takes over only if a new connection works there, and after that neither the old connection nor a new one
// works on the current path. So a busy or dead leader, a full link or an outage of all paths changes nothing.
// If only the old connection stays silent, a new one replaces it.
type pathChooser struct {
	topology *topology
	// Ends when another replica leads.
	ctx        context.Context
	leader     *wire.LeaderHint
	returns    atomic.Int32
	replacedAt time.Time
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

// waitForDoubt returns false if the route changes first, or if the leader does not respond to probes.
func (p *pathChooser) waitForDoubt(route *route, changed <-chan struct{}, pause time.Duration) bool {
	sleep(p.ctx, pause, changed)
	select {
	case <-route.overdue:
		return route.link.id != 0
	case <-changed:
	case <-p.ctx.Done():
	}
	return false
}

// check confirms or replaces the route, which may be nil. It returns the pause before the next check.
func (p *pathChooser) check(route *route, changed <-chan struct{}, scale time.Duration) (_ time.Duration, settled bool) {
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	wait := doubtTimeout
	var connected <-chan struct{}
	if route == nil && !p.topology.hadDirectPath.Load() {
		wait, connected = time.Until(p.topology.firstSearchAt), p.topology.connected
		// The search includes the connections that exist by now.
		select {
		case <-connected:
		default:
		}
	}
	go func() {
		select {
		case <-changed:
		case <-connected:
		case <-ctx.Done():
		}
		cancel()
	}()
	if route != nil {
		go func() {
			// A proxy can fail one call and pass the next.
			for ctx.Err() == nil && !p.probe(ctx, route.link, &wire.ProbePathRequest{}) {
				sleep(ctx, stagger, nil)
			}
			cancel()
		}()
	}
	if sleep(ctx, wait, nil); ctx.Err() != nil {
		return overdueAfter, true
	}
	conn, took := p.search(ctx, route, scale*searchTimeout)
	if conn != nil && route != nil {
		conn = p.giveLastChance(ctx, route, conn, took)
	}
	switch {
	case conn == nil:
		sleep(ctx, jitter(scale*searchPause), nil)
		settled = ctx.Err() != nil
	case ctx.Err() != nil:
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

// giveLastChance returns the connection to use, unless the context ends first. It comes after the search, so that the
// current path does not lose to one that was tried after an outage.
func (p *pathChooser) giveLastChance(ctx context.Context, route *route, found *connection, took time.Duration) *connection {
	if !found.isSame(route.link.path) {
		again := p.openWithin(ctx, route.link.path, route.link.id, stagger+2*took)
		if again == nil {
			return found
		}
		go found.close()
		found = again
	}
	limit := stallTimeout
	if time.Since(p.replacedAt) < replacementIntervalMin {
		limit = replacementIntervalMin
	}
	if sleep(ctx, limit+2*took, nil); ctx.Err() == nil {
		p.replacedAt = time.Now()
	}
	return found
}

// use moves the calls and sessions to the path of this connection.
func (p *pathChooser) use(conn *connection) {
	t := p.topology
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.route != nil && p.ctx.Err() == nil {
		defer t.route.link.disconnect()
		if owner := t.route.link.owner; owner != nil {
			defer owner.disconnect()
		}
	}
	if conn.leader == 0 || p.ctx.Err() != nil {
		// The topology has a direct connection of its own.
		go conn.close()
		return
	}
	if t.hadDirectPath.Load() {
		slog.Warn("reaching the leader of Quorate through another replica", "leader", p.leader.Address, "relay", conn.address)
	}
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
	trials := p.otherPaths(nil)
	if len(trials) == 0 || trials[0].leader != 0 {
		return false
	}
	conn := p.openWithin(ctx, trials[0].path, 0, searchTimeout)
	if conn != nil {
		conn.close()
	}
	return conn != nil
}
