package quorate

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"testing"
	"time"

	"quorate/clients/go/internal/wire"
)

// A scripted worker has the test as its leader. The cleanup of its item "stuck" waits for unstick, and that
// of "slow" for cleanedUp. The item "reporter" is handed to the test.
type scripted struct {
	*fake
	stream    arrival
	monitor   Monitor
	unstick   chan struct{}
	cleanedUp chan struct{}
	reporter  chan Item
	leave     context.CancelFunc
	result    chan error
}

func newScripted(t *testing.T, w Worker, setups ...func(*fake)) *scripted {
	s := &scripted{fake: newFake(t, Config{}, setups...), unstick: make(chan struct{}), result: make(chan error, 1)}
	s.awaitState(WorkerState{})
	for s.watches.Load() < 3 {
		equal(t, s.ctx.Err(), nil)
		time.Sleep(time.Millisecond)
	}
	w.Monitor = &s.monitor
	ctx, leave := context.WithCancel(s.ctx)
	s.leave, s.cleanedUp = leave, make(chan struct{})
	s.reporter = make(chan Item, 1)
	go func() { s.result <- w.Run(ctx, s.conn, s.handle) }()
	s.stream = s.at(1)
	s.receive()
	s.send(&wire.JoinPoolResponse{Opened: &wire.SessionOpened{SessionId: 1, Epoch: 1}})
	return s
}

func (s *scripted) handle(ctx context.Context, item Item) error {
	item.Ready()
	if item.Key == "reporter" {
		s.reporter <- item
	}
	<-ctx.Done()
	switch item.Key {
	case "stuck":
		<-s.unstick
	case "slow":
		<-s.cleanedUp
	}
	return nil
}

func (s *scripted) send(response *wire.JoinPoolResponse) {
	equal(s.T, s.stream.SendMsg(response), nil)
}

func (s *scripted) order(action wire.RunOrder_Action, key string) {
	s.send(&wire.JoinPoolResponse{Order: &wire.RunOrder{Action: action, Key: key}})
}

func (s *scripted) receive() *wire.JoinPoolRequest {
	request := &wire.JoinPoolRequest{}
	equal(s.T, s.stream.RecvMsg(request), nil)
	return request
}

func (s *scripted) expect(state wire.RunReport_State, key string) {
	s.Helper()
	report := s.receive().Report
	equal(s.T, report.GetKey(), key)
	equal(s.T, report.GetState(), state)
}

func (s *scripted) awaitState(want WorkerState) {
	s.Helper()
	for fmt.Sprint(s.monitor.State()) != fmt.Sprint(want) {
		equal(s.T, s.ctx.Err(), nil)
		time.Sleep(time.Millisecond)
	}
}

func TestAStuckHandlerIsShownAndIsReportedOnlyWhenItEnds(t *testing.T) {
	s := newScripted(t, Worker{TTL: time.Hour, StopTimeout: time.Millisecond})
	s.order(wire.RunOrder_ACTION_RUN, "stuck")
	s.expect(wire.RunReport_STATE_READY, "stuck")
	s.order(wire.RunOrder_ACTION_STOP, "stuck")
	s.awaitState(WorkerState{Connected: true, Running: 1, Stuck: []string{"stuck"}})
	s.order(wire.RunOrder_ACTION_RUN, "good")
	s.expect(wire.RunReport_STATE_READY, "good")
	close(s.unstick)
	s.expect(wire.RunReport_STATE_STOPPED, "stuck")
	s.awaitState(WorkerState{Connected: true, Running: 1})
	// An outage must not make every worker fail its liveness probe.
	s.servers[0].Stop()
	s.awaitState(WorkerState{Running: 1})
}

func TestAFencedWorkerGivesUpOnAStuckHandler(t *testing.T) {
	s := newScripted(t, Worker{TTL: time.Hour, StopTimeout: time.Millisecond})
	defer close(s.unstick)
	s.order(wire.RunOrder_ACTION_RUN, "stuck")
	s.send(&wire.JoinPoolResponse{Closed: &wire.SessionClosed{Why: wire.SessionClosed_WHY_FENCED}})
	equal(t, errors.Is(<-s.result, ErrStopTimeout), true)
}

