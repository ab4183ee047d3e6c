package quorate

import (
	"context"
	"io"
	"log/slog"
	"slices"
	"time"

	"quorate/clients/go/internal/wire"
)

// An address that has failed for this long is logged, once. A restart takes less.
const warnAfter = 10 * time.Second

// keepConnected replaces a connection that breaks or falls silent, which also resolves its host name again.
//
// A silent connection stays open until then. A replica that was only paused would take its end for a crash.
func (t *topology) keepConnected(ctx context.Context, address string, r *replica) {
	dialer := t.dialer(path{address: address})
	failingSince, warned := time.Now(), false
	var delay time.Duration
	var held *watcher
	for ctx.Err() == nil {
		conn, err := dialer.connect(ctx)
		switch {
		case held.isReporting():
			if conn != nil {
				t.watchers.Go(conn.close)
			}
		case err == nil:
			held.stop()
			held = t.startWatcher(conn, r)
		default:
			t.vote.record(address, "")
			t.mu.Lock()
			r.err = err
			t.mu.Unlock()
			if !warned && time.Since(failingSince) >= warnAfter && ctx.Err() == nil {
				slog.Warn("cannot connect to a replica of Quorate", "address", address, "error", err)
				warned = true
			}
		}
		hasFailed := !held.isReporting()
		if !hasFailed {
			began := time.Now()
			held.waitForSilence()
			failingSince, warned = time.Now(), false
			if time.Since(began) > redial {
				delay = 0
				t.hurryIfAlone(r)
			}
		}
		responding, _ := t.replicaAfter(0)
		delay = nextRedial(delay, responding != nil)
		pause := jitter(delay)
		// Behind a load balancer, the members' own addresses usually never work.
		if held == nil && !t.hadDirectPath.Load() && !slices.Contains(t.seeds, address) {
			sleep(ctx, pause*(redialHidden/redialMax), nil)
			continue
		}
		isUrgent := sleep(ctx, pause, r.redial)
		// A client that has its leader leaves a dead replica alone.
		if route, _ := t.currentRoute(); route != nil && !isUrgent && hasFailed && responding != nil && held.hasBroken() {
			sleep(ctx, jitter(redialMax)-pause, r.redial)
		}
	}
}

// nextRedial is in no hurry while another replica responds, because that one names the next leader.
func nextRedial(last time.Duration, anotherResponds bool) time.Duration {
	switch {
	case last == 0:
		return redialMin
	case anotherResponds:
		return min(max(2*last, redial), redialMax)
	}
	return min(2*last, redial)
}

// A watcher reads the reports of one connection, and closes it when they end. A nil watcher has ended.
type watcher struct {
	conn *connection
	// Ends after the topology has dropped the connection.
	ctx context.Context
	// Why the reports have ended. Set before ctx ends.
	err error
}

func (t *topology) startWatcher(conn *connection, r *replica) *watcher {
	ctx, cancel := context.WithCancel(context.Background())
	w := &watcher{conn: conn, ctx: ctx}
	t.watchers.Go(func() {
		w.err = t.watch(conn, r)
		// The route must end before the connection closes, so that its calls fail as they do in a failover.
		t.lose(r, w.err)
		cancel()
		conn.close()
	})
	return w
}

func (w *watcher) isReporting() bool {
	return w != nil && w.ctx.Err() == nil && w.conn.isReporting()
}

// hasBroken is false for a replica that has stopped in good order. That is usually back soon, and may be the next leader.
func (w *watcher) hasBroken() bool {
	return w != nil && (w.ctx.Err() == nil || w.err != io.EOF)
}

func (w *watcher) waitForSilence() {
	for w.isReporting() {
		sleepPatiently(w.ctx, reportTimeout-time.Since(w.conn.reportedAt.get()))
	}
}

func (w *watcher) stop() {
	if w != nil {
		w.conn.disconnect()
		<-w.ctx.Done()
	}
}

func (t *topology) watch(conn *connection, r *replica) error {
	overdue := time.AfterFunc(reportInterval, func() {
		if route, _ := t.currentRoute(); route != nil && route.link == conn {
			notify(route.overdue)
		}
	})
	defer overdue.Stop()
	for report := conn.firstReport; ; {
		if err := t.vote.admit(t.ctx, conn.address, report.ClusterId); err != nil {
			return err
		}
		if err := t.apply(report, conn, r); err != nil {
			return err
		}
		report = &wire.Topology{}
		if err := conn.readReport(report); err != nil {
			return err
		}
		overdue.Reset(reportInterval)
	}
}
