package quorate

import (
	"fmt"
	"testing"
	"time"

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

func TestASilentStreamOnAWorkingConnectionIsReplaced(t *testing.T) {
	t.Parallel()
	s := newScripted(t, Worker{TTL: 6 * time.Second, AllowOverlap: true})
	s.order(wire.RunOrder_ACTION_RUN, "a")
	equal(t, s.nextReport().Key, "a")
	<-s.stream.Context().Done()
	s.stream = s.at(1)
	equal(t, s.receive().Open.GetSessionId(), 1)
	s.send(&wire.JoinPoolResponse{Opened: &wire.SessionOpened{SessionId: 1, Epoch: 1}})
	equal(t, s.nextReport().State, wire.RunReport_STATE_READY)
	equal(t, s.watches.Load(), 3)
}

func TestReportsGoInBatchesOnceOrdersDo(t *testing.T) {
	s := newScripted(t, Worker{})
	s.order(wire.RunOrder_ACTION_STOP, "a")
	equal(t, s.nextReport().Key, "a")
	batch := &wire.RunOrders{}
	for token := range uint64(2 * runReportsPerBatch) {
		batch.Orders = append(batch.Orders, &wire.RunOrder{Action: wire.RunOrder_ACTION_STOP, Key: "b", Token: token})
	}
	s.send(&wire.JoinPoolResponse{Orders: batch})
	for next := uint64(0); next < 2*runReportsPerBatch; {
		request := s.receive()
		equal(t, request.Report == nil && len(request.Reports.GetReports()) <= runReportsPerBatch, true)
		for _, report := range request.Reports.GetReports() {
			equal(t, report.Token, next)
			next++
		}
	}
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

func TestASlowRenewalGivesTheNextOneTwiceItsTime(t *testing.T) {
	s := &session{TTL: 12 * time.Second}
	s.opened.Store(&wire.SessionOpened{})
	for took, want := range map[time.Duration]string{time.Millisecond: "1s 4s", 3 * time.Second: "6s 6s", time.Hour: "12s 12s"} {
		s.allowFor(took)
		equal(t, fmt.Sprint(s.renewalLate(true), s.silenceLimit()), want)
		equal(t, s.renewalLate(false), time.Second)
	}
}

func TestASessionLeavesADetourBeforeItsCallsMust(t *testing.T) {
	t.Parallel()
	s := newScripted(t, Worker{TTL: time.Hour})
	s.awaitState(WorkerState{Connected: true})
	topology := s.conn.topology
	for len(topology.links()) < 3 {
		equal(t, s.ctx.Err(), nil)
		time.Sleep(time.Millisecond)
	}
	topology.mu.Lock()
	topology.path = topology.replicas[s.members[1].ClientAddress]
	topology.reroute()
	detour := topology.route
	topology.mu.Unlock()
	s.at(2)
	topology.leaveDetour(detour)
	s.at(1)
	equal(t, detour.ctx.Err(), nil)
}
