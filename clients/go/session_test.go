package quorate

import (
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"quorate/clients/go/internal/wire"
)

func (s *scripted) nextReport() *wire.RunReport {
	for {
		if report := s.receive().Report; report != nil {
			return report
		}
	}
}

func TestASlowLeaderCausesNoDialAndNoCancel(t *testing.T) {
	t.Parallel()
	s := newScripted(t, Worker{TTL: 3 * time.Second}, func(f *fake) { f.isLeaderSlow.Store(true) })
	// One probe goes to the leader, and one through each follower.
	for s.heldProbes.Load() < 3 {
		equal(t, s.receive().KeepAlive != nil, true)
	}
	for range 2 {
		equal(t, s.receive().KeepAlive != nil, true)
	}
	equal(t, s.heldProbes.Load(), 3)
	equal(t, s.watches.Load(), 3)
	equal(t, len(s.arrivals), 0)
}

func TestOrdersKeepTheStreamAndKeepalivesNeedNoResponse(t *testing.T) {
	t.Parallel()
	s := newScripted(t, Worker{TTL: 6 * time.Second})
	for range 4 {
		equal(t, s.receive().KeepAlive != nil, true)
		s.order(wire.RunOrder_ACTION_FORGET, "a")
	}
	equal(t, len(s.arrivals), 0)
}

func TestASilentStreamWorksUntilItsReplacementIsOpen(t *testing.T) {
	t.Parallel()
	s := newScripted(t, Worker{TTL: 6 * time.Second})
	s.at(1).fail(codes.Unavailable, "not-executed")
	old, replacement := s.stream, s.at(1)
	s.order(wire.RunOrder_ACTION_RUN, "a")
	equal(t, s.nextReport().Key, "a")
	s.order(wire.RunOrder_ACTION_FORGET, "a")
	equal(t, s.nextReport().State, wire.RunReport_STATE_STOPPED)

	s.stream = replacement
	equal(t, s.receive().Open.GetSessionId(), 1)
	s.send(&wire.JoinPoolResponse{Opened: &wire.SessionOpened{SessionId: 1, Epoch: 1}})
	equal(t, s.nextReport().Key, "a")
	<-old.Context().Done()
	s.awaitState(WorkerState{Connected: true})
}

func TestAReplacementOutlastsTheOldStream(t *testing.T) {
	t.Parallel()
	s := newScripted(t, Worker{TTL: 6 * time.Second})
	replacement := s.at(1)
	s.stream.respond(&wire.JoinPoolResponse{Closed: &wire.SessionClosed{}})
	s.awaitState(WorkerState{})
	s.stream = replacement
	s.send(&wire.JoinPoolResponse{Opened: &wire.SessionOpened{SessionId: 1, Epoch: 1}})
	s.awaitState(WorkerState{Connected: true})
	equal(t, len(s.arrivals), 0)
}

func TestASessionResumesWithinItsTTL(t *testing.T) {
	t.Parallel()
	s := newScripted(t, Worker{TTL: time.Second})
	s.receive()
	s.send(&wire.JoinPoolResponse{KeptAlive: &wire.KeptAlive{ResumeWithinMs: 3_600_000}})
	s.order(wire.RunOrder_ACTION_RUN, "a")
	s.nextReport()
	s.elect(2, 2)
	s.at(2)
}
