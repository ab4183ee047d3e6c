package quorate

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"quorate/clients/go/internal/wire"
)

// A pathChooser chooses the path to one leader: direct, or through a replica that forwards. The steps are
// those of docs/internals/client-protocol.md.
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
	backoff    searchBackoff
}

func (p *pathChooser) run() {
	for p.ctx.Err() == nil {
		route, changed := p.topology.currentRoute()
		if route != nil && !p.waitForLateResponse(route, changed) {
			continue
		}
		began := time.Now()
		if conn := p.check(route, changed); conn != nil {
			p.use(conn)
			p.backoff = searchBackoff{}
			sleep(p.ctx, probeAfter, nil)
		} else if route != nil {
			// The slower the leader is, the fewer probes it gets.
			sleep(p.ctx, min(max(8*time.Since(began), probeAfter), probePauseMax), changed)
		}
	}
}

// waitForLateResponse returns false if the route changes first.
func (p *pathChooser) waitForLateResponse(route *route, changed <-chan struct{}) bool {
	select {
	case <-route.overdue:
		return true
	case <-changed:
	case <-p.ctx.Done():
	}
	return false
}

// check returns a replacement for the route, which may be nil. It returns nil if the route works or has changed.
func (p *pathChooser) check(route *route, changed <-chan struct{}) *connection {
	ctx, cancel := context.WithCancel(p.ctx)
	defer cancel()
	d := doubt{leader: p.leader.NodeId, began: time.Now(), pace: &p.topology.pace}
	var connected <-chan struct{}
	if route != nil {
		d.link = route.link
		go func() {
			d.confirm(ctx)
			cancel()
		}()
	} else if !p.topology.hadDirectPath.Load() {
		d.began, connected = p.topology.firstLeaderAt, p.topology.connected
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
	d.waitForSilence(ctx, silence)
	for ctx.Err() == nil {
		backoff := p.backoff.get()
		if conn := p.search(ctx, route, d, backoff); conn != nil {
			if ctx.Err() == nil {
				return conn
			}
			go conn.close()
		}
		// All trials have failed, or the probe has returned late.
		if ctx.Err() == nil || route != nil {
			p.backoff.double(backoff)
		}
	}
	return nil
}

// search tries one path at a time. It returns the connection to use unless the context has ended, or nil.
func (p *pathChooser) search(ctx context.Context, route *route, d doubt, backoff time.Duration) *connection {
	var replaces uint64
	if route != nil {
		replaces = route.link.id
	}
	var witness *connection
	pause, quiet := d.pace.limit(jitter(backoff)), silence
	isUrgent := route == nil && !p.topology.hadDirectPath.Load()
	if !isUrgent {
		if witness = d.findWitness(ctx, p.otherPaths(route), pause); witness == nil {
			quiet += pause
		}
	}
	dialAt := time.Now().Add(oneWayLimit)
	for _, trial := range p.plan(route, witness) {
		d.waitForSilence(ctx, quiet)
		if isUrgent && trial.shared == nil {
			if conn := p.forwardUntil(ctx, dialAt, backoff); conn != nil {
				return conn
			}
		}
		began := time.Now()
		if conn := p.openWithin(ctx, trial, replaces, max(d.pace.limit(2*backoff), trialPause)); conn != nil {
			if route == nil {
				return conn
			}
			return p.giveLastChance(ctx, route, conn, time.Since(began))
		}
		sleep(ctx, trialPause-time.Since(began), nil)
	}
	// Otherwise the next search waits before it dials.
	if isUrgent || witness != nil {
		sleep(ctx, pause, nil)
	}
	return nil
}

// forwardUntil gives the stagger its time, because forwarding to a dead leader fails at once.
func (p *pathChooser) forwardUntil(ctx context.Context, limit time.Time, backoff time.Duration) *connection {
	for ctx.Err() == nil && time.Now().Before(limit) {
		open := p.otherPaths(nil)
		found := slices.IndexFunc(open, p.mayWaitFor)
		if found < 0 {
			break
		}
		sleep(ctx, witnessInterval, nil)
		if conn := p.openWithin(ctx, open[found], 0, 2*backoff); conn != nil {
			return conn
		}
	}
	return nil
}

// giveLastChance returns the connection to use, unless the context ends first. It comes after the search, so that the
// current path does not lose to one that was tried after an outage.
func (p *pathChooser) giveLastChance(ctx context.Context, route *route, found *connection, took time.Duration) *connection {
	if !found.isSame(route.link.path) {
		again := p.openWithin(ctx, trial{path: route.link.path}, route.link.id, trialPause+2*took)
		if again == nil {
			return found
		}
		go found.close()
		found = again
	}
	// gRPC does not show whether a full connection makes progress.
	limit := p.topology.pace.limit(3*stall + 2*took)
	if time.Since(p.replacedAt) < stallRepeated {
		limit = stallRepeated + 2*took
	}
	if sleepPatiently(ctx, limit); ctx.Err() == nil {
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
		slog.Warn("reaching the leader of Quorate through another replica", "leader", p.leader.Address, "forwarder", conn.address)
	}
	detour := &replica{conn: conn, node: p.leader.NodeId}
	t.detour = detour
	t.reroute()
	route := t.route
	t.watchers.Go(func() {
		ctx, cancel := context.WithCancel(p.ctx)
		defer cancel()
		go p.returnToDirectPath(ctx, detour)
		t.lose(detour, t.watch(conn, detour))
		route.cancel()
		conn.close()
	})
}

func (p *pathChooser) returnToDirectPath(ctx context.Context, detour *replica) {
	for !p.directPathWorks(ctx) {
		if ctx.Err() != nil {
			return
		}
	}
	p.returns.Add(1)
	t := p.topology
	t.mu.Lock()
	conn := detour.conn
	if conn != nil && t.detour == detour && p.ctx.Err() == nil {
		// The detour's route does not end yet, so that its calls can finish.
		if t.route != nil {
			t.route.isDraining.Store(true)
		}
		t.detour = nil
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
	conn := p.openWithin(ctx, trial{path: trials[0].path}, 0, returnInterval)
	if conn != nil {
		conn.close()
	}
	return conn != nil
}
