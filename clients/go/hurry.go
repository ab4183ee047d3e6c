package quorate

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"quorate/clients/go/internal/wire"
)

// A hurry learns of a new leader ahead of the replicas' stagger, over a second topology stream on each connection.
// It lasts while something waits for the leader, and for timeout more, because calls come in groups.
// The topology's lock guards it.
type hurry struct {
	waiters  int
	waitedAt time.Time
	// Nil unless the client is hurried.
	ctx    context.Context
	cancel context.CancelFunc
}

func (t *topology) beginWait() {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.hurry.waiters++; t.hurry.ctx == nil {
		t.hurry.ctx, t.hurry.cancel = context.WithCancel(t.ctx)
		t.updateHurry()
	}
}

func (t *topology) endWait() {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hurry.waiters--
	t.hurry.waitedAt = time.Now()
}

func (t *topology) isHurried() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.hurry.ctx != nil
}

// updateHurry runs for each report, so it needs no timer. The caller holds the lock.
func (t *topology) updateHurry() {
	switch h := &t.hurry; {
	case h.ctx == nil || t.ctx.Err() != nil:
	case h.waiters == 0 && time.Since(h.waitedAt) > timeout:
		h.cancel()
		h.ctx = nil
	default:
		for _, r := range t.replicas {
			t.startHurriedStream(r.conn)
		}
	}
}

func (t *topology) startHurriedStream(conn *connection) {
	if conn == nil || conn.hurriedStream != nil && conn.hurriedStream.Err() == nil {
		return
	}
	ctx, cancel := context.WithCancel(t.hurry.ctx)
	conn.hurriedStream = ctx
	t.watchers.Go(func() {
		defer cancel()
		conn.readHurriedReports(ctx, t.learnLeader)
	})
}

// readHurriedReports ignores a failure, which the connection's own stream reports.
func (c *connection) readHurriedReports(ctx context.Context, use func(*wire.Topology)) {
	stream, err := c.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, watchTopologyMethod)
	if err != nil || stream.SendMsg(&wire.WatchTopologyRequest{Hurried: true}) != nil {
		return
	}
	for report := new(wire.Topology); stream.RecvMsg(report) == nil; report = new(wire.Topology) {
		use(report)
	}
}
