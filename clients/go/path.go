package quorate

import (
	"context"
	"log/slog"
	"time"

	"quorate/clients/go/internal/wire"
)

// checkPaths looks for another path to this leader whenever it has no route, or a response is overdue. The steps are
// those of docs/internals/client-protocol.md. The context ends when another replica leads.
func (t *topology) checkPaths(ctx context.Context, leader uint64) {
	wait, checkedAt := patience, time.Now()
	for ctx.Err() == nil {
		route, changed := t.currentRoute()
		search := pathSearch{topology: t, leader: leader}
		if route != nil {
			if sleep(ctx, probeAfter, changed) || !route.waitUntilOverdue(ctx, changed) {
				continue
			}
			search.current = route.link
		}
		if time.Since(checkedAt) > timeout {
			wait = patience
		}
		began := time.Now()
		search.patience = wait
		search.check(ctx, changed)
		if route != nil {
			// A leader that was slow will be so again, and a large call needs time to pass a slow link.
			wait, checkedAt = min(max(2*time.Since(began), patience), patienceMax), time.Now()
		}
	}
}

// usePath moves the calls and sessions to what a search has found, by closing their connection. It returns false
// if that has ended meanwhile.
func (t *topology) usePath(ctx context.Context, search pathSearch, found foundPath) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	r := t.replicas[found.link.address]
	if ctx.Err() != nil || r == nil || r.conn != found.link {
		return false
	}
	t.path = r
	if found.dialled != nil && found.keep() {
		r.successor = found.dialled
		found.link.disconnect()
	} else if t.reroute(); t.hadDirectPath.Load() && r.node != search.leader {
		slog.Warn("reaching the leader of Quorate through another replica", "leader", t.leader.Address, "forwarder", r.conn.address)
	}
	if search.current != nil {
		search.current.disconnect()
	}
	return true
}

// returnToDirectPath runs while a route leads through another replica.
func (t *topology) returnToDirectPath(detour *route) {
	for !sleep(detour.ctx, redialMax, nil) {
		t.mu.Lock()
		direct := t.directLink()
		t.mu.Unlock()
		if direct == nil {
			continue
		}
		ctx, cancel := context.WithTimeout(detour.ctx, redialMax)
		works := pathSearch{leader: detour.node}.carriesLargePackets(ctx, direct)
		cancel()
		if works {
			t.leaveDetour(detour)
			return
		}
		if detour.ctx.Err() == nil {
			// A lost packet stalls a connection for long after its path has healed.
			direct.disconnect()
		}
	}
}

// leaveDetour gives the detour's calls time to finish.
func (t *topology) leaveDetour(detour *route) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.route == detour {
		t.path = nil
		t.setRoute(nil)
		t.reroute()
		time.AfterFunc(timeout, detour.cancel)
	}
}

// isNewer tells whether a report is of this cluster, and names a later leader.
func (t *topology) isNewer(report *wire.Topology) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return string(report.ClusterId) == string(t.cluster) && compareLeaders(report.Leader, t.leader) > 0
}
