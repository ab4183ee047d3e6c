package quorate

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"

	"quorate/clients/go/internal/wire"
)

// The ordinary topology streams never name another leader, and the old one keeps its streams, as if it were frozen.
func withEndlessStagger(f *fake) {
	f.staggersForever = true
}

func (f *fake) await(condition func() bool) {
	f.Helper()
	for !condition() {
		equal(f.T, f.ctx.Err(), nil)
		time.Sleep(time.Millisecond)
	}
}

func TestAWaitingCallIsAheadOfTheStagger(t *testing.T) {
	f := newFake(t, Config{}, withEndlessStagger)
	result := f.invoke(poolsService + "ListPools")
	f.at(1)
	f.elect(2, 2)
	f.at(2).respond(&wire.Empty{})
	equal(t, <-result, nil)
}

func TestAStreamThatAwaitsItsFirstResponseIsAheadOfTheStagger(t *testing.T) {
	f := newFake(t, Config{}, withEndlessStagger)
	stream, err := f.conn.NewStream(f.ctx, &grpc.StreamDesc{ServerStreams: true}, "/jobs.Jobs/Watch")
	equal(t, err, nil)
	equal(t, stream.SendMsg(&wire.Empty{}), nil)
	f.at(1)
	f.elect(2, 2)
	equal(t, stream.RecvMsg(&wire.Empty{}) != nil, true)
	equal(t, f.ctx.Err(), nil)
	equal(t, f.conn.topology.wait(f.ctx).node, 2)
}

func TestTheHurryEndsAfterTheCalls(t *testing.T) {
	f := newFake(t, Config{})
	result := f.invoke("/jobs.Jobs/Submit")
	f.at(1).respond(&wire.Empty{})
	equal(t, <-result, nil)
	f.await(func() bool { return f.hurriedWatches.Load() == 3 })

	f.conn.topology.mu.Lock()
	f.conn.topology.hurry.waitedAt = time.Now().Add(-2 * timeout)
	f.conn.topology.mu.Unlock()
	f.elect(1, 2)
	f.await(func() bool { return f.hurriedWatches.Load() == 0 })
}

func TestAnUrgentWorkerIsAheadOfTheStagger(t *testing.T) {
	s := newScripted(t, Worker{TTL: 2 * time.Second}, withEndlessStagger)
	s.elect(2, 2)
	s.at(2)
}

func TestAnotherWorkerFollowsTheOldLeadersRedirectWithoutHurry(t *testing.T) {
	s := newScripted(t, Worker{}, withEndlessStagger)
	leader := &wire.LeaderHint{NodeId: 2, Term: 2, Address: s.members[1].ClientAddress}
	s.send(&wire.JoinPoolResponse{Closed: &wire.SessionClosed{Why: wire.SessionClosed_WHY_LEADER_CHANGED, Leader: leader}})
	s.redirect(s.at(2), 3, 3)
	s.at(3).fail(codes.Unavailable, "not-executed")
	equal(t, s.hurriedWatches.Load(), 0)
}

func TestTheWaitForTheStaggerCountsTowardsThePause(t *testing.T) {
	const window = time.Hour
	s := &session{TTL: 6 * window, conn: newFake(t, Config{}).conn, resumeWithin: window}
	pauseAfter := func(waited time.Duration) time.Duration { return s.pause(time.Now().Add(-waited)) }
	equal(t, pauseAfter(0) > 0, true)
	equal(t, pauseAfter(window), 0)
	s.conn.topology.beginWait()
	equal(t, pauseAfter(window) >= headStart, true)
}

func TestAWorkerWithoutCallsWaitsLongBeforeItAsksOtherReplicas(t *testing.T) {
	t.Parallel()
	began := time.Now()
	s := newScripted(t, Worker{TTL: 18 * time.Second}, func(f *fake) { f.isLeaderSlow.Store(true) })
	s.await(func() bool { return s.heldProbes.Load() > 1 })
	// The first keepalive, half of its interval, and the wait for silence.
	equal(t, time.Since(began) > 4500*time.Millisecond+patienceMax, true)
	equal(t, s.watches.Load(), 3)
}

func TestADeadFollowerIsDialledOnceAndThenLeftAlone(t *testing.T) {
	t.Parallel()
	var refused atomic.Int32
	dialer := grpc.WithContextDialer(func(ctx context.Context, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, "tcp", address)
		if err != nil {
			refused.Add(1)
		}
		return conn, err
	})
	f := newFake(t, Config{DialOptions: []grpc.DialOption{dialer}})
	f.await(func() bool { return f.watches.Load() == 3 })
	time.Sleep(2 * redial)
	killed := time.Now()
	f.servers[1].Stop()
	f.await(func() bool { return refused.Load() >= 2 })
	equal(t, time.Since(killed) >= redialMax/2, true)
}
