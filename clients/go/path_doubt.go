package quorate

import (
	"context"
	"time"

	"quorate/clients/go/internal/wire"
)

// A doubt finds out whether the path or the leader is why a response is late. It opens no connection.
type doubt struct {
	leader uint64
	// The connection to the leader, or nil.
	link  *connection
	began time.Time
	pace  *pace
}

// confirm returns when the leader responds on the connection, or the context ends.
func (d doubt) confirm(ctx context.Context) {
	// A proxy can fail one call and pass the next.
	for pause := trialPause; ctx.Err() == nil; pause = min(2*pause, probePauseMax) {
		if d.link.probe(toNode(ctx, d.leader), &wire.ProbePathRequest{}) {
			d.link.heardAt.setNow()
			return
		}
		sleep(ctx, pause, nil)
	}
}

func (d doubt) waitForSilence(ctx context.Context, length time.Duration) {
	for ctx.Err() == nil {
		var heardFor time.Duration
		if d.link != nil {
			heardFor = min(max(d.link.heardAt.get().Sub(d.began), 0), oneWayLimit)
		}
		left := time.Until(d.began.Add(heardFor + length))
		if left <= 0 {
			return
		}
		sleepPatiently(ctx, left)
	}
}

// findWitness returns when a search is due, with the connection over which the leader has responded, if any.
func (d doubt) findWitness(ctx context.Context, others []trial, backoff time.Duration) *connection {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	began := time.Now()
	responding := make(chan *connection, len(others))
	for _, other := range others {
		go func() {
			if other.shared.probe(ctx, &wire.ProbePathRequest{}) {
				responding <- other.shared
			}
		}()
	}
	backedOff := make(chan struct{})
	go func() {
		sleepPatiently(ctx, backoff)
		close(backedOff)
	}()

	// Each forwarded probe yields its connection, or nil if it has failed.
	results := make(chan *connection, len(others))
	var intervalOver <-chan time.Time
	candidates, isBackingOff := responding, backedOff
	for pending := 0; isBackingOff != nil || pending > 0; {
		select {
		case conn := <-candidates:
			pending++
			candidates, intervalOver = nil, time.After(witnessInterval)
			go func() {
				if !conn.probe(toNode(ctx, d.leader), &wire.ProbePathRequest{}) {
					conn = nil
				}
				results <- conn
			}()
		case <-intervalOver:
			candidates = responding
		case <-isBackingOff:
			isBackingOff = nil
		case witness := <-results:
			if witness != nil {
				// A leader that has just woken up responds on all connections, in any order.
				sleepPatiently(ctx, d.pace.limit(2*time.Since(began)))
				return witness
			}
			pending--
			candidates = responding
		}
	}
	return nil
}

// A searchBackoff outlasts a check, because a leader that has responded late will do so again.
type searchBackoff struct {
	delay     time.Duration
	doubledAt time.Time
}

func (b *searchBackoff) get() time.Duration {
	if time.Since(b.doubledAt) > backoffReset {
		return backoffMin
	}
	return b.delay
}

func (b *searchBackoff) double(from time.Duration) {
	b.delay, b.doubledAt = min(2*from, backoffMax), time.Now()
}