func TestAStuckHandlerEndsTheWorkerOnlyOnceItsItemIsLost(t *testing.T) {
	s := newScripted(t, Worker{TTL: time.Hour, StopTimeout: time.Millisecond})
	defer close(s.unstick)
	s.order(wire.RunOrder_ACTION_RUN, "stuck")
	s.order(wire.RunOrder_ACTION_STOP, "stuck")
	s.awaitState(WorkerState{Connected: true, Running: 1, Stuck: []string{"stuck"}})
	equal(t, len(s.result), 0)
	s.order(wire.RunOrder_ACTION_FORGET, "stuck")
	equal(t, errors.Is(<-s.result, ErrStopTimeout), true)
}

func TestALostStuckHandlerEndsTheSessionOnlyAfterTheOtherHandlers(t *testing.T) {
	for _, isDraining := range []bool{false, true} {
		s := newScripted(t, Worker{TTL: time.Hour, StopTimeout: time.Millisecond, DrainTimeout: time.Hour})
		defer close(s.unstick)
		s.order(wire.RunOrder_ACTION_RUN, "stuck")
		s.expect(wire.RunReport_STATE_READY, "stuck")
		s.order(wire.RunOrder_ACTION_STOP, "stuck")
		s.awaitState(WorkerState{Connected: true, Running: 1, Stuck: []string{"stuck"}})
		runs := s.monitor.session.Load().runs
		runs.mu.Lock()
		runs.stopTimeout = time.Hour
		runs.mu.Unlock()
		s.order(wire.RunOrder_ACTION_RUN, "slow")
		s.expect(wire.RunReport_STATE_READY, "slow")
		if isDraining {
			s.leave()
			equal(t, s.receive().Drain != nil, true)
		}
		s.order(wire.RunOrder_ACTION_FORGET, "stuck")
		<-runs.ctx.Done()
		// A report shows that the session still lives.
		s.order(wire.RunOrder_ACTION_RUN, "late")
		s.expect(wire.RunReport_STATE_STOPPED, "late")
		equal(t, len(s.result), 0)
		close(s.cleanedUp)
		equal(t, errors.Is(<-s.result, ErrStopTimeout), true)
	}
}

func TestWithoutAStopTimeoutOnlyALostSessionEndsTheWaitForAStuckHandler(t *testing.T) {
	s := &scripted{unstick: make(chan struct{})}
	defer close(s.unstick)
	runs := newRunTable(context.Background(), s.handle, Worker{AllowOverlap: true, Logger: slog.Default()})
	runs.stopTimeout = time.Millisecond
	runs.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_RUN, Key: "stuck"})
	stopped := make(chan error, 1)
	go func() { stopped <- runs.stopAll() }()
	time.Sleep(50 * time.Millisecond)
	equal(t, len(stopped), 0)
	runs.giveUpOnStuck()
	equal(t, errors.Is(<-stopped, ErrStopTimeout), true)
}

func TestAWorkerStartsLateOrdersOnlyAfterATimelyRenewal(t *testing.T) {
	runs := newRunTable(context.Background(), new(scripted).handle, Worker{Logger: slog.Default()})
	runs.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_RUN, Key: "a"})
	runs.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_RUN, Key: "b"})
	runs.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_STOP, Key: "b"})
	runs.extend(time.Now())
	equal(t, runs.running, 0)
	equal(t, runs.nextReport().GetKey(), "b")
	equal(t, runs.nextReport(), nil)
	runs.extend(time.Now().Add(time.Hour))
	equal(t, runs.running, 1)
	equal(t, runs.stopAll(), nil)
}

func TestAfterAMissedDeadlineHalfOfTheItemsStartAndTimelyRenewalsDoubleThem(t *testing.T) {
	runs := newRunTable(t.Context(), func(context.Context, Item) error { return nil }, Worker{Logger: slog.Default()})
	startAll := func(token uint64) {
		runs.extend(time.Now().Add(time.Hour))
		for key := range 100 {
			runs.obey(&wire.RunOrder{Action: wire.RunOrder_ACTION_RUN, Key: fmt.Sprint(key), Token: token})
		}
	}
	running := func() int {
		runs.mu.Lock()
		defer runs.mu.Unlock()
		return runs.running
	}
	startAll(1)
	equal(t, running(), 100)
	runs.mu.Lock()
	runs.deadline = time.Now()
	runs.mu.Unlock()
	runs.expire()
	for running() > 0 {
		time.Sleep(time.Millisecond)
	}
	runs.onTimelyRenewal()
	startAll(2)
	equal(t, running(), 50)
	runs.onTimelyRenewal()
	equal(t, running(), 100)
	equal(t, runs.stopAll(), nil)
}
