package quorate

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"quorate/clients/go/internal/wire"
)

// A hurry learns of a new leader ahead of the replicas' stagger, over a second topology stream on each connection.
// It lasts while something waits for the leader, and for reportTimeout more, because calls come in groups.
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
	case h.waiters == 0 && time.Since(h.waitedAt) > reportTimeout:
		h.cancel()
		h.ctx = nil
	default:
		for _, r := range t.replicas {
			t.startHurriedStream(r.conn)
		}
		if t.detour != nil {
			t.startHurriedStream(t.detour.conn)
		}
	}
}

func (t *topology) startHurriedStream(conn *connection) {
	if conn == nil || conn.owner != nil || conn.hurriedStream != nil && conn.hurriedStream.Err() == nil {
		return
	}
	ctx, cancel := context.WithCancel(t.hurry.ctx)
	conn.hurriedStream = ctx
	t.watchers.Go(func() {
		defer cancel()
		// The connection's own stream reports any failure.
		stream, err := conn.NewStream(ctx, &grpc.StreamDesc{ServerStreams: true}, watchTopologyMethod)
		if err != nil || stream.SendMsg(&wire.WatchTopologyRequest{Hurried: true}) != nil {
			return
		}
		for {
			report := &wire.Topology{}
			if stream.RecvMsg(report) != nil || !t.learnLeader(report) {
				return
			}
		}
	})
}
