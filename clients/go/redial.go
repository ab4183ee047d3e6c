package quorate

import (
	"context"
	"log/slog"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"quorate/clients/go/internal/wire"
)

// An address that has failed for this long is logged, once. A restart takes less.
const warnAfter = 10 * time.Second

// keepConnected replaces a connection that breaks or falls silent, which also resolves its host name again.
func (t *topology) keepConnected(ctx context.Context, address string, r *replica) {
	dialer := t.dialer(address)
	failingSince, warned, hasResponded := time.Now(), false, false
	for delay := time.Duration(0); ctx.Err() == nil; {
		conn, err := dialer.connect(ctx)
		if err != nil {
			t.vote.record(address, "")
			t.lose(r, err)
			if !warned && time.Since(failingSince) >= warnAfter && ctx.Err() == nil {
				slog.Warn("cannot connect to a replica of Quorate", "address", address, "error", err)
				warned = true
			}
		} else {
			began := time.Now()
			for conn != nil {
				conn = t.watch(ctx, conn, r)
			}
			failingSince, warned, hasResponded = time.Now(), false, true
			if time.Since(began) > redial {
				delay = 0
				if len(t.links()) == 0 {
					t.redialOthers(r)
				}
			}
		}
		// Behind a load balancer, the members' own addresses usually never work.
		isHidden := !hasResponded && !t.hadDirectPath.Load() && !slices.Contains(t.seeds, address)
		delay = nextRedial(delay, isHidden || len(t.links()) > 0)
		wake := r.redial
		if isHidden {
			wake = nil
		}
		sleep(ctx, jitter(delay), wake)
	}
}

// nextRedial is in no hurry while another replica responds, because that one names the next leader.
func nextRedial(last time.Duration, anotherResponds bool) time.Duration {
	switch {
	case last == 0:
		return redialMin
	case anotherResponds:
		return min(max(2*last, redialMax), idleMax)
	}
	return min(2*last, redial)
}

// watch reads the reports of a connection until that ends. It returns the successor that a path search has dialled, if any.
func (t *topology) watch(ctx context.Context, conn *connection, r *replica) *connection {
	// The route must end before the connection closes, so that its calls fail as they do in a failover.
	defer conn.close()
	defer context.AfterFunc(ctx, conn.disconnect)()
	var dueAt instant
	silent := time.AfterFunc(timeout, func() {
		// If this process was paused, a report may lie unread.
		if sleepPatiently(ctx, patience); time.Now().After(dueAt.get()) {
			conn.disconnect()
		}
	})
	defer silent.Stop()
	for report := conn.firstReport; ; {
		limit := timeout
		if report.NodeId != report.Leader.GetNodeId() && soleOwner(conn.address, report.Members) != nil {
			limit = idleMax
		}
		dueAt.set(time.Now().Add(limit))
		silent.Reset(limit)
		err := t.vote.admit(ctx, conn.address, report.ClusterId)
		if err == nil {
			err = t.apply(report, conn, r)
		}
		if err == nil {
			report = &wire.Topology{}
			err = conn.readReport(report)
		}
		if err != nil {
			if status.Code(err) == codes.Canceled {
				err = errNoResponse
			}
			return t.lose(r, err)
		}
	}
}
